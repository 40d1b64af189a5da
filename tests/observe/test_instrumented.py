"""Programs and commands work under OpenTelemetry's instrumentation of sqlite3, aiohttp, asyncio, threads and logs."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.place import Place
from tests.support.script import run_python

# The oldest versions also need pkg_resources, which setuptools no longer has.
pytest.importorskip("opentelemetry.instrumentation.sqlite3")
pytestmark = pytest.mark.slow

INSTRUMENT = """
from opentelemetry import trace
from opentelemetry.instrumentation.aiohttp_client import AioHttpClientInstrumentor
from opentelemetry.instrumentation.asyncio import AsyncioInstrumentor
from opentelemetry.instrumentation.logging import LoggingInstrumentor
from opentelemetry.instrumentation.sqlite3 import SQLite3Instrumentor
from opentelemetry.instrumentation.threading import ThreadingInstrumentor
from opentelemetry.sdk.trace import TracerProvider

trace.set_tracer_provider(TracerProvider())
AioHttpClientInstrumentor().instrument()
AsyncioInstrumentor().instrument()
LoggingInstrumentor().instrument()
SQLite3Instrumentor().instrument()
ThreadingInstrumentor().instrument()

import sqlite3
from contextlib import closing

with closing(sqlite3.connect(":memory:")) as db:
    assert type(db) is not sqlite3.Connection
"""

COMMAND = """
import sys

import rqfast.cli


def command(*arguments):
    sys.argv[1:] = arguments
    try:
        rqfast.cli.main()
    except SystemExit as end:
        assert not end.code, arguments
"""

MAINTENANCE = """
with rqfast.connect("q.db") as queue:
    queue.publish("a", "saved")
for copy in ("copy.db", "copy.db.gz"):
    command("backup", copy, "--url", "q.db")
    with rqfast.connect("q.db") as queue:
        queue.publish("b", "not saved")
    command("restore", copy, "--yes", "--url", "q.db")
command("compact", "--url", "q.db")
command("verify", "--url", "q.db")
with rqfast.connect("q.db") as queue:
    assert [lease.event for lease in queue.claim_many(limit=10)] == ["saved"]
"""

WORKER = """
import sys

import rqfast

url, name = sys.argv[1:]
with rqfast.connect(url, queue=name) as queue:
    queue.publish_many(("a", number) for number in range(3))
handled = []
worker = rqfast.Worker(url, queue=name)
worker.subscriber(name="all")(lambda number: handled.append(number))
worker.run(burst=True)
assert handled == [0, 1, 2]
"""

OWN_CONNECTION = """
import rqfast

with rqfast.connect("q.db") as queue, closing(sqlite3.connect("q.db")) as own:
    own.text_factory, own.row_factory = bytes, sqlite3.Row
    queue.publish("a", "rolled back", connection=own)
    own.rollback()
    queue.publish("a", "committed", connection=own)
    own.commit()
    assert own.execute("SELECT 'text' AS name").fetchone()["name"] == b"text"
    assert queue.claim().event == "committed" and queue.stats().messages == 1
"""

INTERRUPT = """
import sys

import rqfast


def interrupt_transaction(frame, event, function):
    if event == "c_return" and getattr(getattr(function, "__self__", None), "in_transaction", False):
        raise KeyboardInterrupt


with rqfast.connect("q.db") as queue:
    queue.publish("a", 1)
    sys.setprofile(interrupt_transaction)
    try:
        queue.publish("a", 2)
    except KeyboardInterrupt:
        print("interrupted")
    queue.publish("a", 3)
"""


def run(folder: Path, script: str, *arguments: str) -> str:
    ran = run_python(folder, "-c", script, *arguments)
    assert ran.returncode == 0, ran.stderr
    return ran.stdout


@pytest.mark.parametrize("start", [INSTRUMENT + COMMAND, COMMAND + INSTRUMENT], ids=["before import", "after import"])
def test_backup_and_restore(start: str, tmp_path: Path) -> None:
    pytest.importorskip("typer")
    run(tmp_path, start + MAINTENANCE)


def test_the_log_of_a_worker_stays_on_stderr(tmp_path: Path) -> None:
    pytest.importorskip("typer")
    (tmp_path / "jobs.py").write_text(
        "import rqfast; worker = rqfast.Worker('q.db'); worker.subscriber()(lambda n: None)"
    )
    ran = run_python(tmp_path, "-c", INSTRUMENT + COMMAND + "command('work', 'jobs:worker', '--create', '--burst')")
    assert ran.returncode == 0 and ran.stderr.count("worker 'worker' serves") == 1, ran.stderr


def test_a_worker(place: Place, tmp_path: Path) -> None:
    run(tmp_path, INSTRUMENT + WORKER, place.url, place.queue)


def test_a_publish_on_the_users_connection(tmp_path: Path) -> None:
    run(tmp_path, INSTRUMENT + OWN_CONNECTION)


def test_the_queue_works_after_an_interrupted_transaction(tmp_path: Path) -> None:
    assert run(tmp_path, INSTRUMENT + INTERRUPT) == "interrupted\n"
