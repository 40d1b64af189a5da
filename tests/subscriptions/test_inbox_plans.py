"""A claim on a user table uses an index, whatever the statistics say."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from typing import Any

import pytest

from rqfast.inbox.columns import Column
from rqfast.inbox.inspect import TableInfo
from rqfast.inbox.statements import InboxStatements, Indexes, required_indexes
from rqfast.inbox.table import Address, Inbox
from rqfast.sql import Statements

ROWS = 100_000
COLUMNS = ["id", "target", "prio", "retry_at", "attempt", "locked_until", "token", "payload", "done"]


def inbox(kind: str) -> Inbox:
    group: dict[str, Any] = {kind: "target"}
    return Inbox.describe(
        "jobs",
        id=Column("id", generated=True),
        priority="prio",
        retry_at="retry_at",
        attempt="attempt",
        locked_until="locked_until",
        token="token",
        payload="payload",
        processed_at="done",
        **group,
    )


@pytest.fixture(scope="module")
def database() -> Iterator[sqlite3.Connection]:
    """A large table whose statistics show a small one."""
    db = sqlite3.connect(":memory:", isolation_level=None)
    statements = Statements(None)
    for name, text in statements.schema.items():
        if name != "registry_add":
            db.execute(text)
    db.execute(
        "CREATE TABLE jobs(id INTEGER PRIMARY KEY, target TEXT, prio INT, retry_at REAL, attempt INT, "
        "locked_until REAL, token TEXT, payload TEXT, done REAL)"
    )
    for wanted in required_indexes(Address(inbox("fifo_group")), True).values():
        db.execute(wanted.create)
    # Newer versions of SQLite read the whole table if the statistics show fewer than about 100 rows.
    # Workers remove such statistics (tests/scale/test_inbox.py).
    few = 1 if sqlite3.sqlite_version_info < (3, 41) else 100
    db.executemany("INSERT INTO jobs(target,payload) VALUES('a','p')", [()] * few)
    db.execute("ANALYZE")
    db.execute(
        "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<?) "
        "INSERT INTO jobs(target,prio,payload,done) SELECT 'g'||(i%1000),0,'p',iif(i%10=0,1.0,NULL) FROM n",
        (ROWS,),
    )
    yield db
    db.close()


def parameters(text: str) -> int:
    """Return how many parameters a statement has."""
    return max((number for number in range(1, 10) if f"?{number}" in text), default=0)


@pytest.mark.parametrize("kind", ["fifo_group", "exclusive_group"])
@pytest.mark.parametrize("which", ["all", "list", "prefix"])
def test_no_statement_walks_the_table(database: sqlite3.Connection, kind: str, which: str) -> None:
    box = inbox(kind)
    address = {"all": Address(box), "list": box.groups(["a", "b"]), "prefix": box.prefix("g")}[which]
    info = TableInfo(COLUMNS, Indexes("jobs_claim", "jobs_lock"))
    made = InboxStatements(address, Statements(None), info, "dead")
    texts = [made.take, made.verdict, made.again]
    for search in (made.upward, made.downward):
        texts += [search.pick, search.look]
    for action in range(7):
        texts += [text for _, text, _ in made.settle(action, 0.0)]
    for text in texts:
        plan = database.execute(f"EXPLAIN QUERY PLAN {text}", [None] * parameters(text)).fetchall()
        for *_, step in plan:
            assert not step.startswith(("SCAN jobs", "SCAN k", "SCAN m", "SCAN l", "SCAN x", "SCAN o")), (step, text)
            assert "TEMP B-TREE" not in step or "ORDER BY" not in text, (step, text)
        assert len(text) < 1024, (len(text), text)
