"""`rqfast demo`: sends a file of messages through a queue, and kills a worker on the way."""

from __future__ import annotations

import tempfile
from pathlib import Path
from typing import Annotated

import typer

from ..soak.flights import MessageFile
from ..soak.plan import MAX_PROCESSES, Plan
from ..soak.processes import Kill
from ..soak.run import Result, new_queue_name
from .common.console import print_facts, print_text, redact_url
from .common.database import resolve_database
from .common.exit_codes import FAILED, OK
from .common.soak_run import SoakProgress, run_plan, violations


class DemoProgress(SoakProgress):
    """Also shows which worker was killed."""

    def killed(self, kill: Kill) -> None:
        super().killed(kill)
        print_text(f"Killed worker {kill.who} while it was processing {kill.leases:,} messages", self.console)


def demo(
    url: Annotated[
        str | None,
        typer.Option(
            "--url",
            "-u",
            help="Database: http://host:4001 for rqlite, or a file. Defaults to a temporary SQLite file.",
            metavar="URL",
        ),
    ] = None,
    file: Annotated[
        Path | None, typer.Option(help="JSON lines, plain or .gz. Defaults to 20,000 flights from 2001.")
    ] = None,
    group_field: Annotated[str, typer.Option(help="Field that contains the group of a message.")] = "origin",
    workers: Annotated[
        int, typer.Option(min=2, max=MAX_PROCESSES, help="Number of worker processes. One of them is killed.")
    ] = 4,
    queue: Annotated[str | None, typer.Option(help="Name of a new queue. Defaults to a random name.")] = None,
) -> None:
    """Publish a file, process it with several workers, kill one, and check that no message was lost or out of order."""
    source = MessageFile(file, group_field)
    database = None if url is None else resolve_database(url).url
    folder = Path(tempfile.mkdtemp(prefix="rqfast-demo-"))
    plan = Plan(
        url=database or str(folder / "queue.db"),
        queue=queue or new_queue_name("demo"),
        folder=folder,
        source=source,
        publishers=0,
        workers=workers,
        visibility=2.0,
        batch=200,
        keep=True,
    )
    progress = DemoProgress()
    place_name = "a temporary SQLite file" if database is None else f"queue {plan.queue} of {redact_url(database)}"
    print_text(
        f"rqfast demo: {source.count:,} messages from {source.name} in {place_name}\n"
        f"Messages with the same {group_field} form a group, which is processed in order.",
    )

    def show_result(result: Result) -> int:
        coverage = result.coverage
        if not result.passed:
            print_text(f"Failed after {result.seconds:.1f} s:\n{violations(result)}")
            return FAILED
        rows = {
            "published": f"{coverage.messages:,} messages in {coverage.groups:,} groups",
            "acknowledged": f"{coverage.done:,} messages",
            "redelivered": f"{coverage.taken_over:,} messages, when the leases of the killed worker ended",
        }
        if stalled := coverage.taken_over - coverage.orphans:
            rows["redelivered"] = (
                f"{coverage.taken_over:,} times: {coverage.orphans:,} leases of the killed worker ended, and "
                f"{stalled:,} of slow workers"
            )
        print_facts(rows)
        print_text(
            f"Passed in {result.seconds:.1f} s: no message was lost, each group was processed in order, and no two "
            "workers had the same group at once.\n"
            "Next: create your own queue with `rqfast publish GROUP 1 --url queue.db --create`",
        )
        return OK

    run_plan(plan, progress, show_result)
