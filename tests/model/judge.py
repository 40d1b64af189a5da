"""Compares the results of the queue with the oracle."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Any

import orjson
import pytest

from rqfast import LeaseLost, OutOfOrder
from rqfast._core import (
    ACK,
    DEAD,
    DEFER,
    EXTEND,
    FIELDS,
    NACK,
    PARK,
    UNCLAIM,
    AdminOperation,
    Batch,
    Claim,
    Lease,
    Program,
    Publish,
    Reply,
    ReplySummary,
    ResultList,
    Settlement,
    SingleProgram,
    one_per_run,
)
from rqfast.errors import DuplicateMessage, TransactionRefused
from rqfast.sql import Statements

from .clients import Answer, Client, Lane, Request, Row, block_of
from .operations import AdminCall
from .oracle import ACCEPTED, EARLY, LOST, Message, New, OracleSettlement
from .stores import Store
from .tables import Tables

OPERATIONS = {
    "ack": ACK,
    "nack": NACK,
    "park": PARK,
    "defer": DEFER,
    "extend": EXTEND,
    "dead": DEAD,
    "give back": UNCLAIM,
}
HOW = {operation: how for how, operation in OPERATIONS.items()}
READS = ("claim_heads", "claim_select", "run_claim", "stored_claim", "lone_claim", "lone_ack_claim")
# Added to a hint when a timer is due.
TIMER_DUE = 1024
# How many leases in hand are remembered.
IN_HAND = 10


def has_outcome(program: Program | SingleProgram) -> bool:
    """Return whether the reply has the queue's time and a hint."""
    return program.names[-1] not in ("stored_publish", "publish_groups", "lone_ack", "lone_nack")


class Judge(Tables):
    """Applies each request to the oracle, and compares all results."""

    def __init__(self, store: Store, statements: Statements, tell: Callable[[str], None]) -> None:
        super().__init__(store, statements, tell)
        self.hand: list[Lease[Any]] = []
        self._operations: dict[int, AdminCall] = {}
        # Settlements that are part of one call, with their place in its results. Kept alive so that ids stay unique.
        self._parts: dict[int, tuple[ResultList, int, Settlement]] = {}
        # Messages published with an ack, and the numbers that user statements write.
        self._bound: dict[int, tuple[Settlement, Publish]] = {}
        self._writes: dict[int, tuple[Settlement | Publish, int]] = {}
        # The settlements that save a step, and its result.
        self._saves: dict[int, tuple[Settlement, str | None]] = {}
        # True while later requests are already applied, so the tables do not show the state after this one.
        self.is_behind = False

    def _answer(self, call: Settlement) -> Answer:
        """Return the result of a settlement, also if it is part of a larger call."""
        if id(call) not in self._parts:
            return call.future
        many, place, _ = self._parts[id(call)]
        answer, result = Answer(), many.results[place]
        if isinstance(result, BaseException):
            answer.set_exception(result)
        elif call.is_abandoned:
            answer.set_result(result)
        return answer

    def _compare(
        self,
        client: Client,
        lane: Lane,
        batch: Batch,
        program: Program | SingleProgram,
        slots: list[list[Row]],
        now: float,
        resolved_at: float,
    ) -> None:
        """Apply the request to the oracle, and compare all results."""
        replies = program.replies(slots)
        assert replies is not None
        if batch.admin is not None:
            self._compare_operate(lane, batch, batch.admin, replies[0], slots[-1][0][-1], now)
            return
        request = Request(batch, client.pending)
        defers = any(call.op == DEFER for call in request.others)
        self.oracle.begin(now, claims=bool(request.claims), defers=defers)
        verdicts = self.oracle.settle([_settlement(call) for call in request.acks])
        self._count_run_acks(request.acks, verdicts)
        verdicts += self.oracle.settle([_settlement(call) for call in request.others])
        needed, settlements = client.needed(batch), [*request.acks, *request.others]
        for call, verdict in zip(settlements, verdicts, strict=True):
            assert verdict == ACCEPTED or id(call) not in needed, f"a bundle was applied, but {call.lease} is {verdict}"
        last_seq = self.oracle.last_seq
        refused = {id(ack) for ack, verdict in zip(request.acks, verdicts, strict=False) if verdict != ACCEPTED}
        seqs = self.oracle.publish([self._new(call, refused) for call in request.news], client.window)
        new = [seq for call, seq in zip(request.news, seqs, strict=True) if call.dedup_id in batch.new_ids()]
        assert all(seq > last_seq for seq in new), "what comes with a message was done though its id stands"
        self.counts["duplicate"] += sum(seq is not None and seq <= last_seq for seq in seqs)
        self.counts["publish of a lost ack"] += seqs.count(None)
        self.counts["waiting"] += sum(
            bool(call.if_waiting) and seq in set(seqs[:place]) | set(range(last_seq + 1))
            for place, (call, seq) in enumerate(zip(request.news, seqs, strict=True))
        )
        leads = [id(lead) for lead in client.leads(batch)]
        self.written += [self._writes[lead][1] for lead in leads if lead in self._writes]
        names = [name for name in program.names if name.startswith(READS)]
        named = zip(names, replies[0].claimed, strict=True)
        reads = [sorted(rows, key=place_in_runs if name == "run_claim" else None) for name, rows in named]
        for place, (block, rows) in enumerate(zip(request.blocks, reads, strict=True)):
            self._compare_block(block, rows, _token(client, lane, place, block))
        for call, result in [self._saves[lead] for lead in leads if lead in self._saves]:
            self.oracle.save_step(call.lease.seq, result)
            self.counts["sleep" if result is None else "step saved"] += 1
        if isinstance(program, SingleProgram):
            self.counts["single"] += 1
        # The client makes up the hints of these two. test_lone.py checks them.
        is_guess = program.names in (["lone_ack"], ["lone_nack"])
        if not is_guess:
            self._check_hint(request, batch, program, slots[-1][0][-1])
        outcome = batch.resolve(replies[0], resolved_at, orjson.loads, lambda: resolved_at)
        assert outcome.t == (now if is_guess or replies[0].hint is None else self.oracle.time)
        self.counts["no outcome"] += replies[0].hint is None
        self._check_settled(request, verdicts, outcome)
        told = [call.future.value if seq is not None else None for call, seq in zip(request.news, seqs, strict=True)]
        assert told == seqs, f"seqs told: {told}, right are {seqs}"
        self._hand_over(client, request, reads, outcome)
        self._count(request, verdicts, seqs)
        answers = [self._answer(call.next_claim or call) for call in (*request.acks, *request.others)]
        self.tell(f"#   t={self.oracle.time:g} {lane.name}.{lane.number}: {_story(request, answers, reads)}")

    def _new(self, call: Publish, refused: set[int]) -> New:
        skipped = id(call) in self._bound and id(self._bound[id(call)][0]) in refused
        return New(
            call.group, call.text, call.priority, call.rank, call.delay, call.headers, call.dedup_id, skipped,
            call.key, call.if_waiting, call.expires or None,
        )  # fmt: skip

    def _compare_refused(self, lane: Lane, batch: Batch, program: Program, client: Client, now: float) -> bool:
        """Check a refused request. A guarded transaction has a lost or early settlement, or its dedup id is known.

        Return False if its parts are sent again, separately.
        """
        self.counts["bundle refused"] += 1
        request = Request(batch, client.pending)
        settlements = [*request.acks, *request.others]
        verdicts = self.oracle.verdicts([_settlement(call) for call in settlements])
        needed = client.needed(batch)
        is_lost = any(
            verdict != ACCEPTED for call, verdict in zip(settlements, verdicts, strict=True) if id(call) in needed
        )
        if not is_lost and batch.new_ids():
            return self._compare_known(batch, client, request, now)
        places = {place for place, verdict in enumerate(verdicts[: len(request.acks)]) if verdict == LOST}
        found = self.store.read(self.statements.queue["ack_lost"], program.requests[0].acks)[0][0]
        assert set(orjson.loads(found)) == places, f"{found} are said to be lost, it is {places}"
        assert is_lost or self.is_behind, "a bundle was refused, and nothing in it is lost"
        if client.separate(batch, TransactionRefused(places)):
            self.counts["separated"] += 1
            return False
        batch.reject(TransactionRefused(places))
        for call, verdict in zip(settlements, verdicts, strict=True):
            told = _told(self._answer(call).error)
            in_run = "+" in call.lease.token and not places
            assert told == verdict or (told == EARLY and in_run) or (told, verdict) == (ACCEPTED, EARLY), (
                told,
                verdict,
            )
            if verdict == ACCEPTED:
                self.hand.append(call.lease)
        self.tell(f"#   {lane.name}: a bundle of {len(verdicts)} refused: {verdicts}")
        return True

    def _compare_known(self, batch: Batch, client: Client, request: Request, now: float) -> bool:
        """Check messages with a statement that were published before. The callers get the first seqs."""
        ids = batch.new_ids()
        known = {one: self.oracle.dedup[one] for one in ids if one in self.oracle.dedup}
        in_force = [one for one, entry in known.items() if entry.until > max(now, self.oracle.time)]
        assert in_force or (known and self.is_behind), f"none of the dedup ids {ids} stands"
        found = dict(self.store.read(self.statements.queue["dedup_known"], orjson.dumps(ids).decode()))
        right = {one: entry.seq for one, entry in known.items()}
        assert found == right, f"{found} are said to be the first seqs, they are {right}"
        if client.separate(batch, DuplicateMessage(found)):
            self.counts["separated"] += 1
            return False
        batch.reject(DuplicateMessage(found))
        assert [call.future.value for call in request.news] == list(right.values())
        self.counts["published before"] += 1
        return True

    def _compare_operate(
        self, lane: Lane, batch: Batch, call: AdminOperation, reply: Reply, hint: int, now: float
    ) -> None:
        """Apply one step of an admin operation to the oracle, and compare the number of messages."""
        operation = self._operations[id(call)]
        self.oracle.begin(now)
        goes_on = operation.take_step(self.oracle)
        outcome = batch.resolve(reply, now, orjson.loads, lambda: now)
        assert outcome.t == self.oracle.time
        assert call.done == operation.done, f"{call.operation} says {call.done}, it is {operation.done}"
        assert (outcome.next_step is call) == goes_on, f"{call.operation}: next step expected: {goes_on}"
        assert call.future.done() != goes_on
        if not self.is_behind:
            self._check_operated(self._without_timer(hint))
        self.counts[call.operation] += 1
        self.counts["step"] += goes_on
        if not goes_on:
            assert call.future.value == operation.done
            del self._operations[id(call)]
        self.tell(f"#   t={self.oracle.time:g} {lane.name}.{lane.number}: {call.operation} {call.group}: {call.done}")

    def _without_timer(self, hint: int) -> int:
        """Check that a hint says whether a timer is due. Return the hint without that."""
        timer, is_due = self.oracle.next_timer, hint >= TIMER_DUE - 1
        assert is_due == (timer is not None and timer <= self.oracle.time), f"the hint is {hint}, the timer at {timer}"
        return hint - TIMER_DUE * is_due

    def _check_operated(self, hint: int) -> None:
        """Check the hint. Groups that have become due are only marked by the next claim."""
        self.check_tables()
        marked = self.hints()
        seen = [self.oracle.groups[group].priority for group in self.oracle.claimable() if marked.get(group) == 0]
        assert max(seen, default=-1) <= hint and (hint == -1 or not self.oracle.paused)

    def _compare_block(self, block: list[Claim], rows: list[Row], token: str) -> None:
        """Check that a claim returns min(k, claimable) groups, each with its head, smallest turn first."""
        visibility, min_priority, is_run, only = block_of(block[0])
        if is_run:
            self._compare_runs(block[0], rows, token)
            return
        wanted = sum(claim.limit for claim in block)
        may = self._claimable(min_priority, only)
        self.counts["claim of some"] += only is not None and bool(may)
        got = [row[1] for row in rows]
        self._check_choice(got, may, wanted)
        self.oracle.hand_out(token, visibility, got)
        taken = (message for message in self.oracle.messages.values() if message.holder == token)
        assert rows == self._claimed(sorted(taken, key=lambda message: message.seq))

    def _check_choice(self, got: list[str], may: list[str], wanted: int) -> None:
        """Check that a claim took as many groups as it could, and those with the smallest turns."""
        assert len(set(got)) == len(got), f"one group twice: {got}"
        assert set(got) <= set(may), f"handed out {got}, claimable are {may}"
        assert len(got) == min(wanted, len(may)), f"handed out {got} of {may}, {wanted} were wanted"
        turns = {group: self.oracle.groups[group].turn for group in may}
        left = [turns[group] for group in may if group not in got]
        assert not got or not left or max(turns[group] for group in got) <= min(left), f"{got} out of turn: {turns}"

    def _compare_runs(self, claim: Claim, rows: list[Row], token: str) -> None:
        """Check that each run is the beginning of its group, in order, and has its share of the limit."""
        got = list(dict.fromkeys(row[1] for row in rows))
        self._check_choice(got, self._claimable(claim.options.min_priority, claim.options.groups), claim.runs or 1)
        taken: list[Message] = []
        for group in got:
            head = f"{self.oracle.of(group)[0].seq}+" if claim.runs else ""
            share = min(claim.depth, claim.limit // len(got))
            own = f"{token}+{head}{self.oracle.turn}"
            run = self.oracle.hand_out_run(own, claim.visibility, group, share, bool(claim.runs))
            taken += run
            self.counts["run"] += 1
            self.counts["long run"] += len(run) > 1
        # The last column only sorts the rows.
        assert [row[:-1] for row in rows] == self._claimed(taken)
        self.counts["many long runs"] += len(taken) > len(got) > 1

    def _claimable(self, min_priority: int, only: tuple[str, str] | None) -> list[str]:
        """Return the groups that a claim may take. The filter is a list or a range of names."""
        may = self.oracle.claimable(min_priority)
        if only is None:
            return may
        among = orjson.loads(only[1])
        if only[0] == "list":
            return [group for group in may if group in among]
        return [group for group in may if group.startswith(among[0])]

    def _claimed(self, messages: list[Message]) -> list[Row]:
        """Return the rows that a claim returns for these messages."""
        rows: list[Row] = []
        for message in messages:
            group = self.oracle.groups[message.group]
            row: Row = [message.seq, message.group, message.event, message.rank, message.headers, message.published_at]
            rows.append([*row, message.key, message.attempts, message.held_until, group.priority, group.turn])
            # A claim may round this time to 15 digits.
            rows[-1].append(message.expires and pytest.approx(message.expires, rel=1e-14))
        return rows

    def _check_hint(self, request: Request, batch: Batch, program: Program | SingleProgram, hint: int | None) -> None:
        """Check that the hint is not below the highest claimable priority, or not below 0 if that was not requested.

        Groups that have become due since the last claim do not count, unless this request claims.
        """
        if hint is None:
            assert not (request.acks or request.others or request.claims)
            return
        if self.is_behind:
            return
        hint = self._without_timer(hint)
        marked = self.hints()
        assert marked.keys() == self.oracle.groups.keys()
        seen = [group for group in self.oracle.claimable() if request.claims or marked[group] == 0]
        highest = max((self.oracle.groups[group].priority for group in seen), default=-1)
        top = highest if program.names[-1] == "outcome_high" else min(highest, 0)
        tidy = batch.cleanup_priority
        assert hint >= top, f"the hint is {hint}, groups of priority {top} are claimable"
        if tidy is not None and request.claims:
            self._check_tidy(tidy, marked)
            # After a lost reply, the hint is always the highest priority.
            assert tidy > 0 or hint in (top, highest), f"after a tidy the hint is {hint}, not {top}"

    def _check_tidy(self, tidy: int, marked: dict[str, float]) -> None:
        self.counts["tidy"] += 1
        claimable = self.oracle.claimable()
        for group, hint in marked.items():
            if hint == 0 and self.oracle.groups[group].priority >= tidy:
                assert group in claimable or self.oracle.paused, f"{group!r} is still marked claimable"

    def _check_settled(self, request: Request, verdicts: list[str], outcome: ReplySummary) -> None:
        refused = set(map(id, outcome.claims_with_lost_ack))
        extended: dict[tuple[str, str], float] = {}
        for call, verdict in zip([*request.acks, *request.others], verdicts, strict=True):
            if call.next_claim is not None:
                told = _told(call.lost() if id(call.next_claim) in refused else None)
            else:
                answer = self._answer(call)
                assert answer.done()
                told = _told(answer.error)
            assert told == verdict, f"{HOW[call.op]} of {call.lease}: told {told}, it is {verdict}"
            if verdict == ACCEPTED and call.op == EXTEND:
                assert self._answer(call).value == outcome.t + float(call.argument)
                extended[call.lease.token, call.lease.group_id] = self._answer(call).value
        for call, verdict in zip(request.others, verdicts[len(request.acks) :], strict=True):
            if verdict == ACCEPTED and call.op == EXTEND:
                # If a run is extended twice, the last one counts.
                assert call.lease.expires_at == extended[call.lease.token, call.lease.group_id]

    def _hand_over(self, client: Client, request: Request, reads: list[list[Row]], outcome: ReplySummary) -> None:
        """Check who got which lease. Leases that no caller gets must be unclaimed."""
        unasked = list(outcome.to_unclaim)
        late = {id(call): leases for call, leases in outcome.stale_leases}
        for block, rows in zip(request.blocks, reads, strict=True):
            left = [row[0] for row in rows]
            for claim in block:
                if claim in outcome.claims_with_lost_ack:
                    assert claim.ack is not None and not claim.future.done()
                    claim.reject(claim.ack.lost())
                    continue
                got = late.get(id(claim)) or _leases(claim.future.value)
                share, left = left[: claim.limit], left[claim.limit :]
                assert [lease.seq for lease in got] == share, "a caller got other leases than its share"
                assert (claim in outcome.empty_claims) == (not share)
                if id(claim) in late:
                    unasked += got
                else:
                    # Put the first message of a run last, so that it is settled first.
                    self.hand += reversed(got) if claim.options.run else got
                if not claim.future.done():
                    claim.resolve(claim.empty())
            given_back = [lease.seq for lease in outcome.to_unclaim if lease.seq in left]
            assert given_back == left, "a lease that nobody got was not given back"
        self.hand = self.hand[-IN_HAND:]
        self.counts["late"] += len(late)
        for lease in one_per_run(unasked):
            self.counts["unasked"] += 1
            call = Settlement(lease, UNCLAIM)
            call.future = Answer()
            client.add(call)

    def _count_run_acks(self, acks: list[Settlement], verdicts: list[str]) -> None:
        """Count the runs with several accepted acks, just after the oracle has applied them."""
        tokens = Counter(ack.lease.token for ack, verdict in zip(acks, verdicts, strict=True) if verdict == ACCEPTED)
        held = {message.holder for message in self.oracle.messages.values()}
        for token in tokens.keys() & self.oracle.runs:
            self.counts["ack of a prefix" if token in held else "ack of a whole run"] += tokens[token] > 1

    def _count(self, request: Request, verdicts: list[str], seqs: list[int]) -> None:
        self.counts["requests"] += 1
        self.counts["publish"] += len(seqs)
        for call, verdict in zip([*request.acks, *request.others], verdicts, strict=True):
            self.counts[HOW[call.op] if verdict == ACCEPTED else f"{HOW[call.op]} {verdict}"] += 1
            self.counts[f"{HOW[call.op]} in a run"] += verdict == ACCEPTED and "+" in call.lease.token
        for claim in request.claims:
            found = len(_leases(claim.future.value))
            self.counts["leases"] += found
            self.counts["empty claim"] += not found


def _settlement(call: Settlement) -> OracleSettlement:
    lease = call.lease
    return OracleSettlement(
        lease.seq, lease.token, lease.group_id, HOW[call.op], call.argument, call.error, call.uncounted
    )


def _told(error: BaseException | None) -> str:
    """Return the verdict for an error."""
    assert error is None or isinstance(error, LeaseLost | OutOfOrder)
    return ACCEPTED if error is None else EARLY if isinstance(error, OutOfOrder) else LOST


def _token(client: Client, lane: Lane, place: int, block: list[Claim]) -> str:
    """Return the token: the worker's name if the block has only one, else the client's, and a unique suffix."""
    workers = {claim.worker for claim in block}
    name = workers.pop() if len(workers) == 1 else client.name
    return f"~{name}:{lane.name}.{lane.number}.{place}"


def _leases(value: Any) -> list[Lease[Any]]:
    if value is None:
        return []
    return value if isinstance(value, list) else [value]


def place_in_runs(row: Row) -> Row:
    """Return the sort key of a row in a run: group, rank, place or due time, and seq."""
    return [row[1], row[FIELDS.index("rank")], row[-1], row[0]]


def _story(request: Request, answers: list[Answer], reads: list[list[Row]]) -> str:
    """Describe a request for readers of a counter-example."""
    told = []
    for call, answer in zip([*request.acks, *request.others], answers, strict=True):
        lost = isinstance(answer.error, LeaseLost)
        early = isinstance(answer.error, OutOfOrder)
        told.append(
            f"{HOW[call.op]} {call.lease.seq} of {call.lease.group_id!r}" + " (lost)" * lost + " (early)" * early
        )
    told += [f"publish {call.future.value} to {call.group!r}" for call in request.news]
    for block, rows in zip(request.blocks, reads, strict=True):
        got = ", ".join(f"{row[0]} of {row[1]!r}" for row in rows) or "nothing"
        what = "run" if block[0].options.run else "claim"
        told.append(f"{what} for {block[0].visibility:g} s, min_priority {block[0].options.min_priority}: {got}")
    return "; ".join(told)
