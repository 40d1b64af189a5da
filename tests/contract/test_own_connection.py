"""publish(connection=): a message in the caller's own transaction, on SQLite."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from contextlib import closing

import pytest

import rqfast
from tests.support.databases import EmbeddedDatabase
from tests.support.views import QueueUnderTest

Queue = QueueUnderTest


@pytest.fixture
def own(embedded_q: Queue) -> Iterator[sqlite3.Connection]:
    """The user's connection to the queue's file, in Python's default mode."""
    assert isinstance(embedded_q.database, EmbeddedDatabase)
    with closing(sqlite3.connect(embedded_q.database.path, check_same_thread=False)) as connection:
        yield connection


def test_both_are_there_after_the_commit(embedded_q: Queue, own: sqlite3.Connection) -> None:
    t = embedded_q.open()
    own.execute("CREATE TABLE orders(id INTEGER PRIMARY KEY)")
    own.execute("INSERT INTO orders VALUES(7)")
    seq = t.publish("orders", {"order": 7}, headers={"k": 1}, rank=3, connection=own)
    second = t.publish("orders", {"order": 8}, connection=own)
    assert second == seq + 1
    assert t.claim() is None, "claimed before the commit"
    own.commit()
    assert embedded_q.sql("SELECT id FROM orders") == [(7,)]
    first = t.claim()
    assert first is not None and first.event == {"order": 8} and first.seq == second
    t.ack(first)
    other = t.claim()
    assert other is not None and (other.seq, other.rank, other.headers) == (seq, 3, {"k": 1})


def test_neither_is_there_after_a_rollback(embedded_q: Queue, own: sqlite3.Connection) -> None:
    t = embedded_q.open()
    own.execute("CREATE TABLE orders(id INTEGER PRIMARY KEY)")
    own.commit()
    own.execute("INSERT INTO orders VALUES(7)")
    t.publish("orders", 7, connection=own)
    own.rollback()
    assert embedded_q.sql("SELECT id FROM orders") == []
    assert t.claim() is None and t.stats().messages == 0
    # The queue is unaffected.
    assert t.publish("orders", 8) == 1
    own.execute("INSERT INTO orders VALUES(8)")
    assert t.publish("orders", 9, connection=own) == 2
    own.commit()


def test_what_fails_leaves_the_callers_transaction_as_it_was(embedded_q: Queue, own: sqlite3.Connection) -> None:
    t = embedded_q.open()
    own.execute("CREATE TABLE orders(id INTEGER PRIMARY KEY)")
    own.execute("INSERT INTO orders VALUES(7)")
    with pytest.raises(rqfast.InvalidMessage):
        t.publish("", 7, connection=own)
    own.execute(f"DROP VIEW IF EXISTS {embedded_q.table('any')}")
    own.execute(f"ALTER TABLE {embedded_q.table('messages')} RENAME TO gone")
    with pytest.raises(rqfast.SchemaError):
        t.publish("orders", 7, connection=own)
    assert own.in_transaction
    assert own.execute("SELECT id FROM orders").fetchall() == [(7,)]
    own.rollback()


def test_a_dedup_id_is_known_to_both_ways(embedded_q: Queue, own: sqlite3.Connection) -> None:
    t = embedded_q.open()
    seq = t.publish("g", 1, dedup_id="a", connection=own)
    own.commit()
    assert t.publish("g", 2, dedup_id="a") == seq
    assert t.publish("g", 3, dedup_id="a", connection=own) == seq
    own.commit()
    assert [one.event for one in t.peek("g")] == [1]


def test_begun_by_hand(embedded_q: Queue, own: sqlite3.Connection) -> None:
    t = embedded_q.open()
    own.isolation_level = None
    with pytest.raises(rqfast.InvalidMessage, match="BEGIN"):
        t.publish("g", 1, connection=own)
    own.execute("BEGIN IMMEDIATE")
    t.publish("g", 1, connection=own)
    own.execute("COMMIT")
    assert t.stats().messages == 1


def test_with_factories_for_rows_and_texts(embedded_q: Queue, own: sqlite3.Connection) -> None:
    t = embedded_q.open()
    own.row_factory = lambda cursor, row: {
        column[0]: value for column, value in zip(cursor.description, row, strict=True)
    }
    own.text_factory = bytes
    seq = t.publish("orders", 7, headers={"k": "v"}, dedup_id="a", connection=own)
    assert t.publish("orders", 8, dedup_id="a", connection=own) == seq
    assert own.execute("SELECT 'text' AS name").fetchone() == {"name": b"text"}
    own.commit()
    lease = t.claim()
    assert lease is not None and (lease.seq, lease.event, lease.headers) == (seq, 7, {"k": "v"})


class Session:
    """Like an ORM session: its connection wraps a pooled one, which wraps the driver's."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    def connection(self) -> object:
        pooled = type("Pooled", (), {"driver_connection": self._connection})()
        return type("Connection", (), {"connection": pooled})()


def test_the_session_of_an_orm(embedded_q: Queue, own: sqlite3.Connection) -> None:
    t = embedded_q.open()
    t.publish("g", 1, connection=Session(own))
    own.commit()
    assert t.stats().messages == 1


def test_what_is_refused(embedded_q: Queue, own: sqlite3.Connection) -> None:
    t = embedded_q.open()
    with pytest.raises(TypeError, match="an ORM session on one"):
        t.publish("g", 1, connection=object())
    other = sqlite3.connect(":memory:", check_same_thread=False)
    with closing(other), pytest.raises(rqfast.InvalidMessage, match="same file"):
        t.publish("g", 1, connection=other)
    with pytest.raises(rqfast.InvalidMessage, match="with_statements"):
        t.publish("g", 1, connection=own, with_statements=[["DELETE FROM x"]])
    assert t.stats().messages == 0


def test_a_transaction_that_has_read_needs_begin_immediate(embedded_q, own):
    t = embedded_q.open()
    own.execute("BEGIN")
    own.execute("SELECT * FROM sqlite_master").fetchall()
    t.publish("g", 1)
    with pytest.raises(rqfast.Unavailable, match=r"nothing was applied\. SQLite does not wait .* BEGIN IMMEDIATE"):
        t.publish("g", 2, connection=own)
    own.rollback()
    own.execute("BEGIN IMMEDIATE")
    own.execute("SELECT * FROM sqlite_master").fetchall()
    t.publish("g", 3, connection=own)
    own.commit()
    assert [message.event for message in t.peek("g")] == [1, 3]


@pytest.mark.cluster("connection= on a cluster")
@pytest.mark.not_on("embedded", "hub on file", reason="embedded takes it")
def test_a_cluster_refuses_it(q: Queue) -> None:
    t = q.open()
    with pytest.raises(rqfast.InvalidMessage, match="SQLite"):
        t.publish("g", 1, connection=object())
