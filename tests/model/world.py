"""Run every request both on a queue of the project and on the oracle.

The SQL statements are the project's, and their order and parameters come from the core. A `Batcher` forms batches.
Each `Batch` becomes a program that runs on a store, and the core resolves its rows as in a transport.
"""

from __future__ import annotations

import math
import sqlite3
from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import timedelta
from typing import Any

import orjson

from rqfast._core import (
    ACK,
    EXTEND,
    PARK,
    UNUSUAL,
    AdminOperation,
    Batch,
    Claim,
    ClaimOptions,
    Lease,
    LoneProgram,
    Operation,
    Program,
    Publish,
    Request,
    ResultList,
    Settlement,
    SingleProgram,
    StatementTexts,
    Transaction,
    make_publish,
    merge,
    share_deadline,
    shortest_program,
)
from rqfast.arguments.schedules import CATCH_UP, Rule, run_now
from rqfast.dispatch.claims.timers import DueTimers
from rqfast.sql import Statements, registry

from .clients import Answer, Client, Lane, NotApplied, Row
from .judge import OPERATIONS, Judge, has_outcome, place_in_runs
from .operations import AdminCall
from .oracle import PARKED
from .plain import PlainSide
from .plans import ANSWERED, CRASHED, GIVEN_UP, KEYS, REPLY_LOST, TIMING, Bound, Done, Op, Plan, Pub, Save, Take
from .stores import ServerStore, Slots, Store
from .tables import only_of

# How many settled leases are remembered.
SPENT = 4
# Seconds after which the results of a lost reply are read again.
LATER = 12.0
RUN_COLUMNS = 13


def _in_order(rows: list[Row]) -> list[Row]:
    """Sort claimed rows. Those of runs lose the column that sorts them, which is a due time if they were read again."""
    if rows and len(rows[0]) == RUN_COLUMNS:
        return [row[:-1] for row in sorted(rows, key=place_in_runs)]
    return sorted(rows)


def _results(one):
    """Return all that a reply says, except for the time and the hint."""
    # A claim may round the expiry of a message.
    claimed = [[[*row[:-1], row[-1] and round(row[-1], 7)] for row in _in_order(rows)] for rows in one.claimed]
    answer = one.answer and one.answer[:-1]
    return one.base, one.lost_acks, one.lost_others, one.known_seqs, claimed, answer


class Flight:
    """A batch in flight."""

    def __init__(self, client: Client, lane: Lane, batch: Batch, now: float) -> None:
        self.client = client
        self.lane = lane
        self.batch = batch
        self.now = now
        self.program: Program | SingleProgram | None = None
        # True to use the stored procedures for rqlite, if the batch has them.
        self.is_stored = False

    def make_single(self, texts: StatementTexts) -> None:
        """Use the short statements for a process that writes the file itself, if the batch has them."""
        if self.batch.single(texts, "", 0, "") is not None:
            self.lane = self.client.single

    def number(self) -> None:
        """Take the lane's next number."""
        self.lane.number += 1
        self.program = None
        self.client.check_operates(self.batch)
        self.client.check_order(self.batch.calls())

    def unnumber(self) -> None:
        """Return the number after the whole request was refused."""
        self.lane.number -= 1

    def statements(self, texts: StatementTexts, later: float = 0.0) -> list[Row]:
        """Return the statements, with the client's clock moved on by `later` seconds."""
        one = self.client
        if self.program is None and self.lane is one.single:
            self.program = self.batch.single(texts, self.lane.name, self.lane.number, one.name)
        if self.program is None:
            request = self.batch.request(texts, self.lane.name, self.lane.number, one.window, one.name)
            self.program = shortest_program(texts, request, self.now) if self.is_stored else merge(texts, [request])
        return self.program.statements(self.now + later)

    def over(self) -> None:
        """Remove the batch and its finished operations from the client."""
        one, batch = self.client, self.batch
        one.batcher.finish(batch)
        if batch.outcome is None or batch.outcome.next_step is None:
            over = set(map(id, batch.calls()))
            one.begun -= over
            one.pending = [call for call in one.pending if id(call) not in over]


class World(Judge):
    """One queue in a database, its oracle, three clients, and the leases of the workers."""

    def __init__(
        self,
        store: Store,
        statements: Statements,
        queue: str | None = None,
        tell: Callable[[str], None] = lambda text: None,
        *,
        returning: bool = False,
    ) -> None:
        super().__init__(store, statements, tell)
        texts = statements.queue
        if returning or isinstance(store, ServerStore):
            # rqlite returns the rows of a claim only for RETURNING. Both statements have the same parameters and rows.
            texts = texts | {"claim_select": texts["claim_heads"]}
        self.texts = StatementTexts(texts, False, statements.operate, statements.operations)
        self.now = 1000.0
        self.spent: list[Lease[Any]] = []
        self.clients = {"A": Client("A", 1, 6, 40.0), "B": Client("B", 2, 100, 15.0), "C": Client("C", 1, 100, 15.0)}
        self._events = 0
        self._crashes = 0
        self._is_expiring = False
        # False for clients that have not yet heard that a timer is due.
        self.runs_timers = True
        self.plain = PlainSide(self)
        self.store.transaction(registry.creating(statements, queue))
        self.store.transaction([[f"CREATE TABLE {self.own}(n INT)"]])
        lanes = [lane.name for client in self.clients.values() for lane in client.lanes]
        self.store.transaction([[statements.queue["lane_open"], orjson.dumps(lanes).decode(), 0.0]])

    # -- what clients do ---------------------------------------------------------------------------

    def request(
        self,
        client: str,
        plans: Sequence[Plan],
        *,
        behind: float = 0.0,
        fate: str = ANSWERED,
        tidy: int | None = None,
        single: bool = False,
        stored: bool = False,
    ) -> None:
        """Add operations to one client, whose clock is `behind`, and send the resulting batches.

        With `single`, batches of one plain call have the short statements for a file. They are never sent again.
        """
        if not all(isinstance(plan, Pub) for plan in plans):  # A publish can meet a message that has just expired.
            self._run_due_expiries()
        one = self.clients[client]
        operating = self._make(one, plans)
        for _ in range(100):
            if not one.batcher.waiting():
                break
            if flight := self._take(one, self.now - behind, tidy):
                if single and fate in (ANSWERED, CRASHED):
                    flight.make_single(self.texts)
                flight.is_stored = stored
                self._send(flight, fate)
            tidy = None
        assert not one.batcher.waiting(), "calls wait for ever"
        assert all(call.future.done() for call in operating)

    def race(self, plans: dict[str, Sequence[Plan]], behind: float = 0.0) -> None:
        """Add operations to several clients, and send their batches at the same time."""
        self._run_due_expiries()
        operating = [call for name, some in plans.items() for call in self._make(self.clients[name], some)]
        for _ in range(100):
            flights = [one for name in plans if (one := self._take(self.clients[name], self.now - behind, None))]
            if not flights:
                break
            for one in flights:
                one.number()
            applied = self.store.race([(one.lane.name, one.statements(self.texts)) for one in flights])
            for place, slots in applied:
                if slots is None:
                    flights[place].unnumber()
            last = max((number for number, (_, slots) in enumerate(applied) if slots is not None), default=0)
            for number, (place, slots) in enumerate(applied):
                self.is_behind = number != last and len(applied) > 1
                if slots is None:
                    self._refused_whole(flights[place])
                else:
                    self._answered(flights[place], slots)
            self.is_behind = False
        assert not any(self.clients[name].batcher.waiting() for name in plans), "calls wait for ever"
        assert all(call.future.done() for call in operating)

    def _run_due_expiries(self) -> None:
        """Remove expired messages before a request, as clients do. A claim does not take them."""
        while self.runs_timers and not self._is_expiring and self.oracle.expired(max(self.oracle.time, self.now)):
            self._is_expiring = True
            self.request("A", [Op("run_timers")])
            self._is_expiring = False

    def _make(self, client: Client, plans: Sequence[Plan]) -> list[Operation]:
        """Add the operations to the client. Return the admin operations."""
        calls = [call for plan in plans for call in self._calls(plan)]
        for call in calls:
            client.add(call)
        return [call for call in calls if isinstance(call, AdminOperation)]

    def _take(self, client: Client, now: float, tidy: int | None) -> Flight | None:
        """Take the next batch, on the lanes in turn."""
        client.lanes.reverse()
        batch = client.batcher.next_batch()
        if batch is None:
            return None
        batch.cleanup_priority = tidy
        return Flight(client, client.lanes[0], batch, now)

    def _send(self, flight: Flight, fate: str) -> None:
        flight.number()
        program = flight.statements(self.texts)
        if fate == GIVEN_UP:
            self._give_up(flight, program)
            return
        if fate == CRASHED:
            self._crash(flight.lane, program)
        may_be_refused = bool(flight.client.needed(flight.batch) or flight.batch.new_ids())
        before = self.everything() if may_be_refused else []
        try:
            slots = self._apply(flight)
        except sqlite3.IntegrityError as error:
            if not may_be_refused or "NOT NULL" not in str(error):
                raise
            assert self.everything() == before, "a bundle that was refused changed something"
            flight.unnumber()
            self._refused_whole(flight)
            return
        if isinstance(flight.program, Program):
            self.counts.update(name for name in flight.program.names if name.startswith(("stored_", "lone_")))
            slots = flight.program.general_slots(slots, list(self.store.results))
        self._answered(flight, slots, fate)

    def _apply(self, flight: Flight) -> Slots:
        """Run a request. If the statement of a lone call refuses it, run the full form with the same number."""
        statements = flight.statements(self.texts)
        if not isinstance(flight.program, LoneProgram):
            return self.store.transaction(statements, flight.lane.name)
        before = self.everything()
        try:
            return self.store.transaction(statements, flight.lane.name)
        except sqlite3.IntegrityError as error:
            if str(error) != UNUSUAL:
                raise
        assert self.everything() == before, "a lone call that was refused changed something"
        self.counts["unusual"] += 1
        flight.program = flight.program.full_form()
        return self._apply(flight)

    def _refused_whole(self, flight: Flight) -> None:
        """Check a transaction that was refused as a whole."""
        assert isinstance(flight.program, Program)
        if self._compare_refused(flight.lane, flight.batch, flight.program, flight.client, flight.now):
            flight.over()

    def _answered(self, flight: Flight, slots: Slots, fate: str = ANSWERED) -> None:
        lane, batch, now, program = flight.lane, flight.batch, flight.now, flight.program
        assert program is not None
        lane.at = max(now, self.oracle.time)
        resolved_at = now
        if fate == REPLY_LOST:
            assert isinstance(program, Program)
            slots, program = self._send_again(flight, slots), program.full_form()
            resolved_at = max(now, self.oracle.time) + LATER
        lane.remember(flight.statements(self.texts))
        self._compare(flight.client, lane, batch, program, slots, now, resolved_at)
        flight.over()

    def _crash(self, lane: Lane, program: list[Row]) -> None:
        """Kill the process between two statements. This must leave no changes and must not block others."""
        self._crashes += 1
        before = self.everything()
        self.store.crash(program, self._crashes % (len(program) + 1), lane.name)
        assert self.everything() == before, "something is left of a request that was cut off"
        self.counts["crash"] += 1

    def _send_again(self, flight: Flight, first: Slots) -> list[Any]:
        """Lose the reply. The repeated request must change nothing, and its results are read again."""
        self.counts["reply lost"] += 1
        lane, program = flight.lane, flight.program
        assert isinstance(program, Program)
        self._refused(lane, flight.statements(self.texts, LATER))
        if lane.last is not None:
            self._refused(lane, lane.last)
        full = program.full_form()
        slots: list[list[Row]] = [[] for _ in full.names]
        for slot, read in full.reread_statements():
            slots[slot] = self.store.read(*read)
        again = full.replies(slots)
        assert again is not None, "read again, the request was not applied"
        [told] = program.replies(first)
        # Only a reply with a row has the exact time.
        assert told.time == again[0].time or (not has_outcome(program) and told.time < again[0].time)
        assert _results(again[0]) == _results(told), "read again, the results are others"
        return slots

    def _give_up(self, flight: Flight, program: list[Row]) -> None:
        """Spend the number with an empty request. The real one must be refused if it arrives later."""
        self.counts["given up"] += 1
        lane, batch, now = flight.lane, flight.batch, flight.now
        lane.at = max(now, self.oracle.time)
        empty = merge(self.texts, [Request(lane.name, lane.number)])
        self.store.transaction(empty.statements(now), lane.name)
        self.oracle.begin(now)
        self._refused(lane, program)
        lane.remember(program)
        batch.reject(NotApplied())
        self.tell(f"#   t={self.oracle.time:g} {lane.name}.{lane.number}: given up")
        flight.over()

    def _refused(self, lane: Lane, program: list[Row]) -> None:
        before = self.everything()
        try:
            self.store.transaction(program, lane.name)
            told = "nothing: it was applied a second time"
        except sqlite3.IntegrityError as error:
            told = str(error)
        refusal = f"NOT NULL constraint failed: {self.names['lane']}.n"
        assert told == refusal, f"a copy of a request on lane {lane.name} raised {told}"
        assert self.everything() == before, "a refused request changed something"

    def new_event(self) -> int:
        """Return a unique number."""
        self._events += 1
        return self._events

    # -- plans become operations -------------------------------------------------------------------

    def _calls(self, plan: Plan) -> list[Operation]:
        """Return the operations of a plan, or [] if it names a lease that does not exist."""
        if isinstance(plan, Bound):
            return self._bundle(plan)
        if isinstance(plan, Save):
            return self._save_step(plan)
        if not isinstance(plan, Done) or plan.count == 1:
            return [call for call in (self._call(plan),) if call is not None]
        # An extended lease stays in hand, so continue with the next one.
        step = int(plan.how == "extend" and plan.lease >= 0)
        found = [self._call(replace(plan, count=1, lease=plan.lease + n * step)) for n in range(plan.count)]
        # A call must not settle a message twice. Which of the two is lost would depend on the batch.
        calls = list({call.lease.seq: call for call in found if isinstance(call, Settlement)}.values())
        self._join(calls)
        return list[Operation](calls)

    def _join(self, calls: Sequence[Operation]) -> None:
        """Give the operations one caller."""
        many = ResultList(Answer(), len(calls))
        for place, call in enumerate(calls):
            call.future = None
            call.report_to(many, place)
            if isinstance(call, Settlement):
                self._parts[id(call)] = many, place, call

    def _bundle(self, plan: Bound) -> list[Operation]:
        """Return a transaction of acks, messages and a user statement."""
        leases = [self._pick(plan.lease, keep=False) for _ in range(plan.count)]
        how, argument = OPERATIONS[plan.how], "why" if plan.how == "dead" else 0.0
        acks = list({lease.seq: Settlement(lease, how, argument) for lease in leases if lease is not None}.values())
        news = [call for pub in plan.publish if isinstance(call := self._call(pub), Publish)]
        if (plan.count and not acks) or not (news or plan.writes):
            return []
        event = self.new_event()
        self._join(acks)
        for new in news if acks else ():
            self._bound[id(new)] = acks[0], new
        if plan.writes:
            lead = [*acks, *news][0]
            self._writes[id(lead)] = lead, event
        self.counts["bundle"] += 1
        return [
            Transaction(list(acks), list(news), [("own", [f"INSERT INTO {self.own} VALUES(?)", event])] * plan.writes)
        ]

    def _save_step(self, plan: Save) -> list[Operation]:
        """Return a transaction of a settlement and a step."""
        lease = self._pick(plan.lease, keep=not plan.sleeps)
        if lease is None:
            return []
        call = Settlement(lease, PARK if plan.sleeps else EXTEND, 5.0, None, plan.sleeps)
        self._join([call])
        result = None if plan.sleeps else str(self.new_event())
        self._saves[id(call)] = call, result
        saves: list[Row] = [["step_save", lease.seq, "step", result]]
        if plan.sleeps:
            saves = [["sleep_save", "sleep", lease.seq]]
        texts = self.statements.operate
        named = [(name, [texts[name], *row]) for name, *row in (["steps_drop"], *saves)]
        return [Transaction([call], [], named)]

    def _call(self, plan: Plan) -> Operation | None:
        """Return None if the plan names a lease that does not exist."""
        call: Operation
        if isinstance(plan, Pub):
            event = self.new_event()
            call = make_publish(
                plan.group,
                event,
                priority=plan.priority,
                delay=plan.delay,
                rank=plan.rank,
                headers=plan.headers,
                dedup_id=f"own-{event}" if plan.if_waiting else plan.dedup,
                key=plan.key,
                if_waiting=plan.if_waiting,
                expires=plan.expires or 0.0,
            )
        elif isinstance(plan, Done):
            lease = self._pick(plan.lease, keep=plan.how == "extend")
            if lease is None:
                return None
            # Some dead letters have an error.
            error = f"Error: {lease.seq}" if plan.how == "dead" and lease.seq % 2 else None
            call = Settlement(lease, OPERATIONS[plan.how], plan.argument, error, plan.uncounted)
        elif isinstance(plan, Op):
            call = self._operate(plan)
        else:
            call = self._claim(plan)
        call.future = Answer()
        return call

    def _time(self, plan: Op) -> AdminOperation:
        """Return an operation on schedules. Those that are due are read now, so others can be faster."""
        kind, rows = plan.kind, list[Any]([plan.group])
        if kind == "schedule":
            catch_up = CATCH_UP[plan.pick % len(CATCH_UP)]
            rule = Rule.of(timedelta(seconds=1 + 3 * plan.pick), catch_up=catch_up)
            rows = [[plan.group, rule.next_after(int(self.now)), plan.group, str(plan.pick), rule.encode()]]
        elif kind == "run_schedule":
            kind, rows = "run_timers", [[plan.group, None, None, [run_now(plan.group, self.now)]]]
        elif kind == "run_timers":
            query = DueTimers(self.statements).query(self.now)
            due = query.answer([self.store.read(*statement) for statement in query.statements])
            rows = [] if due is None else list(due.group or ())
        call = AdminOperation(kind, int, rows)
        call.step = plan.step
        self._operations[id(call)] = AdminCall(kind, rows, None, None, plan.step)
        return call

    def _operate(self, plan: Op) -> AdminOperation:
        if plan.kind in TIMING:
            return self._time(plan)
        group = plan.group if plan.kind in ("pause", "resume", "release", "purge", "redrive_group") else None
        if plan.kind == "cancel":
            group = KEYS[plan.pick]
        seqs: list[int] | None = None
        if plan.kind in ("delete", "dead_letter"):
            seqs = sorted(self.oracle.messages)[plan.pick :][:1] or [1]
        elif plan.kind in ("redrive_seqs", "drop"):
            # The last seq does not exist yet.
            seqs = [*sorted(self.oracle.dead)[plan.pick :: 2], self.oracle.last_seq + 1]
            group = plan.group if plan.limit else None
        call = AdminOperation(plan.kind, int, group, seqs, plan.limit)
        call.step = plan.step
        self._operations[id(call)] = AdminCall(plan.kind, group, seqs, plan.limit, plan.step)
        return call

    def _claim(self, plan: Take) -> Claim:
        wants_list = plan.limit > 1 or plan.run
        only = only_of(plan.only)
        options = ClaimOptions(plan.min_priority, only, plan.run)
        claim = Claim(plan.worker, plan.visibility, options, plan.limit, wants_list, plan.runs, plan.depth)
        lease = None if plan.ack is None else self._pick(plan.ack, keep=False)
        if lease is not None:
            settle = Settlement(lease, ACK)
            share_deadline(settle, math.inf)
            settle.attach_claim(claim)
        return claim

    def _pick(self, which: int, *, keep: bool) -> Lease[Any] | None:
        """Return a lease in hand (0 is the newest) or a settled one (-1 is the latest)."""
        if which < 0:
            return self.spent[which] if -which <= len(self.spent) else None
        if which >= len(self.hand):
            return None
        lease = self.hand[-1 - which]
        if not keep:
            self.hand.remove(lease)
            self.spent = [*self.spent, lease][-SPENT:]
        return lease

    # -- other programs ----------------------------------------------------------------------------

    def wait(self, seconds: float) -> None:
        """Advance the clock."""
        self.now += seconds

    def doubt_run(self, group: str) -> None:
        """Forget that the group's run is whole, so that each of its acks is tested."""
        update = f'UPDATE "{self.names["groups"]}" SET is_whole=0 WHERE group_id=? AND newest AND is_whole RETURNING 1'
        self.counts["run doubted"] += len(self.store.transaction([[update, group]])[0])

    def expire_by_hand(self, group: str) -> None:
        """Let the messages of a group expire soon. One that is parked without a failure never has an expiry."""
        at = self.now + 2.5
        messages = [one for one in self.oracle.of(group) if one.holder != PARKED or one.was_retried]
        note = "(seq,group_id,expires) VALUES(?1,?2,?3) ON CONFLICT(seq) DO UPDATE SET expires=?3"
        self.store.transaction([
            *([f'INSERT INTO "{self.names["notes"]}"{note}', message.seq, group, at] for message in messages),
            [f'UPDATE "{self.names["state"]}" SET next_timer=min(ifnull(next_timer,?1),?1)', at],
        ])  # fmt: skip
        for message in messages:
            message.expires = at
        self.oracle.next_timer = min(at, self.oracle.next_timer or at)

    def pause_by_hand(self, group: str) -> None:
        """Pause a group like a tool that does not know `ready_at`."""
        if group in self.oracle.groups:
            self.store.transaction([[f'UPDATE "{self.names["groups"]}" SET paused=1 WHERE group_id=?', group]])
            self.oracle.pause(group)
