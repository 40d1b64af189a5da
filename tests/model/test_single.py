"""The statements of single calls in a file leave the same rows as the general ones, and give the same results."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

import rqfast
from rqfast._core import ACK, NACK, PARK, Batcher, Claim, ClaimOptions, ResultSlot, Settlement, StatementTexts, merge
from rqfast.sql import Statements
from rqfast.sql.objects import REQUIRED

from .changes import EXPIRED_RUN, NEW_HEADS, RENAME, change, change_group, note

STATEMENTS = Statements(None)
TABLES = [STATEMENTS.names[one.name] for one in REQUIRED if one.kind == "table"]
NOW = 100.25
NACKS = {"nack": (NACK,), "park": (PARK, 2.5)}
CALLS = ("ack", "claim", "ack and claim", "claim two", "ack and claim two", *NACKS)

# The client holds message 1 of group a, and 2 waits behind it. Group b has 3 and 4, a limit and a priority. Group c
# has 5. Each case is a change to that.
CASES = {
    "usual": "",
    "last messages": "DELETE FROM rqfast_5_messages WHERE seq IN (2,4)",
    "nothing else": "DELETE FROM rqfast_5_messages WHERE seq>1; DELETE FROM rqfast_5_groups WHERE group_id>'a'",
    "all fields": (
        change("rank=-2,key='k'")
        + "UPDATE rqfast_5_messages SET headers='{}',published_at=1/3.0;"
        + note(attempts=5, failures=2, crashes=1, started=6, parked_until=50, expires=50, error="e")
    ),
    "message of harel": "UPDATE rqfast_5_messages SET published_at=NULL; UPDATE rqfast_5_groups SET priority=-1",
    "client behind": "UPDATE rqfast_5_state SET t=103.123456789",
    "other turn": "UPDATE rqfast_5_groups SET turn=-1 WHERE group_id='c'",
    "same end of leases": change_group("a", lease_end=110.25, ready_at=110.25),
    "next one delayed": change("due=200", "seq=2"),
    "new head": change("rank=-1", "seq=2"),
    "lease taken": change_group("a", token="~x"),
    "lease of another group": RENAME,
    "lease of another message": change_group("a", leased=2),
    "lease expired": change_group("a", lease_end=50, ready_at=50),
    "earlier lease": change_group("b", token="~x", lease_end=50, leased=4),
    "expired run": EXPIRED_RUN,
    "queue paused": "UPDATE rqfast_5_state SET paused=1",
    "groups paused": "UPDATE rqfast_5_groups SET paused=1 WHERE group_id<'c'",
    "timer due": "UPDATE rqfast_5_state SET next_timer=100.25",
    "limit reached": (
        "INSERT INTO rqfast_5_messages(group_id,event) VALUES('b2','1');"
        "INSERT INTO rqfast_5_groups(group_id,ready_at,token,lease_end,leased) VALUES('b2',200,'~x',200,6)"
    ),
    "groups due": "UPDATE rqfast_5_groups SET ready_at=100.25 WHERE group_id>'a'",
    "group empty": "DELETE FROM rqfast_5_messages WHERE group_id='b'",
    "group leased": change_group("b", token="~x", lease_end=100.25, leased=4),
    "group parked": note("seq=4", parked_until=100.25),
    "head delayed": change("due=200", "group_id='b'"),
    "head expired": note("seq=3", expires=100.25),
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
        yield db, lease


def batch_of(name, lease):
    call = ack = Settlement(lease, *NACKS.get(name, (ACK,)))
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
    db.executescript(f"BEGIN; {CASES[case]};{NEW_HEADS}")
    try:
        slots = [list(map(list, db.execute(text, values))) for text, *values in program.statements(NOW)]
        rows = {
            table: db.execute(f'SELECT * FROM "{table}"').fetchall() for table in TABLES if table != "rqfast_5_lane"
        }
    finally:
        db.rollback()
    [reply] = program.replies(slots)
    return rows | {name: getattr(reply, name) for name in ("time", "hint", "lost_acks", "lost_others", "claimed")}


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
        ("lease taken", "single_held", "token=?2", "?2=?2"),
        ("lease taken", "single_ack", "token=?2", "?2=?2"),
        ("lease taken", "single_nack", "token=?2", "?2=?2"),
        ("lease taken", "single_free", "token=?2", "?2=?2"),
        ("lease of another message", "single_held", "leased=?1", "?1=?1"),
        ("last messages", "single_free", "8e15", "0"),
        ("usual", "single_nack", "+?4", "+0*?4"),
        ("usual", "single_nack", ",1,1,", ",1,0,"),
        ("all fields", "single_nack", "attempts+1", "attempts"),
        ("all fields", "single_nack", "failures+1", "failures"),
        ("all fields", "single_nack", "started=NULL,", ""),
        ("all fields", "single_nack", "excluded.parked_until", "parked_until"),
        ("queue paused", "single_claim", "1-paused", "1"),
        ("other turn", "single_claim", "ORDER BY turn,r", "ORDER BY r"),
        ("head expired", "single_claim", "expires<=", "expires<"),
        ("same end of leases", "single_claim", "SELECT ?1,", "SELECT ?1||'.',"),
        ("timer due", "single_outcome", "next_timer<=t", "0"),
        ("limit reached", "single_outcome", "again<=t", "0"),
    ],
)
def test_the_comparison_finds_a_mutant(held, case, name, old, new):
    text = STATEMENTS.queue[name]
    assert old in text, "the SQL has changed: this mutant is none"
    with pytest.raises(AssertionError):
        compare(held, case, STATEMENTS.queue | {name: text.replace(old, new)})
