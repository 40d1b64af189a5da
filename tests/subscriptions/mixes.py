"""Runs a worker with a random mix of features, and records what its user sees. `test_mixes.py` has the rules.

This mix runs in a `TestWorker`, which neither crashes nor claims ahead by itself. `mix_crashes.py` has real processes.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from dataclasses import dataclass, field

from rqfast import Context, Dead, Message, Retry, RetryAfter, Worker
from rqfast.testing import Clock, TestWorker

GROUPS = [f"{tenant}/{n}" for tenant in ("shop/limited", "shop/free") for n in range(3)]
LIMITED = "shop/limited/"


@dataclass(eq=False)
class Call:
    """One call of the handler. `began` and `ended` count events, and `at` is the time."""

    job: Job
    attempt: int
    at: float
    began: int
    ended: int = 0
    result: str = "asleep"


@dataclass(eq=False)
class Job:
    """One publish, what the handler does with it, and what became of it."""

    number: int
    group: str
    key: str | None
    if_waiting: str | None
    delay: float
    expires: float | None
    work_seconds: float
    steps: str | None
    sleep: float
    # What its next calls do before one succeeds.
    setbacks: list[str]
    id: int = 0
    # The clock before and after the publish.
    earliest: float = 0.0
    latest: float = 0.0
    calls: list[Call] = field(default_factory=list, repr=False)
    steps_done: Counter = field(default_factory=Counter)
    appointment: float = 0.0
    woke_at: float = 0.0

    @property
    def options(self):
        return {"key": self.key, "if_waiting": self.if_waiting, "delay": self.delay, "expires": self.expires}


class Mix:
    def __init__(self, seed):
        self.dice = random.Random(seed)
        pick = self.dice.choice
        self.options = {
            "prefetch": (None, 4)[seed % 2],
            "run": (None, 4)[seed // 2 % 2],
            "concurrency": pick((1, 1, 3)),
            "prefix": pick((None, "shop/")),
            "backoff": pick((None, None, 4)),
            **pick(({}, {"max_attempts": 3, "dead_letter": True})),
        }
        if seed % 24 >= 16:
            self.options |= {"batch": 3, "concurrency": 3, "run": self.options["run"] and 1}
        self.limit = pick(({}, {"running": 1}, {"running": 2}, {"rate": (3, 10)}))
        self.work_seconds = pick((0, 4, 4))
        self.clock = Clock()
        self.jobs, self.calls, self.dead, self.left = [], [], {}, None
        self._events = 0
        self._handed_over = {}

    def _new_job(self, group):
        pick = self.dice.choice
        key = pick((None, group))
        # A deferred message gives up its place, so it has no order among the values of a key.
        kinds = ["error", "error", "retry", "wait", "dead", *([] if key else ["defer"] * 2)]
        setbacks = self.dice.choices(kinds, k=pick((0, 0, 1, 2, 3))) if self.dice.random() > 0.04 else ["error"] * 12
        job = Job(
            number=len(self.jobs),
            group=group,
            key=key,
            if_waiting=key and pick((None, "skip", "replace", "replace")),
            delay=pick((0, 0, 0, 9)),
            expires=pick((None, None, 2.5, 6.5, 50.5)),
            work_seconds=pick((0, self.work_seconds)),
            steps=pick((None, None, None, "in turn", "gather", "task group")),
            sleep=pick((0, 0, 0, 7)) * ("batch" not in self.options),
            setbacks=setbacks,
        )
        self.jobs.append(job)
        return job

    # -- the handler --------------------------------------------------------------------------------------

    def claimed(self, event):
        """This hook notes the time, because another handler may move the clock before this one's first line."""
        self._handed_over[event.seq] = self.clock.now

    def _next_event(self):
        self._events += 1
        return self._events

    async def handle(self, number: int, ctx: Context):
        job = self.jobs[number]
        call = Call(job, ctx.attempt, self._handed_over[ctx.id], self._next_event())
        job.calls.append(call)
        self.calls.append(call)
        try:
            await asyncio.sleep(0)
            if job.work_seconds and len(job.calls) == 1:
                self.clock.advance(job.work_seconds)
                await self._queue.claim(group_id="another worker's group")  # Any client runs the timers.
            if job.sleep:
                job.appointment = job.appointment or self.clock.now + job.sleep
                await ctx.sleep(job.appointment - self.clock.now)
                job.woke_at = job.woke_at or self.clock.now
            call.result = job.setbacks.pop(0) if job.setbacks else "done"
            await self._work(job, ctx, fails=call.result == "error")
            outcomes = {"retry": Retry(5), "wait": Retry(5, count=False), "defer": RetryAfter(5), "dead": Dead("no")}
            return outcomes.get(call.result)
        finally:
            call.ended = self._next_event()

    async def handle_list(self, numbers: list[int], contexts: list[Context]):
        """Each message gets its own result. `tests/simulation` has batches that fail as a whole."""
        return await asyncio.gather(*map(self.handle, numbers, contexts), return_exceptions=True)

    async def _work(self, job, ctx, fails):
        async def charge():
            await asyncio.sleep(0.003)
            job.steps_done["charge"] += 1

        async def reserve():
            if fails:
                raise ConnectionError
            job.steps_done["reserve"] += 1

        if job.steps == "in turn":
            await ctx.step("charge", charge)
            await ctx.step("reserve", reserve)
        elif job.steps == "gather":
            await asyncio.gather(ctx.step("charge", charge), ctx.step("reserve", reserve))
        elif job.steps == "task group":
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(ctx.step("charge", job.steps_done.update, ["charge"]))
                tasks.create_task(ctx.step("reserve", reserve))
        if fails:
            raise ConnectionError

    # -- the program --------------------------------------------------------------------------------------

    async def _publish(self, jobs):
        queue, before = self._queue, self.clock.now
        way = self.dice.choice(("many", "at once", "one by one"))
        if way == "many":
            ids = await queue.publish_many([Message(job.group, job.number, **job.options) for job in jobs])
        elif way == "at once":
            ids = await asyncio.gather(*[queue.publish(job.group, job.number, **job.options) for job in jobs])
        else:
            ids = [await queue.publish(job.group, job.number, **job.options) for job in jobs]
        for job, seq in zip(jobs, ids, strict=True):
            job.id, job.earliest, job.latest = seq, before, self.clock.now

    async def play(self):
        worker = Worker(visibility=100_000, hooks=[self])
        worker.subscriber(**self.options)(self.handle_list if "batch" in self.options else self.handle)
        async with TestWorker(worker, clock=self.clock, timeout=60) as test:
            queue = self._queue = test.transport
            if self.limit:
                await queue.limit(LIMITED, **self.limit)
            for _ in range(4):
                groups = self.dice.sample(GROUPS, self.dice.choice((2, 6)))
                await self._publish([self._new_job(self.dice.choice(groups)) for _ in range(8)])
                await test.advance(self.dice.choice((0, 3, 20)))
            # This is less than a lease, so a group that is blocked by mistake is left over.
            await test.advance(5000)
            self.dead = {letter.seq: letter for letter in await queue.dead_letters()}
            self.left = await queue.groups()

    def messages(self):
        """Return for each id the first publish, the one whose value it has in the end, and those skipped after that."""
        found = {}
        for job in self.jobs:
            if job.id not in found:
                found[job.id] = job, job, []
            elif job.if_waiting == "replace":
                found[job.id] = found[job.id][0], job, []
            else:
                found[job.id][2].append(job)
        return list(found.values())
