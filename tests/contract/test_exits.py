"""A program with pending calls ends in time and quietly, and all its results are true."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.contract import exiting
from tests.support.backends import COLOURS, ENGINES
from tests.support.cluster import wait_until
from tests.support.views import Queue, queue_name

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.name != "posix", reason="Windows has no POSIX signals")]

WAYS = {"exit": 0, "SIGINT": -signal.SIGINT, "SIGTERM": exiting.TOLD_TO_END}
SECONDS = 30.0
NOISE = ("Exception ignored", "Fatal Python error", "Task was destroyed", "in an unexpected way", "never awaited")


@pytest.fixture(
    params=[
        pytest.param(
            (engine, colour), id=f"{engine}-{colour}", marks=() if engine == "embedded" else pytest.mark.cluster
        )
        for engine in ("embedded", "one node")
        for colour in COLOURS
    ]
)
def eq(request: pytest.FixtureRequest) -> Iterator[Queue]:
    engine, colour = request.param
    q = Queue(engine, colour, ENGINES[engine](request), queue_name())
    yield q
    q.close()


def run(q: Queue, folder: Path, way: str) -> tuple[int, list[list[object]], str]:
    """Run the program. Return its status, results and stderr."""
    said, errors = folder / "said", folder / "errors"
    with said.open("wb") as out, errors.open("wb") as err:
        program = subprocess.Popen(
            [sys.executable, "-m", "tests.contract.exiting", q.url, json.dumps(q.options), q.colour, way],
            stdout=out,
            stderr=err,
            env=os.environ | {"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
        )
    try:
        if way != "exit":
            wait_until("the program to be ready", lambda: b"ready" in said.read_bytes() or program.poll(), SECONDS)
            program.send_signal(getattr(signal, way))
        program.wait(SECONDS)
    finally:
        program.kill()
        program.wait()
    lines = [json.loads(line) for line in said.read_text().splitlines() if line.endswith("]")]
    return program.returncode, lines, errors.read_text()


CHILDREN = """
import json, multiprocessing, sys, rqfast

def connect():
    return rqfast.connect(sys.argv[1], **json.loads(sys.argv[2]))

def publish(group):
    queue = inherited if group in ("inherited", "flushed") else connect()
    for number in range(500):
        queue.publish_soon(group, number)
    if group == "flushed":
        queue.flush()

if __name__ == "__main__":
    with connect() as inherited:
        for group, method in json.loads(sys.argv[3]).items():
            child = multiprocessing.get_context(method).Process(target=publish, args=(group,), daemon=True)
            child.start()
            child.join(60)
            assert child.exitcode == 0
"""


@pytest.mark.not_on("async", reason="an async program closes its connection itself")
def test_a_child_of_multiprocessing_sends_what_it_was_given(eq, tmp_path):
    queue = eq.open()
    (tmp_path / "children.py").write_text(CHILDREN)
    groups = {"flushed": "fork", "inherited": "fork", "own": "fork", "served": "forkserver", "spawned": "spawn"}
    arguments = [tmp_path / "children.py", eq.url, json.dumps(eq.options), json.dumps(groups)]
    done = subprocess.run([sys.executable, "-W", "ignore::DeprecationWarning", *arguments], capture_output=True)
    assert (done.returncode, done.stderr) == (0, b"")
    for group in groups:
        assert [message.event for message in queue.peek(group, 1000)] == list(range(500)), group


@pytest.mark.parametrize("way", WAYS)
def test_calls_are_pending_when_a_program_ends(eq: Queue, tmp_path: Path, way: str) -> None:
    q = eq
    q.open()
    status, lines, errors = run(q, tmp_path, way)
    assert ["ready"] in lines, errors
    assert status == WAYS[way], errors
    # asyncio and aiohttp may report unread results and unclosed sessions, but nothing may have failed.
    assert [line for line in NOISE if line in errors] == [], errors
    assert ("Traceback" in errors) is (way == "SIGINT"), errors
    rows = q.sql(f"SELECT group_id, event, seq FROM {q.table('messages')} ORDER BY seq")
    there = {(group, int(event)): seq for group, event, seq in rows}
    assert len(there) == len(rows), "published twice"
    told = {(name, n): seq for what, name, n, seq in (line for line in lines if line[0] == "told")}
    assert told.items() <= there.items(), "told, and not there"
    for group in ("a", "b", "soon"):
        events = [event for name, event in there if name == group]
        assert events == list(range(len(events))), f"a gap in group {group}"
    if q.colour == "sync":
        assert len([1 for name, _ in there if name == "soon"]) == 100, "the end of a script sends what it was given"
    # The program's claiming task may still hold one message. All others are free.
    groups = {group for group, _ in there}
    leases = q.open().claim_many("w", 600, 10)
    assert len({lease.group_id for lease in leases}) >= len(groups) - 1
