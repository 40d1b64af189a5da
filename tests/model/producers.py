"""Programs that use one connection and record their calls, and the rules that those calls must keep."""

from __future__ import annotations

import asyncio
import itertools
import math
from collections import Counter
from dataclasses import dataclass, field

import rqfast
from rqfast.errors import OutcomeUnknown, PublishIncomplete, RqfastError

VISIBILITY = 3000
GROUPS = "abc"
# The database logs what it has committed, because handled messages leave the queue.
LOGS = """
CREATE TABLE inserts(id, seq);
CREATE TABLE deletes(seq);
CREATE TABLE leases(seq, seconds);
CREATE TABLE effects(id CONSTRAINT bad_statement CHECK(id>=0));
CREATE TRIGGER log_insert AFTER INSERT ON rqfast_5_q_messages BEGIN
    SELECT raise(ABORT,'poisoned') WHERE NEW.event LIKE '%poison%';
    INSERT INTO inserts VALUES(NEW.event->>0,NEW.seq);
END;
CREATE TRIGGER log_delete AFTER DELETE ON rqfast_5_q_messages BEGIN INSERT INTO deletes VALUES(OLD.seq); END;
CREATE TRIGGER log_lease AFTER UPDATE OF last_claimed_at ON rqfast_5_q_groups WHEN NEW.leased IS NOT NULL BEGIN
    INSERT INTO leases VALUES(NEW.leased,NEW.lease_end-sent_at());
END;
"""


@dataclass(eq=False)
class Call:
    """A call. Its moments are ticks of a counter. No call that begins after `ordered` may overtake it."""

    kind: str
    task: int
    began: int
    rows: list = field(repr=False)
    ordered: float = math.inf
    ended: float = math.inf
    error: BaseException | None = None
    value: object = None
    dedup_id: str | None = None
    statement: str | None = None


class Producers:
    """The programs. A row is `(group, [id, text])`. A `flaw` is "poison" or "bad statement"."""

    def __init__(self, queue, scenario, dice, result):
        self.queue, self.scenario, self.dice, self.result = queue, scenario, dice, result
        self.loop, self._ticks, self._ids = asyncio.get_running_loop(), itertools.count(), itertools.count()
        self.calls, self.futures, self.is_closing = [], [], False
        self._open = {}

    def row(self, group=None, flaw=None):
        text = "poison" * (flaw == "poison") + "x" * self.scenario.size
        return group or self.dice.choice(GROUPS), [next(self._ids), text]

    def start(self, kind, rows, function, **details):
        """Make a call, and return a future of its record. That future never fails."""
        # A call can have ended in this iteration of the loop, before its callback runs.
        for done in [future for future in self._open if future.done()]:
            self._open[done](done)
        tick, since = next(self._ticks), self.loop.now
        call = Call(kind, asyncio.current_task().number, tick, rows, **{"ordered": tick} | details)
        self.calls.append(call)
        self.result.trace.append(f"{since:9.4f} call {tick}: {kind} {[(group, event[0]) for group, event in rows]}")
        ended = self.loop.create_future()

        def finish(future):
            if self._open.pop(future, None) is None:
                return
            self._read(call, future)
            call.ended = next(self._ticks)
            self.result.latencies.append((kind, self.loop.now - since))
            self.result.trace.append(f"{self.loop.now:9.4f} call {tick}: {call.error or 'done'!r}")
            ended.set_result(call)

        try:
            future = function(call)
        except RqfastError as error:
            future = self.loop.create_future()
            future.set_exception(error)
        self._open[future] = finish
        future.add_done_callback(lambda _: finish(future))
        if kind in ("publish", "many", "import", "claim") and self.dice.random() < self.scenario.cancel:
            self.loop.call_later(self.dice.uniform(0, 3) * self.scenario.round_trip, future.cancel)
        self.futures.append(ended)
        return ended

    def _read(self, call, future):
        try:
            call.value = future.result()
        except (Exception, asyncio.CancelledError) as error:
            call.error = error

    def publish(self, row, statement=None, dedup_id=None):
        statements = [("INSERT INTO effects VALUES(?)", row[1][0] if statement == "good" else -1)] if statement else ()
        options = {"with_statements": statements, "dedup_id": dedup_id}
        return self.start(
            "publish", [row], lambda _: self.queue.publish(*row, **options), statement=statement, dedup_id=dedup_id
        )

    async def soon(self, rows, pause):
        accepted = []
        for row in rows:
            call = await self.start("soon", [row], lambda _, row=row: self.queue.publish_soon(*row))
            if call.error is None:
                call.kind = "background"
                accepted.append(call)
            await asyncio.sleep(pause)
            if call.error is None and self.dice.random() < self.scenario.cancel:
                call.value.cancel()
        flush = await self.start("flush", [], lambda _: self.queue.flush())
        # Reading a future counts as seeing its error, so that waits until now.
        for call in accepted:
            was_done = call.value.done()
            await asyncio.wait([call.value])
            self._read(call, call.value)
            call.ended = next(self._ticks)
            if flush.error is None and (not was_done or isinstance(call.error, Exception)):
                self.result.broken.append(f"flush returned without a commit of {call}")

    def _source(self, call):
        yield from call.rows
        call.ordered = next(self._ticks)

    def many(self, rows):
        return self.start("many", rows, lambda call: self.queue.publish_many(self._source(call)), ordered=math.inf)

    async def resume(self, rows):
        name = f"import-{rows[0][1][0]}"
        for attempt in itertools.count():
            call = await self.start(
                "import", rows, lambda call: self.queue.publish_many(self._source(call), resume=name), ordered=math.inf
            )
            if call.error is None or self.is_closing or (attempt and "poison" in repr(rows)):
                return
            await asyncio.sleep(0.1)

    async def work(self):
        claim = await self.start("claim", [], lambda _: self.queue.claim("worker", VISIBILITY))
        if lease := claim.value:
            ack = await self.start("ack", [], lambda _: self.queue.ack(lease))
            ack.value = lease

    def close(self):
        self.is_closing = True
        return self.start("close", [], lambda _: self.queue.close())

    def check(self, sql):
        return check(self.calls, sql, self.scenario, self.result.faults)

    async def steady(self):
        """Publish to one group, so that a full request is ready every seventh of a round trip."""
        scenario, flaws = self.scenario, self.scenario.flaws
        pause = scenario.round_trip / 7 / scenario.max_batch
        rows = [self.row("a", flaws.get(n)) for n in range(scenario.count)]

        async def fail_after(seconds):
            await asyncio.sleep(seconds)
            await self.publish(self.row("a"), "bad")

        self.futures += [self.loop.create_task(fail_after(n * pause)) for n in flaws if flaws[n] == "bad statement"]
        if scenario.program == "publish":
            for row in rows:
                self.publish(row)
                await asyncio.sleep(pause)
        else:
            programs = {"soon": lambda rows: self.soon(rows, pause), "many": self.many, "import": self.resume}
            await programs[scenario.program](rows)

    async def import_behind_poison(self):
        self.many([self.row("a", "poison")])
        await asyncio.sleep(self.scenario.round_trip / 2)
        rows = [self.row("a")]
        await self.loop.create_task(self.resume(rows))

    async def _next_to_import(self, call):
        """Make a call four times in each round trip while an import runs."""
        running = self.loop.create_task(self.resume([self.row("a") for _ in range(self.scenario.count)]))
        for _ in range(40):
            await asyncio.sleep(self.scenario.round_trip / 4)
            call()
        await running

    async def failures_next_to_import(self):
        await self._next_to_import(lambda: self.publish(("b", [next(self._ids), ""]), "bad"))

    async def publishes_next_to_import(self):
        await self._next_to_import(lambda: self.publish(("b", [next(self._ids), ""])))

    async def move_away(self):
        self.many([self.row("a") for _ in range(self.scenario.count)])
        await asyncio.sleep(0.5)
        self.scenario.round_trip = 0.08

    async def calls_after_outage(self):
        """Begin to wait at the moment when the outage of the first write ends."""
        row = self.row("a")
        future = await self.queue.publish_soon(*row)
        await asyncio.sleep(self.scenario.faults[1][1] + self.scenario.round_trip)
        self.start("background", [row], lambda _: future)
        for call in await asyncio.gather(
            self.start("flush", [], lambda _: self.queue.flush()), self.publish(self.row("b"))
        ):
            if call.error is not None:
                self.result.broken.append(f"failed after the outage: {call}")

    async def ack_behind_import(self):
        await self.queue.purge("warm-up")
        await self.publish(self.row("a"))
        claim = await self.start("claim", [], lambda _: self.queue.claim("worker", VISIBILITY))
        running = self.loop.create_task(self.resume([self.row("a") for _ in range(self.scenario.count)]))
        await asyncio.sleep(4 * self.scenario.round_trip)
        ack = await self.start("ack", [], lambda _: self.queue.ack(claim.value))
        ack.value = claim.value
        await running

    async def mixed(self):
        """Make random calls. Several tasks run this at once."""
        dice, scenario = self.dice, self.scenario
        for _ in range(scenario.count):
            pause = dice.choice((0, 0.05, 0.15, 1)) * scenario.round_trip
            await asyncio.sleep(pause)
            if self.is_closing:
                return
            rows = [self.row(flaw=dice.random() < scenario.poison and "poison") for _ in range(dice.randint(1, 16))]
            match dice.choice(("publish", "publish", "soon", "soon", "many", "import", "work", "work")):
                case "publish":
                    for row in rows[:8]:
                        dedup_id = f"{row[0]}{dice.randrange(4)}" if dice.random() < 0.2 else None
                        self.publish(row, dice.choice((None, None, None, None, "good", "bad")), dedup_id)
                        await asyncio.sleep(pause)
                case "soon":
                    await self.soon(rows, pause)
                case "many":
                    await self.many(rows)
                case "import":
                    await self.resume(rows)
                case "work":
                    await self.work()


def causes(error):
    return [error, *causes(error.__cause__)] if error else []


def is_definite(error):
    return isinstance(error, Exception) and not isinstance(error, OutcomeUnknown)


def check_outcomes(calls, seqs, effects):
    """Yield each result or error that the database contradicts."""
    firsts = {}
    for call in calls:
        if call.dedup_id and (seq := seqs.get(call.rows[0][1][0])) and firsts.setdefault(call.dedup_id, seq) != seq:
            yield f"a dedup id was stored twice: {call}"
    for call in (call for call in calls if call.rows):
        stored, error = [seqs.get(event[0]) for _, event in call.rows], call.error
        # Other calls of the same import store rows too.
        is_repeated = call.kind == "import" and sum(other.rows is call.rows for other in calls) > 1
        if error is None and call.kind in ("many", "import"):
            is_true = all(stored) and list(call.value) == stored[len(stored) - len(call.value) if is_repeated else 0 :]
        elif error is None:
            is_true = call.value == firsts.get(call.dedup_id, stored[0])
        elif isinstance(error, PublishIncomplete):
            later = sum(map(bool, stored[error.index :]))
            is_true = all(stored[: error.index]) and (later <= error.unknown or is_repeated)
        else:
            is_withdrawn = call.kind == "background" and isinstance(error, asyncio.CancelledError)
            is_true = is_repeated or not (any(stored) and (is_definite(error) or is_withdrawn))
        if not is_true:
            yield f"false outcome: {call} has stored {stored}"
        if call.statement and effects.count(call.rows[0][1][0]) != bool(stored[0]):
            yield f"a message and its statement were not committed together: {call}"


def check_order(calls, seqs):
    """Yield the messages that have overtaken an earlier one, or are stored behind a missing one."""
    first_calls = {event[0]: (group, call) for call in reversed(calls) for group, event in call.rows}
    last_calls = {event[0]: call for call in calls for _, event in call.rows}
    failed = [call for call in calls if call.error and call.kind != "background"]

    def saw_error(early, late, group):
        return early.ended < late.began or any(
            early.began < call.ended
            and (call.task == late.task or late.task != early.task or call.kind != "flush")
            and (
                call.ended < late.began
                if call.kind == "flush"
                else call.began < late.began and group in dict(call.rows)
            )
            for call in failed
            if call is not early
        )

    for group in GROUPS:
        messages = [(number, call) for number, (its_group, call) in first_calls.items() if its_group == group]
        for (a, early), (b, late) in itertools.permutations(messages, 2):
            if b not in seqs or not (a < b if early is late else early.ordered < late.began):
                continue
            # The rows of a repeated import have the place of the call that stores them.
            if seqs.get(a, 0) > seqs[b] and (early is late or early is last_calls[a]):
                yield f"order: message {b} of {late} has overtaken {a} of {early}"
            stops_group = early.kind in ("background", "many") and isinstance(early.error, Exception)
            if a not in seqs and (early is late or (stops_group and not saw_error(early, last_calls[b], group))):
                yield f"gap: message {b} of {late} is stored without {a} of {early}"


def check_errors(calls, scenario, faults):
    """Yield the errors for which the scenario gave no reason."""
    is_rough = len(faults) + bool(scenario.proxy) > 1 or any(seconds > scenario.timeout / 2 for _, seconds, _ in faults)
    for call in calls:
        reasons = causes(call.error)
        text = repr(reasons)
        if call.error is None:
            continue
        if isinstance(call.error, asyncio.CancelledError):
            is_expected = scenario.cancel
        elif "bad_statement" in text:
            is_expected = call.statement == "bad"
        else:
            is_expected = isinstance(call.error, RqfastError) and (
                "poisoned" in text
                or ("413" in text and any(fault == "413" and size < 16_000 for fault, _, size in faults))
                or (scenario.close_at is not None and "closed" in text)
                or (is_rough and any(isinstance(error, rqfast.Unavailable | OutcomeUnknown) for error in reasons))
            )
        if not is_expected:
            yield f"needless error: {call} from {reasons[1:]}"


def check(calls, sql, scenario, faults):
    """Yield a line for each broken rule."""
    inserts, effects, leases, deletes = (
        sql.execute(f"SELECT * FROM {table}").fetchall() for table in ("inserts", "effects", "leases", "deletes")
    )
    yield from (f"twice: message {n}" for n, count in Counter(n for n, _ in inserts).items() if count > 1)
    yield from check_outcomes(calls, dict(inserts), [n for (n,) in effects])
    yield from check_order(calls, dict(inserts))
    yield from check_errors(calls, scenario, faults)
    # The client's clock lags by one reply, and a request may have to wait for its connection.
    lag = scenario.round_trip * (1.5 + scenario.jitter) + scenario.per_commit + 0.01
    yield from (f"the lease of {seq} began {VISIBILITY - s} s early" for seq, s in leases if s < VISIBILITY - lag)
    claimed = Counter(call.value.seq for call in calls if call.kind == "claim" and call.value)
    yield from (f"false claim of {seq}" for seq in claimed if claimed[seq] > 1 or seq not in dict(leases))
    for call in calls:
        if call.kind == "ack" and (is_definite(call.error) if (call.value.seq,) in deletes else call.error is None):
            yield f"false outcome: {call}"
