"""A user's worker program runs on rqfast with one line replaced. The old program ends with an error."""

import os
import subprocess
import sys
from collections import defaultdict
from contextlib import closing
from pathlib import Path

import pytest

import rqfast
from bench.reference import Event
from tests.moving.mixed import MixedQueue
from tests.support.cluster import wait_until
from tests.support.plain import first_node, open_plain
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
def test_the_new_program_does_the_work_and_the_old_one_fails(q: MixedQueue, tmp_path: Path) -> None:
    with closing(open_plain(q.url, q.colour)) as plain:
        for n in range(MESSAGES):
            if n == MESSAGES // 2:
                view = q.take_over()
            plain.publish(f"g{n % GROUPS}", Event(n, "fail" if n in FAIL else ""))
        old, new = (start(program(q.colour, who, tmp_path), first_node(q.url), who) for who in ("old", "new"))
        with old, new:
            try:
                wait_until("all messages to be done", lambda: not view.stats().messages or new.poll(), SECONDS)
                plain.publish("stop", Event(0, "stop"))
                (nothing, failure), (lines, errors) = (one.communicate(timeout=SECONDS) for one in (old, new))
            finally:
                old.kill()
                new.kill()
    assert (old.returncode, nothing) == (1, "") and "no such column" in failure
    assert (new.returncode, errors) == (0, "")
    check(lines)


def check(output: str) -> None:
    """Each message appears once, in the order of its group."""
    numbers = defaultdict(list)
    for line in output.splitlines():
        group, _, number = line.split()
        numbers[group].append(int(number))
    assert numbers == {f"g{k}": list(range(k, MESSAGES, GROUPS)) for k in range(GROUPS)}
