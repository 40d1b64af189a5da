"""All viewers share the reads of the database."""

from __future__ import annotations

import threading
from collections.abc import Iterator

import pytest

from rqfast.errors import Unavailable
from rqfast.web import shared_reads
from rqfast.web.shared_reads import INTERVAL, MAX_RESULTS, THREADS, SharedReads


class Clock:
    """A clock that the test moves."""

    def __init__(self) -> None:
        self.now = 100.0

    def __call__(self) -> float:
        return self.now


@pytest.fixture
def clock() -> Clock:
    return Clock()


@pytest.fixture
def reads(clock: Clock, monkeypatch: pytest.MonkeyPatch) -> Iterator[SharedReads]:
    monkeypatch.setattr(shared_reads, "SHORT_WAIT", 30.0)
    monkeypatch.setattr(shared_reads, "OLD_WAIT", 30.0)
    reads = SharedReads(clock)
    yield reads
    reads.close()


def test_any_number_of_viewers_cause_one_read_per_interval(reads: SharedReads, clock: Clock) -> None:
    results = iter(range(9))
    seen = set()
    for _ in range(3):
        seen |= {reads.get("key", lambda: next(results)).value for _ in range(50)}
        clock.now += INTERVAL
    assert seen == {0, 1, 2}


def test_a_slow_read_is_repeated_less_often(reads: SharedReads, clock: Clock) -> None:
    results = iter(range(9))

    def read() -> int:
        clock.now += 2
        return next(results)

    assert reads.get("key", read).value == 0
    clock.now += 5.9
    assert reads.get("key", read).value == 0
    clock.now += 0.1
    assert reads.get("key", read).value == 1


def test_an_error_keeps_the_last_result_with_its_age(reads: SharedReads, clock: Clock) -> None:
    def fail() -> int:
        raise Unavailable("no leader")

    assert reads.get("key", fail).value is None
    clock.now += INTERVAL
    reads.get("key", lambda: 7)
    clock.now += 60
    reading = reads.get("key", fail)
    assert (reading.value, reading.age, reading.error) == (7, 60, "no leader")


def test_after_an_action_nobody_gets_an_old_result(reads: SharedReads) -> None:
    began, go_on = threading.Event(), threading.Event()

    def read_old() -> str:
        began.set()
        go_on.wait(30)
        return "old"

    viewer = threading.Thread(target=reads.get, args=("key", read_old))
    viewer.start()
    began.wait(30)
    reads.expire()
    assert reads.get("key", lambda: "new").value == "new"
    go_on.set()
    viewer.join()
    assert reads.get("key", lambda: "newer").value == "new"


def test_only_the_latest_results_are_kept(reads: SharedReads) -> None:
    for n in range(MAX_RESULTS + 1):
        reads.get(n, lambda: 1)
        reads.get(0, lambda: 1)
    assert sorted(reads._entries) == [0, *range(2, MAX_RESULTS + 1)]


def test_actions_add_no_reads_next_to_a_slow_one(
    reads: SharedReads, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    began, go_on, numbers = threading.Event(), threading.Event(), iter(range(9))

    def read() -> int:
        number = next(numbers)
        began.set()
        go_on.wait(30)
        return number

    with monkeypatch.context() as impatient:
        impatient.setattr(shared_reads, "FIRST_WAIT", 0.0)
        reads.get("key", read)
        began.wait(30)
        for seconds in (5, 10, 15):
            clock.now += 5
            reads.expire()
            reading = reads.get("key", read)
            assert (reading.value, reading.error, reading.waited) == (None, "", seconds)
    go_on.set()
    # The first result may be from before the actions. So it is read once more, without the pause after a slow read.
    assert [reads.get("key", read).value for _ in range(3)][1:] == [1, 1]


def test_a_read_whose_result_is_not_kept_does_not_run(reads: SharedReads, monkeypatch: pytest.MonkeyPatch) -> None:
    go_on, ran = threading.Event(), []

    def read() -> int:
        ran.append(go_on.wait(30))
        return 1

    with monkeypatch.context() as impatient:
        impatient.setattr(shared_reads, "FIRST_WAIT", 0.0)
        for n in range(5 * MAX_RESULTS):
            reads.get(n, read)
    go_on.set()
    assert reads.get(5 * MAX_RESULTS - 1, read).value == 1
    assert len(ran) <= MAX_RESULTS + THREADS
