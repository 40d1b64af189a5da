"""Programs that make calls over a slow or faulty link, and the rules for their errors, times and bytes."""

from __future__ import annotations

import asyncio
import math
import re

import rqfast
from tests.model.link_faults import FAULTS
from tests.model.producers import VISIBILITY, Producers, check, is_definite

UPLOADS = ("publishes", "publish_many", "large")
DOWNLOADS = ("claim_many", "peek", "find")
CALLS = (*UPLOADS, *DOWNLOADS, "stats")
# The bytes of heads and statements that a call needs, apart from its events.
BYTES_A_CALL = 2500
# A call may end this many seconds after its timeout.
SLACK = 1.0


class LinkPrograms(Producers):
    """The programs. Each of CALLS, except "stats", moves `count` times `size` bytes of events."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.network = self.loop.network
        self._next_call = None

    def _row(self, size):
        number = next(self._ids)
        return f"g{number}" if self.scenario.call == "claim_many" else "a", [number, f"id{number}x" + "x" * size]

    def _rows(self):
        return [self._row(self.scenario.size) for _ in range(self.scenario.count)]

    async def publishes(self):
        for row in self._rows():
            self.publish(row)
            await asyncio.sleep(self.scenario.pause)
        await asyncio.gather(*self.futures)

    def publish_many(self):
        return self.many(self._rows())

    def large(self):
        return self.publish(self._row(self.scenario.count * self.scenario.size))

    def claim_many(self):
        return self.start("claim_many", [], lambda _: self.queue.claim_many("worker", VISIBILITY, self.scenario.count))

    def peek(self):
        return self.start("peek", [], lambda _: self.queue.peek("a", self.scenario.count))

    def peeks(self):
        return asyncio.gather(*(self.peek() for _ in range(self.scenario.idle)))

    def find(self):
        return self.start("find", [], lambda _: self.queue.find("key", self.scenario.count))

    def stats(self):
        return self.start("stats", [], lambda _: self.queue.stats())

    def connect(self):
        return self.start("connect", [], lambda _: self.loop.create_task(self._other_client([])))

    async def _other_client(self, rows):
        options = {"queue": "q", "hub": False, "discover": self.scenario.discover}
        async with rqfast.connect_async(self.network.url, **options) as queue:
            await asyncio.gather(*(queue.publish(*row, key="key") for row in rows))

    async def _prepare(self):
        """Store the messages to download, and open the idle connections. The link is still fast."""
        if self.scenario.call in (*DOWNLOADS, "peeks"):
            await self.queue.purge("warm-up")
            await self._other_client(self._rows())
        await asyncio.gather(*(self.queue.peek(f"idle{n}") for n in range(self.scenario.idle)))
        await asyncio.sleep(1)
        assert len(self.network.connections) >= self.scenario.idle

    async def over_link(self):
        """Make the scenario's call, and one more publish after its fault has ended."""
        scenario, network = self.scenario, self.network
        await self._prepare()
        network.up.rate, network.down.rate = scenario.up, scenario.down
        network.up.carried = network.down.carried = 0
        network.written.clear()
        if scenario.fault:
            self.loop.call_later(scenario.fault_at, FAULTS[scenario.fault], network)
        await asyncio.sleep(0.001)
        await asyncio.gather(getattr(self, scenario.call)(), asyncio.sleep(scenario.fault_at + scenario.seconds))
        # These faults wait for a request, and must not hit the next call.
        network.trickle, network.second_answer = 0, None
        self._next_call = await self.publish(("b", self._row(0)[1]))

    def check(self, sql):
        scenario = self.scenario
        yield from check(self.calls, sql, scenario, [(scenario.fault, math.inf, 0)] if scenario.may_fail else [])
        for call in self.calls:
            yield from self._check_call(call, sql)
        if self._next_call.error and not scenario.is_blind:
            yield f"the next call failed: {self._next_call}"
        for kind, seconds in self.result.latencies:
            # The time of a publish does not count while its bytes move.
            if seconds > scenario.timeout + SLACK and kind in (*DOWNLOADS, "stats"):
                yield f"late: {kind} took {seconds:.1f} s"
        carried = self.network.up.carried + self.network.down.carried
        needed = scenario.count * scenario.size + BYTES_A_CALL * len(self.calls)
        is_limited = not scenario.fault or (scenario.fault == "cut" and scenario.fault_at < scenario.transfer / 2)
        if carried > 2 * needed and is_limited and not scenario.is_blind:
            yield f"waste: {carried} bytes have crossed the link for {needed}"

    def _check_call(self, call, sql):
        error = call.error
        if (isinstance(error, rqfast.OutcomeUnknown) or getattr(error, "unknown", 0)) and not self._was_written(call):
            yield f"needless doubt: no byte was written of {call}"
        if call.kind == "claim_many" and is_definite(error) and sql.execute("SELECT * FROM leases").fetchall():
            yield f"false outcome: {call} has claimed"
        if call.kind in DOWNLOADS and error is None and len(call.value) != self.scenario.count:
            yield f"false outcome: {call.kind} has returned {len(call.value)} messages"
        is_refused = self.scenario.fault.startswith("connect refuses") and call.kind == "connect"
        if is_refused and error and "connection refused" not in str(error):
            yield f"false reason: {call}"

    def _was_written(self, call):
        marks = re.compile(b"|".join(b"id%dx" % event[0] for _, event in call.rows) or b"worker")
        return any(marks.search(request.body) for request in self.network.written)
