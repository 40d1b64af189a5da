"""The checker accepts what a run may do, and finds what it must not."""

from __future__ import annotations

import random
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.soak.checker import check
from rqfast.soak.coverage import Coverage, measure_coverage
from rqfast.soak.events import has_zstd, order_lines
from rqfast.soak.journal import CLAIM_RUN, DONE, EFFECTS, LOST, SECOND, UNKNOWN, Call, Held, Sent, Settled
from rqfast.soak.timelines import QueueHistory


class Story:
    """A history of the messages 1, 2 and 3 of one group. Each call comes a second after the last one."""

    def __init__(self) -> None:
        self._calls: list[Call] = []
        self._now = self._fence = 0
        self._add("publish_many", sent=[Sent(str(seq), "g", DONE, seq) for seq in (1, 2, 3)])

    def _add(self, name: str, **fields: Any) -> Story:
        self._now += SECOND
        self._calls.append(Call("w", len(self._calls), name, self._now, self._now + 1, DONE, **fields))
        return self

    def wait(self, seconds: int) -> Story:
        self._now += seconds * SECOND
        return self

    def claim(self, *seqs: int, attempts: tuple[int, ...] = (1, 1, 1), name: str = CLAIM_RUN) -> Story:
        self._fence += 1
        held = [Held(seq, "g", str(seq), count, self._fence) for seq, count in zip(seqs, attempts, strict=False)]
        return self._add(name, held=held, seconds=5, limit=3)

    def settle(self, name: str, *seqs: int, result: str = DONE, **fields: Any) -> Story:
        return self._add(name, settled=[Settled(seq, self._fence, result) for seq in seqs], **fields)

    def commit(self, *seqs: int, result: str = DONE) -> Story:
        return self.settle("ack_many", *seqs, result=result, has_effects=True)

    def coverage(self) -> Coverage:
        return measure_coverage(QueueHistory(self._calls))

    def broken(self, effects: str) -> set[str]:
        """Return the violated rules, if the table has a row for each of these digits."""
        return set(check(QueueHistory(self._add(EFFECTS, effects=list(effects))._calls)).counts)


@pytest.mark.parametrize(
    ("effects", "rules"), [("123", set()), ("13", {"lost"}), ("1233", {"twice"}), ("132", {"order"})]
)
def test_each_effect_is_committed_once_and_in_order(effects: str, rules: set[str]) -> None:
    assert Story().claim(1, 2, 3).commit(1, 2, 3).broken(effects) == rules


@pytest.mark.parametrize(("effects", "rules"), [("", set()), ("1", {"again"})])
def test_a_run_repeats_after_a_crash_unless_it_was_committed(effects: str, rules: set[str]) -> None:
    story = Story().claim(1, 2, 3).commit(1, 2, 3, result=UNKNOWN).wait(5).claim(1, 2, 3, attempts=(2, 2, 2))
    assert story.settle("ack_many", 1, 2, 3).broken(effects) == rules


def test_a_run_is_in_order_and_has_no_gap() -> None:
    assert Story().claim(2, 1, 3).commit(2, 1, 3).broken("213") == {"order"}
    assert Story().claim(1, 3).commit(1, 3).claim(2).commit(2).broken("132") == {"order"}


def test_other_claims_get_one_message_of_a_group() -> None:
    assert Story().claim(1, 2, 3, name="claim_many").commit(1, 2, 3).broken("123") == {"two", "order"}


def test_a_run_keeps_its_group_until_its_last_message_is_settled() -> None:
    assert "two" in Story().claim(1, 2).commit(1).claim(2, 3, attempts=(2, 1)).commit(2, 3).broken("123")


@pytest.mark.parametrize(("attempts", "rules"), [((2, 1), set()), ((2, 2), {"attempts"}), ((1, 1), {"attempts"})])
def test_messages_behind_a_retried_one_go_back_without_an_attempt(attempts: tuple[int, ...], rules: set[str]) -> None:
    story = Story().claim(1, 2, 3).commit(1).settle("nack", 2).claim(2, 3, attempts=attempts)
    assert story.commit(2, 3).broken("123") == rules


def test_extending_one_lease_extends_the_run() -> None:
    story = Story().claim(1, 2, 3).settle("extend", 1, seconds=20).commit(1).wait(10)
    assert "early" in story.commit(2, result=LOST).broken("1")


def test_a_take_over_ends_when_the_first_message_of_the_run_is_claimed_again() -> None:
    story = Story().claim(1, 2, 3).commit(1).wait(5).claim(2, attempts=(2,)).commit(2)
    coverage = story.wait(60).claim(3, attempts=(2,)).commit(3).coverage()
    assert (coverage.taken_over, round(coverage.longest_take_over)) == (2, 2)


@pytest.mark.skipif(not has_zstd(), reason="needs zstd")
def test_the_large_events_are_stored_compressed(tmp_path: Path) -> None:
    rng = random.Random(1)
    with rqfast.connect(tmp_path / "q.db", compress=True) as queue:
        queue.publish_many(("g", {"lines": order_lines(rng)}) for _ in range(200))
    with closing(sqlite3.connect(tmp_path / "q.db")) as database:
        assert sum("'zstd:" in line for line in database.iterdump() if line.startswith("INSERT")) == 200
