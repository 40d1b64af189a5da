"""Calls with their own statements share commits, and a call that fails affects no other."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from rqfast import InvalidMessage, LeaseLost, Message, StatementError
from tests.contract.together import Step, at_once
from tests.support.backends import COLOURS
from tests.support.cluster import Cluster
from tests.support.databases import ClusterDatabase
from tests.support.views import Queue, queue_name

CALLS = 30


@pytest.fixture
def own(q: Queue) -> Iterator[str]:
    """A user table in the queue's database."""
    yield from own_table(q)


def own_table(q: Queue) -> Iterator[str]:
    name = f"own_{q.queue}"
    q.execute(f"CREATE TABLE {name}(n INTEGER PRIMARY KEY, other INT REFERENCES {name} DEFERRABLE INITIALLY DEFERRED)")
    yield name
    q.execute(f"DROP TABLE {name}")


def publishing(own: str, n: int, other: int | None = None, **options: Any) -> Step:
    """A publish that inserts the row `n`."""
    insert = [f"INSERT INTO {own}(n, other) VALUES(?, ?)", n, other]
    return lambda t: t.publish(f"g{n}", n, with_statements=[insert], **options)


def publishing_slowly(own: str, n: int) -> Step:
    """A publish that inserts the row `n`. Whichever of them is first keeps the database busy until the others wait."""
    rows = 2_000_000 // CALLS
    numbers = f"WITH RECURSIVE c(i) AS (SELECT {n} UNION ALL SELECT i+1 FROM c WHERE i<{rows}) SELECT min(i) FROM c"
    return lambda t: t.publish(f"g{n}", n, with_statements=[[f"INSERT INTO {own}(n) {numbers}"]])


def published(q: Queue) -> list[int]:
    return sorted(int(event) for (event,) in q.sql(f"SELECT event FROM {q.table('messages')}"))


def written(q: Queue, own: str) -> list[int]:
    return [n for (n,) in q.sql(f"SELECT n FROM {own} ORDER BY n")]


@pytest.mark.slow
def test_calls_with_statements_share_commits(q: Queue, own: str) -> None:
    q.open()
    before = q.entries()
    seqs = at_once(q, [publishing_slowly(own, n) for n in range(CALLS)])
    assert [seq for seq in seqs if isinstance(seq, Exception)] == []
    assert q.entries() - before <= CALLS // 2
    assert sorted(seqs) == list(range(1, CALLS + 1))
    assert written(q, own) == published(q) == list(range(CALLS))


def test_large_statements_do_not_share_a_commit(q: Queue, own: str) -> None:
    """A request has about 1 MiB, or 8 on SQLite."""
    q.open()
    before = q.entries()
    large = [[f"INSERT INTO {own}(n) SELECT length(?)", "x" * n] for n in range(3_000_000, 3_000_006)]
    at_once(q, [lambda t, one=one: t.publish("g", 1, with_statements=[one]) for one in large])
    assert q.entries() - before >= 3
    assert len(written(q, own)) == len(large)


def test_a_statement_that_fails_affects_no_other_call(q: Queue, own: str) -> None:
    q.execute(f"INSERT INTO {own}(n) VALUES(7)")
    outcomes = at_once(q, [publishing(own, n) for n in range(CALLS)])
    assert isinstance(outcomes.pop(7), StatementError)
    assert len({seq for seq in outcomes if isinstance(seq, int)}) == CALLS - 1
    assert written(q, own) == list(range(CALLS))
    assert published(q) == [n for n in range(CALLS) if n != 7]


@pytest.mark.cluster("foreign keys")
@pytest.mark.parametrize("colour", COLOURS)
def test_a_constraint_that_fails_at_the_commit_affects_no_other_call(colour: str) -> None:
    """SQLite files do not check foreign keys, unless Python's SQLite was built to do so."""
    with Cluster(1, args=["-fk"]) as cluster:
        q = Queue("one node", colour, ClusterDatabase(cluster), queue_name())
        for own in own_table(q):
            outcomes = at_once(q, [publishing(own, n, other=99 if n == 7 else n) for n in range(CALLS)])
            error = outcomes.pop(7)
            assert isinstance(error, StatementError) and "FOREIGN KEY" in error.text
            assert len({seq for seq in outcomes if isinstance(seq, int)}) == CALLS - 1
            assert written(q, own) == published(q) == [n for n in range(CALLS) if n != 7]
        q.close()


def test_a_known_dedup_id_affects_no_other_call(q: Queue, own: str) -> None:
    first = publishing(own, 100, dedup_id="d")(q.open())
    steps = [publishing(own, n, dedup_id="d" if n == 7 else str(n)) for n in range(CALLS)]
    outcomes = at_once(q, steps)
    assert outcomes.pop(7) == first
    assert first not in outcomes and len(set(outcomes)) == CALLS - 1
    assert written(q, own) == published(q) == [*(n for n in range(CALLS) if n != 7), 100]


def test_a_lost_ack_affects_no_other_call(q: Queue, own: str) -> None:
    view = q.open()
    view.publish_many((f"g{n}", n) for n in range(CALLS))
    leases = sorted(view.claim_many("w", limit=CALLS), key=lambda lease: lease.event)
    view.ack(leases[7])

    def acking(n: int) -> Step:
        insert = [f"INSERT INTO {own}(n) VALUES(?)", n]
        return lambda t: t.ack(leases[n], publish=[("next", n + 100)], with_statements=[insert])

    outcomes = at_once(q, [acking(n) for n in range(CALLS)])
    assert isinstance(outcomes.pop(7), LeaseLost)
    assert outcomes == [None] * (CALLS - 1)
    assert written(q, own) == [n for n in range(CALLS) if n != 7]
    assert published(q) == [n + 100 for n in written(q, own)]


def test_the_only_ack_of_a_commit_is_lost(q: Queue, own: str) -> None:
    view = q.open()
    view.publish("g", 100)
    lease = view.claim("w", wait=10)
    assert lease is not None
    view.ack(lease)
    steps = [publishing(own, n) for n in range(CALLS)]
    steps[7] = lambda t: t.ack(lease, with_statements=[[f"INSERT INTO {own}(n) VALUES(7)"]])
    outcomes = at_once(q, steps)
    assert isinstance(outcomes.pop(7), LeaseLost)
    assert written(q, own) == published(q) == [n for n in range(CALLS) if n != 7]


def test_atomic_calls_with_statements_succeed_or_fail_as_a_whole(q: Queue, own: str) -> None:
    publishing(own, 100, dedup_id="known")(q.open())

    def publishing_two(n: int, first: str, second: str, row: int | None = None) -> Step:
        messages = [Message("a", n, dedup_id=first), Message("b", n, dedup_id=second)]
        insert = [f"INSERT INTO {own}(n) VALUES(?)", n if row is None else row]
        return lambda t: t.publish_many(messages, atomic=True, with_statements=[insert])

    steps = [publishing_two(n, f"{n}a", f"{n}b") for n in range(CALLS)]
    steps[7] = publishing_two(7, "7a", "known")
    steps[8] = publishing_two(8, "8a", "8b", row=100)
    outcomes = at_once(q, steps)
    with pytest.raises(InvalidMessage, match="some messages were published before"):
        raise outcomes[7]
    assert isinstance(outcomes[8], StatementError)
    done = [n for n in range(CALLS) if n not in (7, 8)]
    assert written(q, own) == [*done, 100]
    assert published(q) == sorted([*done, *done, 100])
    assert len({seq for n in done for seq in outcomes[n]}) == 2 * len(done)
    # Repeating a call returns the same ids and applies nothing.
    assert at_once(q, steps[:7]) == outcomes[:7]
    assert published(q) == sorted([*done, *done, 100])
