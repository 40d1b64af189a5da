"""When the commit of another program causes a poll."""

import time

from rqfast.backends import commit_watch
from rqfast.backends.commit_watch import CommitWatch

SLOW_POLL = 60.0


def test_each_new_version_causes_one_poll() -> None:
    watch = CommitWatch()
    assert [watch.wants_poll(version) for version in (1, 1, 2, 2)] == [True, False, True, False]


def test_slow_polls_in_vain_pause_the_next_ones_until_there_is_work(monkeypatch) -> None:
    monkeypatch.setattr(commit_watch, "MAX_PAUSE", 600.0)
    watch = CommitWatch()
    assert watch.wants_poll(1)
    watch.polled(False, time.monotonic() - SLOW_POLL)
    assert not watch.wants_poll(2)
    watch.polled(True, time.monotonic())
    assert watch.wants_poll(2)


def test_a_slow_regular_poll_pauses_nothing() -> None:
    watch = CommitWatch()
    assert watch.wants_poll(1)
    assert not watch.wants_poll(1)
    watch.polled(False, time.monotonic() - SLOW_POLL)
    assert watch.wants_poll(2)
