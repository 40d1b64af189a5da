"""The parent of the processes notices which of them end, and records the final state of the queue."""

from __future__ import annotations

import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.errors import OutcomeUnknown, Unavailable
from rqfast.soak.clients import Job
from rqfast.soak.errors import SoakError
from rqfast.soak.journal import DONE, REFUSED, UNKNOWN, Journal, RunFolder
from rqfast.soak.plan import Plan
from rqfast.soak.processes import Kill, ProcessGroup
from rqfast.soak.recorder import Recorder
from rqfast.soak.run import record_final_state, run
from tests.soak.faulty_clients import FaultyTransport
from tests.support.ports import closed_port

SECONDS = 60.0


@pytest.fixture
def folder(tmp_path: Path) -> RunFolder:
    return RunFolder(tmp_path)


@pytest.fixture
def publisher(folder: RunFolder) -> Iterator[ProcessGroup]:
    """A publisher that cannot open its queue, because no server listens."""
    plan = Plan(f"http://127.0.0.1:{closed_port()}", "q", folder.path, timeout=0.5)
    with ProcessGroup([Job(plan, "p1", ("g",))], folder, random.Random(1)) as processes:
        yield processes


@pytest.mark.slow
def test_a_publisher_may_end_only_after_the_signal_to_drain(publisher: ProcessGroup, folder: RunFolder) -> None:
    folder.send_signal("drain")
    publisher.wait_publishers(SECONDS)
    publisher.update()
    assert (publisher.kills, publisher.dead) == ([], [])
    folder.clear_signal("drain")
    publisher.update()
    publisher.update()
    assert publisher.dead == ["p1-1 ended with exit code 0: unknown reason"]


def test_a_killed_publisher_did_not_end_unexpectedly(publisher: ProcessGroup, folder: RunFolder) -> None:
    publisher.wait_publishers(0)
    folder.send_signal("drain")
    publisher.update()
    assert ([kill.who for kill in publisher.kills], publisher.dead) == (["p1-1"], [])


class Unreliable(FaultyTransport):
    """Fails the first call of each method."""

    def __init__(self, transport: Any) -> None:
        super().__init__(transport)
        self._errors: dict[str, Exception] = {
            "stats": Unavailable("no leader"),
            "groups": OutcomeUnknown("no answer"),
            "dead_letters": Unavailable("no leader"),
        }

    def stats(self) -> Any:
        return self._call("stats")

    def groups(self, **options: Any) -> Any:
        return self._call("groups", **options)

    def dead_letters(self, **options: Any) -> Any:
        return self._call("dead_letters", **options)

    def _call(self, name: str, **options: Any) -> Any:
        if error := self._errors.pop(name, None):
            raise error
        return getattr(self._transport, name)(**options)


def test_calls_for_the_final_state_are_repeated(folder: RunFolder) -> None:
    with rqfast.connect(folder.path / "q.db") as transport, Journal(folder.journal("driver")) as journal:
        transport.publish("g", {"text": ""})
        record_final_state(Recorder("driver", Unreliable(transport), journal), SECONDS)
    calls = [(call.name, call.result, len(call.held)) for call in folder.calls()]
    assert calls == [
        ("stats", REFUSED, 0),
        ("stats", DONE, 0),
        ("left", UNKNOWN, 0),
        ("left", DONE, 1),
        ("dead", REFUSED, 0),
        ("dead", DONE, 0),
    ]


def test_a_queue_that_does_not_answer_at_the_end_is_an_error(folder: RunFolder) -> None:
    with (
        rqfast.connect(folder.path / "q.db") as transport,
        Journal(folder.journal("driver")) as journal,
        pytest.raises(SoakError, match=r"waited 0 s for stats\(\) at the end"),
    ):
        record_final_state(Recorder("driver", Unreliable(transport), journal), 0)


class Remover:
    """Removes the database when a phase begins, so that the queue cannot be dropped."""

    def __init__(self, path: Path, phase: str, error: Exception | None) -> None:
        self._path = path
        self._phase = phase
        self._error = error

    def begin(self, phase: str, total: float | None = None) -> None:
        if phase.startswith(self._phase):
            self._path.unlink()
            if self._error is not None:
                raise self._error

    def update(self, completed: float, published: int, done: int) -> None:
        """Ignore the progress."""

    def killed(self, kill: Kill) -> None:
        """Ignore kills."""


@pytest.mark.slow
@pytest.mark.parametrize("error", [None, SoakError("the real one")])
def test_a_queue_that_cannot_be_dropped_does_not_hide_the_result(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, error: Exception | None
) -> None:
    (tmp_path / "soak").mkdir()
    path = tmp_path / "q.db"
    plan = Plan(str(path), "mine", tmp_path / "soak", minutes=0.005, publishers=1, workers=1, groups=4, kill_every=0)
    remover = Remover(path, "Checking", error)
    if error is None:
        assert run(plan, remover).passed
    else:
        with pytest.raises(SoakError, match="the real one"):
            run(plan, remover)
    assert f"cannot drop queue 'mine': {path}" in caplog.text
