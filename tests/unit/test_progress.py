"""The soak finds a starved group, and accepts each good reason for a long wait."""

from __future__ import annotations

import pytest

from rqfast.soak.checker import check
from rqfast.soak.journal import LOST, UNKNOWN
from rqfast.soak.timelines import QueueHistory
from tests.support.histories import History

ALLOWED = 3 * 2 + 50


def serve(history: History, turns: int, group: str = "other", prefix: str = "") -> None:
    for _ in range(turns):
        name = f"m{len(history.sent)}"
        history.publish(name, group)
        history.work(name).prefix = prefix


def violated(history: History) -> set[str]:
    return set(check(QueueHistory(history.end().calls), has_limit=True).counts)


@pytest.mark.parametrize(
    ("waiting", "served", "prefix", "turns", "is_starved"),
    [
        ("g2", "g3", "", ALLOWED, False),
        ("g2", "g3", "", ALLOWED + 1, True),
        ("g2", "g3", "g", 100, True),
        ("g2", "g3", "g3", 100, False),
        ("g70", "g3", "", 100, False),
        ("g70", "g71", "", 100, True),
        ("g70", "g71", "g71", 100, False),
    ],
)
def test_which_turns_count(waiting: str, served: str, prefix: str, turns: int, is_starved: bool) -> None:
    history = History()
    history.publish("late", waiting)
    serve(history, turns, served, prefix)
    history.work("late")
    assert violated(history) == ({"progress"} if is_starved else set())


@pytest.mark.parametrize("reason", ["delay", "lease", "nack", "defer", "unclaim", "lost ack"])
@pytest.mark.parametrize("has_ended", [False, True])
def test_turns_count_after_a_block_has_ended(reason: str, has_ended: bool) -> None:
    history = History()
    history.publish("late", delay=5 * (reason == "delay"))
    if reason == "lost ack":
        history.call("claim", "w", result=LOST, seconds=5, limit=1)
    elif reason == "lease":
        history.claim("late")
    elif reason != "delay":
        history.settle(reason, history.claim("late"), seconds=5)
    serve(history.at(7 if has_ended else 1), 100)
    if reason == "unclaim":
        history.settle("ack", history.at(20).claim("late", attempts=1))
    else:
        history.at(20).work("late")
    assert violated(history) == ({"progress"} if has_ended else set())


@pytest.mark.parametrize("attempts", [1, 2])
def test_a_killed_claim_only_excuses_the_groups_that_it_took(attempts: int) -> None:
    history = History()
    history.publish("late")
    history.call("claim", "killed", result=UNKNOWN, seconds=5, limit=1).ended = None
    serve(history, 100)
    history.settle("ack", history.at(6).claim("late", attempts=attempts))
    assert violated(history) == ({"progress"} if attempts == 1 else set())


@pytest.mark.parametrize("how", ["unclaim", "nack"])
def test_an_unclaimed_message_does_not_count_for_the_rate(how: str) -> None:
    history = History()
    history.publish("m", "g7")
    for number in range(110):
        history.settle(how, history.at(1 + number / 1000).claim("m"))
    assert ("limit" in violated(history)) == (how == "nack")
