"""The statement of a lone call leaves the same rows as the general statements, or it refuses and changes nothing."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import orjson
import pytest

from rqfast._core import (
    ACK,
    EXTEND,
    NACK,
    PARK,
    UNUSUAL,
    Batcher,
    Claim,
    ClaimOptions,
    ResultSlot,
    Settlement,
    StatementTexts,
    merge,
    shortest_program,
)
from rqfast.sql import Statements, registry
from rqfast.sql.objects import REQUIRED

from .changes import EXPIRED_RUN, NEW_HEADS, RENAME, change, change_group, note
from .edits import Edit

NOW = 100.0
SETTLEMENTS = {"ack": (ACK,), "nack": (NACK,), "park": (PARK, 2.5), "extend": (EXTEND, 7.5)}
CLAIMS, NACKS = {"claim", "ack and claim"}, {"nack", "park"}
CALLS = CLAIMS | SETTLEMENTS.keys()

# The client holds message 1 of group a, and message 2 waits behind it. Group b has 3 and 4, and group c has 5.
# Each case is a change to that, and the calls that must then be refused.
CASES = {
    "usual": ("", set()),
    "last messages": ("DELETE FROM rqfast_5_messages WHERE seq IN (2,4)", set()),
    "nothing else": ("DELETE FROM rqfast_5_messages WHERE seq>1;"
                     "DELETE FROM rqfast_5_groups WHERE group_id>'a'", set()),
    "all fields": (
        change("key='k'") + "UPDATE rqfast_5_messages SET headers='{}';"
        + note(attempts=5, failures=2, crashes=1, started=6, parked_until=50, expires=50, error="e"),
        set(),
    ),
    "client behind": ("UPDATE rqfast_5_state SET t=103.123456789", set()),
    "same end of leases": (change_group("a", lease_end=110.25, ready_at=110.25), set()),
    "next one delayed": (change("due=200", "seq=2"), set()),
    "new head": (change("rank=-1", "seq=2"), set()),
    "own group paused": (change_group("a", paused=1, ready_at=9e15), set()),
    "expired run": (EXPIRED_RUN, set()),
    "lease taken": (change_group("a", token="~x"), CALLS - {"claim"}),
    "lease of another group": (RENAME, CALLS - {"claim"}),
    "lease of another message": (change_group("a", leased=2), CALLS - {"claim"}),
    "lease expired": (change_group("a", lease_end=50) + note("seq=2", parked_until=200), {"extend"}),
    "queue paused": ("UPDATE rqfast_5_state SET paused=1", CLAIMS | NACKS),
    "timer due": ("UPDATE rqfast_5_state SET next_timer=100.25", CLAIMS | NACKS),
    "limit": ("INSERT INTO rqfast_5_limits(prefix,upto,running,again) VALUES('x','y',1,0)", CLAIMS | NACKS),
    "group due": ("UPDATE rqfast_5_groups SET ready_at=100.25 WHERE group_id='b'", CLAIMS),
    "group empty": ("DELETE FROM rqfast_5_messages WHERE group_id='b'", CLAIMS),
    "group paused": ("UPDATE rqfast_5_groups SET paused=1 WHERE group_id='b'", CLAIMS),
    "group leased": (change_group("b", token="~x", lease_end=100.25, leased=4), CLAIMS),
    "group parked": (note("seq=4", parked_until=100.25), CLAIMS),
    "head delayed": (change("due=200", "group_id='b'"), CLAIMS),
    "head expired": (note("seq=3", expires=100.25) + "UPDATE rqfast_5_state SET next_timer=100.25", CLAIMS | NACKS),
}  # fmt: skip


class Client:
    """A queue with a history, and a client that has just claimed its first message."""

    def __init__(self, statements):
        self.db = sqlite3.connect(":memory:", isolation_level=None)
        self.texts, self.number = StatementTexts(statements.queue, False), 0
        self.tables = [statements.names[one.name] for one in REQUIRED if one.kind == "table"]
        for text, *values in registry.creating(statements, None):
            self.db.execute(text, values)
        self.db.execute(statements.operate["history_add"])
        self.db.execute(statements.queue["lane_open"], ('["lane"]', 0))
        self.db.executemany("INSERT INTO rqfast_5_groups(group_id) VALUES(?)", "abc")
        self.db.executemany("INSERT INTO rqfast_5_messages(group_id,event,published_at) VALUES(?,'1',1/3.0)", "aabbc")
        self.db.execute(NEW_HEADS)
        self.lease = self.claim()

    def close(self):
        self.db.close()

    def claim(self):
        batch, program = self.prepare("claim", NOW)
        [claim] = batch.calls()
        batch.resolve(self.run(program, NOW), NOW, orjson.loads, lambda: NOW)
        return claim.future.result()

    def prepare(self, name, now):
        call = (
            Claim("w", 10.0, ClaimOptions(), 1, False) if name in CLAIMS else Settlement(self.lease, *SETTLEMENTS[name])
        )
        if name == "ack and claim":
            Settlement(self.lease, ACK).attach_claim(call)
        call.future = ResultSlot()
        batcher = Batcher(10, 10_000)
        batcher.add(call)
        batch = batcher.next_batch()
        self.number += 1
        return batch, shortest_program(self.texts, batch.request(self.texts, "lane", self.number, 0, "w"), now)

    def run(self, program, now):
        slots = [list(map(list, self.db.execute(text, values))) for text, *values in program.statements(now)]
        return program.replies(program.general_slots(slots, []))[0]

    def rows(self):
        # Each request that reads `fresh` sets it first.
        self.db.execute("UPDATE rqfast_5_state SET fresh=0")
        return {table: self.db.execute(f'SELECT * FROM "{table}"').fetchall() for table in self.tables}


def compare(statements, case, call):
    """Run a call in both forms. Return whether the short one refused it."""
    now = NOW + 0.25
    with closing(Client(statements)) as client:
        client.db.executescript(f"{CASES[case][0]};{NEW_HEADS}")
        before, (_, lone) = client.rows(), client.prepare(call, now)
        assert [name[:5] for name in lone.names] == ["lone_"]
        client.db.execute("BEGIN")
        expected, expected_rows = client.run(merge(client.texts, lone.requests), now), client.rows()
        client.db.execute("ROLLBACK")
        # The transaction stays open after an error, as on rqlite v8.
        client.db.execute("BEGIN")
        try:
            reply, refusal = client.run(lone, now), None
        except sqlite3.IntegrityError as error:
            assert client.rows() == before
            reply, refusal = client.run(lone.full_form(), now), str(error)
        assert refusal in (None, UNUSUAL)
        assert client.rows() == expected_rows
        for field in ("lost_acks", "lost_others", "claimed"):
            assert getattr(reply, field) == getattr(expected, field)
        if refusal or call in (*CLAIMS, "extend"):
            assert (reply.time, reply.hint) == (expected.time, expected.hint)
        elif call == "nack":
            assert reply.hint == expected.hint
        with pytest.raises(sqlite3.IntegrityError, match=r"lane\.n"):
            client.run(lone, now)
        return refusal is not None


@pytest.mark.parametrize("case", CASES)
def test_a_lone_call_leaves_the_same_rows_or_is_refused(case):
    statements = Statements(None)
    assert {call for call in CALLS if compare(statements, case, call)} == CASES[case][1]


PROCEDURES = {
    "claim": "claiming_do", "ack and claim": "continuing_do", "ack": "finishing_do", "nack": "nacking_do",
    "extend": "extending_do",
}  # fmt: skip
# For each reason to refuse: the text that tests it, and one that does not.
CONDITIONS = {
    "lease taken": ("token=NEW.token", "1"),
    "lease of another group": ("group_id=NEW.group_id AND token", "token"),
    "lease of another message": (" AND leased=NEW.seq", ""),
    "lease expired": (" AND lease_end>=NEW.t", ""),
    "queue paused": ("paused OR ", ""),
    "timer due": ("next_timer<=", "next_timer<"),
    "limit": ("EXISTS(SELECT 1 FROM rqfast_5_limits)", "0"),
    "group due": ("ready_at<=", "ready_at<"),
    "group empty": ("g.head_due<=", "ifnull(g.head_due,0)<="),
    "group paused": ("g.paused=0", "1"),
    "group leased": ("g.lease_end>=", "g.lease_end>"),
    "group parked": ("parked_until>=", "parked_until>"),
    "head delayed": ("g.head_due<=NEW.t", "1"),
    "head expired": ("next_timer<=", "next_timer<"),
}
MUTANTS = [(case, call, *CONDITIONS[case]) for case in CASES for call in PROCEDURES if call in CASES[case][1]]
MUTANTS += [("usual", call, "=NEW.number-1", "<=NEW.number") for call in PROCEDURES]


@pytest.mark.parametrize(("case", "call", "old", "new"), MUTANTS, ids=[f"{one[0]}-{one[1]}" for one in MUTANTS])
def test_the_comparison_finds_a_missing_condition(case, call, old, new):
    statements = Statements(None)
    Edit(PROCEDURES[call], old, new).apply(statements)
    with pytest.raises((AssertionError, pytest.fail.Exception)):
        compare(statements, case, call)


@pytest.fixture
def client():
    with closing(Client(Statements(None))) as client:
        yield client


def test_the_hint_of_an_ack_says_whether_its_group_had_more(client):
    hints = []
    while client.lease is not None:
        hints.append((client.lease.seq, client.run(client.prepare("ack", NOW)[1], NOW).hint))
        client.lease = client.claim() if len(hints) < 5 else None
    assert hints == [(1, 0), (3, 0), (5, None), (2, None), (4, None)]


def test_a_late_ack_asks_for_a_new_hint(client):
    assert client.prepare("ack", NOW + 1)[1].names == ["stored_ack"]


def test_an_ack_after_another_request_asks_for_a_new_hint(client):
    client.prepare("extend", NOW)
    assert client.prepare("ack", NOW)[1].names == ["stored_ack"]


def test_refusals_make_the_client_try_less_often_until_it_succeeds_again(client):
    def is_lone():
        return client.prepare("claim", NOW)[1].names == ["lone_claim"]

    def skipped():
        client.texts.on_unusual()
        return next(count for count in range(2000) if is_lone())

    assert [skipped() for _ in range(5)] == [16, 64, 256, 1024, 1024]
    assert all(is_lone() for _ in range(16))
    assert skipped() == 16
