"""The stored procedures for rqlite do what the oracle says, and leave the same rows as the general statements."""

from __future__ import annotations

import random
import sqlite3
from collections import Counter
from contextlib import closing, suppress

import orjson
import pytest

import rqfast
from rqfast._core import (
    ACK,
    Batcher,
    Claim,
    ClaimOptions,
    ResultSlot,
    Settlement,
    StatementTexts,
    merge,
    shortest_program,
)
from rqfast.sql import Statements
from rqfast.sql.objects import REQUIRED
from rqfast.testing import Clock
from tests.support.selection import size

from .driver import MIXED, drive

STATEMENTS = Statements(None)
GROUPS = ("a/1", "a/2", "a/3", "a/4", "b/1", "b/2", "7", '"\\ü😀')
FILTERS = (None, None, ("list", '["a/1","7"]'), ("prefix", '["a/","a0"]'), ("indexed", '["b/","b0"]'))


@pytest.mark.slow
def test_histories_that_mix_both_forms():
    counts = sum((drive(STATEMENTS, None, seed, 300, **MIXED) for seed in range(size(5, 30))), Counter())
    seen = ("stored_publish", "stored_ack", "stored_ack_first", "stored_claim_any", "stored_claim_list", "no outcome")
    lone = ("lone_claim", "lone_ack", "lone_ack_claim", "lone_nack", "lone_extend", "unusual")
    assert all(counts[what] for what in (*seen, *lone, "reply lost", "given up", "ack lost", "plain publish")), counts


class Twins:
    """A queue with limits, a history, steps and expiry. Each single call runs in both forms."""

    def __init__(self, queue, db, clock, seed):
        self.queue, self.db, self.clock, self.choose = queue, db, clock, random.Random(seed)
        self.number, self.leases = 0, []
        queue.keep_history(600)
        queue.limit("a/", 2)
        queue.limit("b/", rate=(2, 10))
        db.execute("PRAGMA synchronous=OFF")
        db.execute(STATEMENTS.queue["lane_open"], ('["twin"]', 0))

    def step(self):
        choose, queue = self.choose, self.queue
        self.clock.advance(choose.choice((0, 0, 0.1234567, 3)))
        group, kind = choose.choice(GROUPS), choose.random()
        if kind < 0.2:
            self.compare(queue._operations.publish(group, ['"\\\0ü', self.number], priority=choose.choice((0, 2))))
        elif kind < 0.3:
            rank, delay = choose.choice((-1, 1)), choose.choice((0, 0, 4))
            queue.publish(group, 1, rank=rank, delay=delay, expires=2, key="k", headers={"a": "b"})
        elif kind < 0.35:
            queue.pause(choose.choice((group, None)))
        elif kind < 0.5:
            queue.resume()
            queue.resume(group)
            # This also serves the lines and runs the timers.
            for lease in queue.claim_many(limit=2, visibility=5):
                with suppress(rqfast.LeaseLost):
                    queue.save_step(lease, "paid")
                self.leases.append(lease)
        else:
            call = None
            if self.leases and choose.random() < 0.6:
                call = Settlement(self.leases.pop(choose.randrange(len(self.leases))), ACK)
            if call is None or choose.random() < 0.6:
                ack, call = (
                    call,
                    Claim("w", choose.choice((1.1, 8.0)), ClaimOptions(0, choose.choice(FILTERS)), 1, True),
                )
                if ack is not None:
                    ack.attach_claim(call)
            self.compare(call)

    def compare(self, call):
        call.future = ResultSlot()
        batcher = Batcher(10, 10_000)
        batcher.add(call)
        batch, texts = batcher.next_batch(), StatementTexts(STATEMENTS.queue, False)
        self.number += 1
        request = batch.request(texts, "twin", self.number, 0, "w")
        now = self.clock.now - self.choose.choice((0, 0, 5))
        general, stored = merge(texts, [request]), shortest_program(texts, request, now).full_form()
        assert general.names != stored.names
        _, expected = self.run(general, now, "ROLLBACK")
        reply, found = self.run(stored, now, "COMMIT")
        assert found == expected
        with pytest.raises(sqlite3.IntegrityError, match=r"lane\.n"):
            self.run(stored, now, "ROLLBACK")
        batch.resolve(reply, now, orjson.loads, self.clock)
        if isinstance(call, Claim) and call.future.done():
            self.leases += call.future.result()

    def run(self, program, now, end):
        """Return the reply, and all that can be seen afterwards."""
        self.db.execute("BEGIN")
        try:
            slots = [list(map(list, self.db.execute(text, values))) for text, *values in program.statements(now)]
            # Each request that reads `fresh` sets it first.
            self.db.execute("UPDATE rqfast_5_state SET fresh=0")
            tables = [STATEMENTS.names[one.name] for one in REQUIRED if one.kind == "table"]
            rows = {table: self.db.execute(f'SELECT * FROM "{table}"').fetchall() for table in tables}
        finally:
            self.db.execute(end)
        [reply] = program.replies(program.general_slots(slots, []))
        return reply, rows | {name: getattr(reply, name) for name in ("base", "time", "hint", "lost_acks", "claimed")}


def run_twins(folder, seed, changes=()):
    path, clock = folder / f"{seed}.db", Clock()
    with (
        rqfast.connect(path, clock=clock, synchronous="OFF", hub=False) as queue,
        closing(sqlite3.connect(path, isolation_level=None)) as db,
    ):
        for change in changes:
            db.execute(change)
        twins = Twins(queue, db, clock, seed)
        for _ in range(300):
            twins.step()


@pytest.mark.parametrize("seed", range(size(4, 30)))
def test_both_forms_leave_the_same_rows(tmp_path, seed):
    run_twins(tmp_path, seed)


# Mistakes: the object, old text, new text.
MUTANTS = {
    "a publish is applied twice": ("publishing_do", "=NEW.number-1", "<=NEW.number"),
    "a lost reply has the wrong seq": ("publishing_do", "rqfast_5_messages)-1", "rqfast_5_messages)"),
    "a publish leaves the time": ("publishing_do", "SET t=NEW.t", "SET t=t"),
    "a publish leaves its group blocked": ("publishing_do", "iif(paused OR ", "iif(1 OR "),
    "a publish leaves the head": ("publishing_do", "head=excluded.head,", ""),
    "an ack is applied twice": ("acking_do", "=NEW.number-1", "<=NEW.number"),
    "an ack does not test the token": ("acking_do", "token=NEW.token", "1"),
    "a lost ack is not reported": ("acking_do", "'[0]'", "'[]'"),
    "an empty group stays": ("acking_do", "ready_at=8e15", "0"),
    "a claim with an ack takes no turn": ("acking_do", "+NEW.turns", ""),
    "an expired message is leased": ("leasing_do", "expires<=t", "0"),
    "the hint misses timers": ("lane_outcome", "next_timer<=t", "0"),
    "the hint misses lines": ("lane_outcome", "again IS NOT NULL", "again<0"),
    "the time of a publish is rounded": ("stored_head", "(1<<62)", "(1<<62)*0"),
    "an earlier head of the group is returned": ("stored_head", "WHERE seq=head", "WHERE group_id=g.group_id"),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_the_comparison_finds_a_mutant(tmp_path, name):
    where, old, new = MUTANTS[name]
    text = STATEMENTS.schema[where]
    assert old in text, "the SQL has changed: this mutant is none"
    changes = [f"DROP {text.split()[1]} {STATEMENTS.names[where]}", text.replace(old, new)]
    with pytest.raises((AssertionError, pytest.fail.Exception)):  # noqa: PT012
        for seed in range(20):
            run_twins(tmp_path, seed, changes)
