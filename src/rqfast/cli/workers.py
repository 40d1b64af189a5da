"""`rqfast workers`: list the processes that run a worker."""

import time
from dataclasses import asdict

from ..texts.text import age, brief, count
from ..transport.operating.operator_api import OperatorApi, Unserved
from .common.console import Column, print_list, print_text
from .common.database import open_to_read
from .common.options import Json, Queue, Url
from .common.pauses import describe_pauses

COLUMNS = (
    Column("worker", lambda worker: worker.worker_id, narrow="middle"),
    Column("since (UTC)", lambda worker: brief(worker.started_at)),
    Column("last seen", lambda worker: f"{age(max(0.0, time.time() - worker.seen_at))} ago", right=True, narrow="drop"),
    Column("holds", lambda worker: f"{worker.holds:,}", right=True),
    Column("handled", lambda worker: f"{worker.handled:,}", right=True),
    Column("failed", lambda worker: f"{worker.failed:,}", right=True),
    Column(
        "mean",
        lambda worker: "" if worker.mean_seconds is None else age(worker.mean_seconds),
        right=True,
        narrow="drop",
    ),
    Column(
        "serves",
        lambda worker: ", ".join([*worker.serves, *(f"OVERDUE {one}" for one in worker.overdue)]),
        narrow="fold",
    ),
)


def workers(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """List the processes that run a worker on a queue.

    Each reports once a minute, so a killed one stays in the list for up to three minutes. Programs that call `claim`
    themselves are not listed.
    """
    with open_to_read(url, queue) as transport:
        found = transport.workers()
        unserved = Unserved() if json else OperatorApi(transport).unserved()
        pauses = [] if json else describe_pauses(transport)
    empty = "No worker reports to this queue. Programs that call claim themselves are not listed."
    print_list(json, found, asdict, COLUMNS, empty=empty, limit=len(found) + 1)
    if unserved.count:
        names = ", ".join(map(repr, unserved.examples)) + (", …" if unserved.count > len(unserved.examples) else "")
        print_text(f"No live subscription matches {count(unserved.count, f'{unserved.state} group')}: {names}")
        print_text("Programs that call claim themselves are not listed, and may serve such groups.")
    for line in pauses:
        print_text(line)
