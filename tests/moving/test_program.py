"""A user's worker program runs on rqfast with one line replaced, alone and together with the old program."""

from __future__ import annotations

import os
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

import rqfast
from bench.reference import Event
from tests.moving.mixed import MixedQueue
from tests.support.cluster import wait_until
from tests.support.plain import first_node
from tests.support.script import WARNINGS_ARE_ERRORS
from tests.support.selection import size

pytestmark = pytest.mark.slow

HERE = Path(__file__).parent
ROOT = HERE.parent.parent
MESSAGES = size(40, 120)
GROUPS = 10
FAIL = (7, 33)
SECONDS = 90.0

PROGRAMS = {"async": "old_worker.py", "sync": "old_worker_sync.py"}
# The complete migration.
OLD_LINE = {
    "async": "transport = await plain.AsyncRqliteTransport.from_url(url)",
    "sync": "transport = plain.RqliteTransport.from_url(url)",
}
OPTIONS = 'url, decode=plain.Event.model_validate_json, lost="warn"'
NEW_LINE = {
    "async": f"transport = await rqfast.AsyncRqliteTransport.from_url({OPTIONS})",
    "sync": f"transport = rqfast.RqliteTransport.from_url({OPTIONS})",
}


def program(colour: str, who: str, folder: Path) -> Path:
    """Return the program, with its line replaced if new."""
    old = HERE / PROGRAMS[colour]
    if who == "old":
        return old
    text = old.read_text(encoding="utf-8")
    assert text.count(OLD_LINE[colour]) == 1
    new = folder / f"new_{old.name}"
    new.write_text(text.replace(OLD_LINE[colour], NEW_LINE[colour]), encoding="utf-8")
    return new


def start(path: Path, url: str, name: str) -> subprocess.Popen[str]:
    source = str(Path(rqfast.__file__).parent.parent)
    return subprocess.Popen(
        [sys.executable, *WARNINGS_ARE_ERRORS, str(path), url, name],
        env={**os.environ, "PYTHONPATH": os.pathsep.join([source, str(ROOT)])},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


@pytest.mark.normal_run("one node-sync", "dev server-sync")
def test_the_program_on_rqfast(q: MixedQueue, tmp_path: Path) -> None:
    run(q, tmp_path, "new")


def test_the_old_and_the_new_program_together(q: MixedQueue, tmp_path: Path) -> None:
    run(q, tmp_path, "old", "new")


def run(q: MixedQueue, tmp_path: Path, *crew: str) -> None:
    """Run these programs until all messages are done."""
    plain = q.open_plain()
    for n in range(MESSAGES):
        plain.publish(f"g{n % GROUPS}", Event(n, "fail" if n in FAIL else ""))
    workers = [start(program(q.colour, who, tmp_path), first_node(q.url), who) for who in crew]
    try:
        left = "SELECT count(*) FROM messages"
        gone = [worker.poll for worker in workers]
        wait_until(
            "all messages to be done",
            lambda: q.sql(left) == [(0,)] or any(poll() is not None for poll in gone),
            SECONDS,
        )
        for who in crew:
            plain.publish(f"stop {who}", Event(0, "stop"))
        told = [worker.communicate(timeout=SECONDS) for worker in workers]
    finally:
        for worker in workers:
            worker.kill()
            worker.communicate()
    assert [(worker.returncode, errors) for worker, (_, errors) in zip(workers, told, strict=True)] == [(0, "")] * len(
        crew
    )
    check([lines for lines, _ in told])
    assert q.sql('SELECT count(*) FROM "groups"') == q.sql(left) == [(0,)]


def check(outputs: list[str]) -> None:
    """Each message appears once, and each program kept the group order."""
    numbers = []
    for output in outputs:
        seqs = defaultdict(list)
        for line in output.splitlines():
            group, seq, number = line.split()
            numbers.append(int(number))
            seqs[group].append(int(seq))
        assert all(of_group == sorted(of_group) for of_group in seqs.values())
    assert sorted(numbers) == list(range(MESSAGES))
