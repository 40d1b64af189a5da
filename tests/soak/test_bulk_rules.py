"""The rules of bulk producers find each violation, and accept what an outage or a kill may cause."""

from __future__ import annotations

from array import array
from typing import Any

import pytest

from rqfast.errors import OutcomeUnknown, PublishIncomplete, RqfastError, Unavailable
from rqfast.soak.journal import DONE, FLUSH, IMPORT, PUBLISH_SOON, REFUSED, UNKNOWN, Call, RecordedStats, Sent
from rqfast.soak.recorder import add_rows_result
from tests.support.histories import History


class Producer(History):
    """Builds the history of a producer with one group. Its rows are numbered from 0."""

    def soon(self, row: int, result: str) -> Call:
        """Add a call whose future the producer reads after the next flush."""
        sent = Sent(f"n#{row}", "g", result, 100 + row if result == DONE else None)
        return self.call(PUBLISH_SOON, "b", sent=[sent], result=result, producer="n")

    def flush(self, result: str, *read: Call) -> None:
        flush = self.call(FLUSH, "b", result=result, producer="n")
        for call in read:
            call.ended = flush.ended

    def rows(self, name: str, rows: range, seqs: list[int], *stop: int, trial: int = 1, who: str = "b") -> None:
        """Add a `publish_many`. `stop` has `index` and `unknown` of its error."""
        call = self.call(name, who, sent=[Sent(f"n#{row}", "g", UNKNOWN, trial=trial) for row in rows], producer="n")
        error, ended = PublishIncomplete("", array("q", seqs), *stop) if stop else None, call.ended
        if error is not None:
            error.__cause__ = OutcomeUnknown("") if error.unknown else Unavailable("")
        add_rows_result(call, seqs, error)
        call.ended = ended

    def stored(self, *rows: int, **held: Any) -> set[str]:
        """Deliver these rows with the seqs from 100 on. Return the violated rules."""
        for seq, row in enumerate(rows, 100):
            self.settle("ack", self.claim(f"n#{row}", seq=seq, attempts=1, **held))
        return self.end().violated()


@pytest.fixture
def producer() -> Producer:
    return Producer()


@pytest.mark.parametrize(
    ("rows", "rules"), [((), ""), ((0,), ""), ((0, 1), ""), ((1,), "behind"), ((1, 0), "behind")], ids=str
)
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_round_has_no_gap(producer: Producer, rows: tuple[int, ...], rules: str, is_killed: bool) -> None:
    calls = [producer.soon(0, UNKNOWN), producer.soon(1, UNKNOWN)]
    if not is_killed:
        producer.flush(UNKNOWN, *calls)
    assert producer.stored(*rows) == set(rules.split())


def test_a_message_may_follow_a_failure_that_was_reported(producer: Producer) -> None:
    producer.flush(REFUSED, producer.soon(1, REFUSED))
    producer.flush(DONE, producer.soon(0, DONE))
    assert producer.stored(0) == set()


@pytest.mark.parametrize("result", [REFUSED, UNKNOWN])
def test_a_flush_must_not_return_after_a_failure(producer: Producer, result: str) -> None:
    producer.flush(DONE, producer.soon(0, result))
    assert producer.stored() == {"flush"}


def test_a_flush_may_return_after_a_call_that_raised(producer: Producer) -> None:
    accepted = producer.soon(0, DONE)
    producer.soon(1, REFUSED)
    producer.flush(DONE, accepted)
    assert producer.stored(0) == set()


def test_a_flush_leaves_no_future_pending(producer: Producer) -> None:
    producer.soon(0, UNKNOWN).ended = None
    producer.flush(UNKNOWN)
    assert producer.stored(0) == {"flush"}


@pytest.mark.parametrize(
    ("rows", "rules"),
    [((0,), ""), ((0, 1), ""), ((0, 1, 2), "incomplete"), ((0, 2), "behind"), ((), "incomplete lost stats")],
    ids=str,
)
def test_index_and_unknown_are_true(producer: Producer, rows: tuple[int, ...], rules: str) -> None:
    producer.rows("publish_many", range(3), [100], 1, 1)
    assert producer.stored(*rows) == set(rules.split())


def test_rows_of_a_later_call_do_not_count_as_unknown(producer: Producer) -> None:
    producer.rows("publish_many", range(3), [], 0, 1)
    producer.rows("publish_many", range(3), [100, 101, 102], trial=2)
    assert producer.stored(0, 1, 2, trial=2) == set()


@pytest.mark.parametrize(("unknown", "rules"), [(1, ""), (0, "incomplete refused")])
def test_an_import_skips_only_what_may_be_stored(producer: Producer, unknown: int, rules: str) -> None:
    producer.rows(IMPORT, range(3), [100], 1, unknown)
    producer.rows(IMPORT, range(3), [], 0, 0)
    producer.rows(IMPORT, range(3), [102], who="next")
    assert producer.stored(0, 1, 2) == set(rules.split())


@pytest.mark.parametrize(
    ("rows", "rules"),
    [((0, 1), ""), ((0,), "resume"), ((1, 0), "resume"), ((0, 1, 1), "resume twice again attempts")],
    ids=str,
)
def test_an_import_stores_each_row_once(producer: Producer, rows: tuple[int, ...], rules: str) -> None:
    producer.rows(IMPORT, range(2), [], 0, 2)
    producer.rows(IMPORT, range(2), [])
    assert producer.stored(*rows) == set(rules.split())


def test_only_an_import_may_find_that_its_position_has_moved() -> None:
    error = PublishIncomplete("", array("q"), 0, 0)
    error.__cause__ = RqfastError("another import with this name is running")
    call = Call("b", 1, IMPORT, 0, sent=[Sent("n#0", "g", UNKNOWN)])
    add_rows_result(call, None, error)
    assert [call.result, call.sent[0].result] == [REFUSED, REFUSED]
    with pytest.raises(PublishIncomplete):
        add_rows_result(Call("b", 2, "publish_many", 0), None, error)


def test_rows_that_were_never_stored_do_not_excuse_wrong_stats(producer: Producer) -> None:
    producer.rows(IMPORT, range(3), [], 0, 3)
    producer.call("stats", "driver", stats=RecordedStats(2, 0))
    assert producer.stored(0) == {"stats"}
