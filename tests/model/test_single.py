"""The statements of single calls in a file leave the same rows as the general ones, and give the same results."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

import rqfast
from rqfast._core import ACK, Batcher, Claim, ClaimOptions, ResultSlot, Settlement, StatementTexts, merge
from rqfast.sql import Statements
from rqfast.sql.objects import REQUIRED

STATEMENTS = Statements(None)
TABLES = [STATEMENTS.names[one.name] for one in REQUIRED if one.kind == "table"]
NOW = 100.25
CALLS = ("ack", "claim", "ack and claim", "claim two", "ack and claim two")

# The client holds message 1 of group a, and 2 waits behind it. Group b has 3 and 4, a limit and a priority. Group c
# has 5. Each case is a change to that.
CASES = {
    "usual": "",
    "last messages": "DELETE FROM rqfast_5_messages WHERE seq IN (2,4)",
    "nothing else": "DELETE FROM rqfast_5_messages WHERE seq>1; DELETE FROM rqfast_5_groups WHERE group_id>'a'",
    "all fields": "UPDATE rqfast_5_messages SET attempts=5,rank=-2,expires=50,key='k',headers='{}',published_at=1/3.0",
    "message of harel": "UPDATE rqfast_5_messages SET published_at=NULL; UPDATE rqfast_5_groups SET priority=-1",
    "client behind": "UPDATE rqfast_5_state SET t=103.123456789",
    "other turn": "UPDATE rqfast_5_groups SET turn=-1 WHERE group_id='c'",
    "same end of leases": (
        "UPDATE rqfast_5_messages SET lock_expiry=110.25 WHERE seq=1;"
        "UPDATE rqfast_5_groups SET ready_at=110.25 WHERE group_id='a'"
    ),
    "next one delayed": "UPDATE rqfast_5_messages SET due=200 WHERE seq=2",
    "lease taken": "UPDATE rqfast_5_messages SET locked_by='~x' WHERE seq=1",
    "lease of another group": "UPDATE rqfast_5_messages SET group_id='z' WHERE seq=1",
    "earlier lease": "UPDATE rqfast_5_messages SET locked_by='~x',lock_expiry=50 WHERE seq=4",
    "expired run": (
        "UPDATE rqfast_5_messages SET locked_by='~x+1',lock_expiry=50 WHERE seq=3;"
        "INSERT INTO rqfast_5_followers VALUES(3,'b','~x+1',50,0,'[4]')"
    ),
    "queue paused": "UPDATE rqfast_5_state SET paused=1",
    "groups paused": "UPDATE rqfast_5_groups SET paused=1 WHERE group_id<'c'",
    "timer due": "UPDATE rqfast_5_state SET next_timer=100.25",
    "limit reached": "INSERT INTO rqfast_5_messages(group_id,event,locked_by,lock_expiry) VALUES('b2','1','~x',200)",
    "groups due": "UPDATE rqfast_5_groups SET ready_at=100.25 WHERE group_id>'a'",
    "group empty": "DELETE FROM rqfast_5_messages WHERE group_id='b'",
    "group leased": "UPDATE rqfast_5_messages SET locked_by='~x',lock_expiry=100.25 WHERE seq=4",
    "head delayed": "UPDATE rqfast_5_messages SET due=200 WHERE group_id='b'",
    "head expired": "UPDATE rqfast_5_messages SET expires=100.25 WHERE seq=3",
}


@pytest.fixture(scope="module")
def held(tmp_path_factory):
    """A connection to a queue with a history and a saved step, and the lease of its first message."""
    path = tmp_path_factory.mktemp("single") / "queue.db"
    with rqfast.connect(path, clock=lambda: 100.0, synchronous="OFF", hub=False) as queue:
        queue.keep_history(600)
        queue.limit("b", 1, rate=(5, 10))
        for group in "aabbc":
            queue.publish(group, ['"\\\0ü'], priority=2 if group == "b" else 0)
        lease = queue.claim("w", 10)
        queue.save_step(lease, "paid")
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute(STATEMENTS.queue["lane_open"], ('["lane"]', 0))
        db.execute(STATEMENTS.queue["followers_end"])
        yield db, lease


def batch_of(name, lease):
    call = ack = Settlement(lease, ACK)
    if "claim" in name:
        call = Claim("w", 10.0, ClaimOptions(), 2 if "two" in name else 1, True)
        if "ack" in name:
            ack.attach_claim(call)
    call.future = ResultSlot()
    batcher = Batcher(10, 10_000)
    batcher.add(call)
    return batcher.next_batch()


def effects(db, case, program):
    """Return the results of a program and the rows that it leaves. Only the general form has a lane."""
    db.executescript(f"BEGIN; {CASES[case]}")
    try:
        slots = [list(map(list, db.execute(text, values))) for text, *values in program.statements(NOW)]
        rows = {
            table: db.execute(f'SELECT * FROM "{table}"').fetchall() for table in TABLES if table != "rqfast_5_lane"
        }
    finally:
        db.rollback()
    [reply] = program.replies(slots)
    return rows | {name: getattr(reply, name) for name in ("time", "hint", "lost_acks", "claimed")}


def compare(held, case, statements):
    db, lease = held
    for call in CALLS:
        batch, texts = batch_of(call, lease), StatementTexts(statements, False)
        single, general = batch.single(texts, "lane", 1, "w"), merge(texts, [batch.request(texts, "lane", 1, 0, "w")])
        assert effects(db, case, single) == effects(db, case, general), call


@pytest.mark.parametrize("case", CASES)
def test_a_single_call_leaves_the_same_rows(held, case):
    compare(held, case, STATEMENTS.queue)


@pytest.mark.parametrize(
    ("case", "name", "old", "new"),
    [
        ("client behind", "single_step", "max(t,?1)", "?1"),
        ("lease taken", "single_held", "locked_by=?2", "1"),
        ("lease taken", "single_ack", "locked_by=?2", "1"),
        ("last messages", "single_ready", "8e15", "0"),
        ("queue paused", "single_stamp", "1-paused", "1"),
        ("other turn", "single_stamp", "ORDER BY turn,r", "ORDER BY r"),
        ("head expired", "single_lease", "expires>", "expires>="),
        ("same end of leases", "single_lease", "AND turn=", "AND turn<="),
        ("same end of leases", "single_claimed", " AND g.turn=s.turn", ""),
        ("message of harel", "single_claimed", "max(priority,0)", "priority"),
        ("timer due", "single_claimed", "next_timer<=t", "0"),
        ("limit reached", "single_claimed", "again<=t", "0"),
    ],
)
def test_the_comparison_finds_a_mutant(held, case, name, old, new):
    text = STATEMENTS.queue[name]
    assert old in text, "the SQL has changed: this mutant is none"
    with pytest.raises(AssertionError):
        compare(held, case, STATEMENTS.queue | {name: text.replace(old, new)})
