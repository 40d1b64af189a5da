"""The demo validates its file of messages, and a small run passes although a worker is killed."""

from __future__ import annotations

import gzip
import json
import multiprocessing
from collections.abc import Iterator
from pathlib import Path

import pytest

import rqfast
from rqfast.soak.errors import SoakError
from rqfast.soak.flights import FLIGHTS, MessageFile
from rqfast.soak.journal import RunFolder
from rqfast.soak.plan import Plan
from rqfast.soak.processes import Kill
from rqfast.soak.recorder import Item
from rqfast.soak.run import Result, run

# -- the file ----------------------------------------------------------------------------------------------


def test_the_packaged_flights_are_there() -> None:
    source = MessageFile(None, "origin")
    items = list(source.items())
    assert (source.name, source.count, len(items)) == (FLIGHTS, 20_000, 20_000)
    assert len({item.group for item in items}) == 220
    assert (items[0].id, items[-1].id) == ("line 1", "line 20000")
    assert json.loads(items[0].event) == {
        "date": "2001/01/01 00:47",
        "delay": 66,
        "distance": 1750,
        "origin": "DTW",
        "destination": "LAS",
    }


@pytest.mark.parametrize("packed", [False, True])
def test_a_file_is_read_plain_or_compressed(tmp_path: Path, packed: bool) -> None:
    text = b'{"k": "a", "x": 1.00}\r\n\n  {"k": 7}\n{"k": true}'
    path = tmp_path / "rows"
    path.write_bytes(gzip.compress(text) if packed else text)
    source = MessageFile(path, "k")
    assert source.count == 3
    assert list(source.items()) == [
        Item("line 1", "a", b'{"k": "a", "x": 1.00}'),
        Item("line 3", "7", b'{"k": 7}'),
        Item("line 4", "true", b'{"k": true}'),
    ]


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"\n \n", "is empty"),
        (b'{"k": 1}\n{"k": ', "line 2: invalid JSON"),
        (b"[1]\n", "line 1: must be a JSON object"),
        (b'{"a": 1, "b": 2}\n', "no group in field 'k'; the fields are a, b"),
        (b'{"k": ""}\n', "no group"),
        (b'{"k": null}\n', "no group"),
        (b'{"k": [1]}\n', "no group"),
        (gzip.compress(b'{"k": 1}\n' * 100, mtime=0)[:-12], "damaged"),
    ],
)
def test_an_unusable_file_is_refused_before_anything_is_published(tmp_path: Path, content: bytes, reason: str) -> None:
    path = tmp_path / "rows"
    path.write_bytes(content)
    with pytest.raises(SoakError, match=reason):
        MessageFile(path, "k")


# -- a run -------------------------------------------------------------------------------------------------


class Listener:
    """Records the progress of a run."""

    def __init__(self) -> None:
        self.phases: list[str] = []
        self.done = 0
        self.kills: list[Kill] = []

    def begin(self, phase: str, total: float | None = None) -> None:
        self.phases.append(phase)

    def update(self, completed: float, published: int, done: int) -> None:
        self.done = done

    def killed(self, kill: Kill) -> None:
        self.kills.append(kill)


@pytest.fixture
def folder(tmp_path: Path) -> Iterator[Path]:
    """A folder for the journals. No process may be left at the end."""
    folder = tmp_path / "run"
    folder.mkdir()
    yield folder
    assert multiprocessing.active_children() == []


def run_demo(tmp_path: Path, folder: Path, count: int, groups: int, workers: int) -> tuple[Result, Listener]:
    path = tmp_path / "rows.jsonl"
    path.write_text("".join(json.dumps({"k": f"g{n % groups}", "n": n}) + "\n" for n in range(count)))
    listener = Listener()
    plan = Plan(
        str(tmp_path / "q.db"),
        "demo",
        folder,
        MessageFile(path, "k"),
        publishers=0,
        workers=workers,
        visibility=1.0,
        keep=True,
    )
    return run(plan, listener), listener


@pytest.mark.slow
@pytest.mark.parametrize(("count", "groups", "workers"), [(600, 40, 2), (1, 1, 2)])
def test_a_run_kills_a_worker_that_holds_messages_and_passes(
    tmp_path: Path, folder: Path, count: int, groups: int, workers: int
) -> None:
    result, listener = run_demo(tmp_path, folder, count, groups, workers)
    assert result.passed, (result.checked.violations, result.dead)
    assert result.coverage.done == result.coverage.messages == count
    [kill] = listener.kills
    assert result.coverage.taken_over >= result.coverage.orphans == kill.leases >= 1
    assert listener.phases[0] == f"Publishing {count:,} messages" and listener.done == count
    with rqfast.connect(tmp_path / "q.db", queue="demo") as transport:
        assert transport.claim() is None
    payloads = [held.intact for call in RunFolder(folder).calls() if call.is_claim for held in call.held]
    assert len(payloads) == result.coverage.leases and all(payloads)


@pytest.mark.slow
def test_a_queue_that_exists_is_left_alone(tmp_path: Path, folder: Path) -> None:
    with rqfast.connect(tmp_path / "q.db", queue="demo") as transport:
        transport.publish("orders", 1)
        with pytest.raises(SoakError, match="'demo' already exists"):
            run_demo(tmp_path, folder, 10, 2, 2)
        assert transport.claim_many(limit=10)[0].attempts == 1


@pytest.mark.slow
def test_a_worker_that_cannot_start_ends_the_run_with_its_reason(tmp_path: Path, folder: Path) -> None:
    (folder / "w2-1.jsonl").touch()  # A process does not overwrite another one's journal.
    with pytest.raises(SoakError, match="a process ended too early: w2-1 ended with exit code 1"):
        run_demo(tmp_path, folder, 10, 2, 2)
