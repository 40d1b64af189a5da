"""The worker process of a `CrashMix`. It notes each call in a file, because it may die at any time."""

from __future__ import annotations

import asyncio
import inspect
import json
import logging
import os
import pkgutil
import sqlite3
import threading
import time
from contextlib import closing, contextmanager
from dataclasses import asdict, dataclass
from datetime import timedelta
from pathlib import Path

from rqfast import Context, Dead, Retry, Worker
from tests.subscriptions.children import note

CRASHED = 9
BUSY_TIMEOUT = 0.05
OUTAGE_SECONDS = 5 * BUSY_TIMEOUT
# These are so long that they only pass when the test moves the clock between two processes.
VISIBILITY, JOB_SECONDS = 1000, 300
JOBS = ("report", "cleanup")


class Failure(Exception):
    """The handler's own error."""


@dataclass
class Setup:
    """The options of a process. `mutant` is the name of something in rqfast and its replacement."""

    folder: Path
    options: dict
    is_plain: bool
    mutant: tuple | None
    skew: float = 0.0

    @property
    def database(self):
        return self.folder / "queue.db"

    @property
    def stall(self):
        """All handlers wait while this file exists."""
        return self.folder / "stall"

    def now(self):
        return time.time() + self.skew


class Program:
    """A worker with one subscription and two periodic jobs. Each payload says what the handler does with it."""

    def __init__(self, setup):
        self.setup = setup
        self.sleep = time.sleep if setup.is_plain else asyncio.sleep
        self.worker = Worker(
            setup.database, visibility=VISIBILITY, clock=setup.now, busy_timeout=BUSY_TIMEOUT, synchronous="NORMAL"
        )
        handlers = (
            (self.handle_list, self.handle_list_plain) if "batch" in setup.options else (self.handle, self.handle_plain)
        )
        self.worker.subscriber(name="orders", **setup.options)(handlers[setup.is_plain])
        for name in JOBS:
            self.declare_job(name)

    def note(self, *fields):
        note(self.setup.folder, json.dumps(fields))

    def is_first_time(self, what, ctx):
        path = self.setup.folder / f"{what}-{ctx.id}"
        is_first = not path.exists()
        path.touch()
        return is_first

    @contextmanager
    def recorded(self, handler, ctx):
        self.note("begins", ctx.id, handler, ctx.group, ctx.attempt, ctx.fence, dict(ctx.headers))
        try:
            yield
        except BaseException as error:
            self.note("ends", ctx.id, type(error).__name__)
            raise
        self.note("ends", ctx.id, "done")

    # -- the handlers -------------------------------------------------------------------------------------

    def declare_job(self, name):
        @self.worker.every(timedelta(seconds=JOB_SECONDS), name=name, event={}, catch_up="all")
        async def job(_: dict, ctx: Context):
            with self.recorded(name, ctx):
                await asyncio.sleep(0.002)

    async def handle(self, plan: dict, ctx: Context):
        with self.recorded("orders", ctx):
            for result in self.work(plan, ctx):
                if inspect.isawaitable(result):
                    await result

    def handle_plain(self, plan: dict, ctx: Context):
        with self.recorded("orders", ctx):
            list(self.work(plan, ctx))

    async def handle_list(self, plans: list[dict], contexts: list[Context]):
        return await asyncio.gather(*map(self.handle, plans, contexts), return_exceptions=True)

    def handle_list_plain(self, plans: list[dict], contexts: list[Context]):
        outcomes = []
        for plan, ctx in zip(plans, contexts, strict=True):
            try:
                outcomes.append(self.handle_plain(plan, ctx))
            except Exception as error:
                outcomes.append(error)
        return outcomes

    def work(self, plan, ctx):
        """Yield whatever an async handler must await."""
        if plan.get("stalls") and self.is_first_time("stall", ctx):
            self.setup.stall.touch()
        while self.setup.stall.exists():
            yield self.sleep(0.005)
        if "seconds" in plan:
            yield self.sleep(plan["seconds"])
        yield from self.steps(plan, ctx)
        if ctx.attempt <= plan.get("errors", 0):
            raise Failure
        if "resumes" in plan:
            yield from self.wait_for_crash(plan["resumes"], ctx)
        if plan.get("crashes") == "always" or (plan.get("crashes") == "once" and self.is_first_time("crash", ctx)):
            self.note("ends", ctx.id, "crash")
            os._exit(CRASHED)

    def wait_for_crash(self, group, ctx):
        """Resume a group whose message crashes. That interrupts this attempt, unless it runs alone."""
        yield self.worker.resume(group=group)
        if self.is_first_time("wait", ctx):
            yield self.sleep(0.3)

    def steps(self, plan, ctx):
        outage = plan.get("outage") if "outage" in plan and self.is_first_time("outage", ctx) else None

        def step(name):
            self.note("step", ctx.id, name)
            if outage == f"in {name}":
                self.begin_outage()

        if outage == "at first":
            yield self.begin_outage() if self.setup.is_plain else asyncio.to_thread(self.begin_outage)
        if plan.get("steps"):
            yield ctx.step("charge", step, "charge")
            yield ctx.step("reserve", step, "reserve")

    def begin_outage(self):
        """Return when another connection has the write lock. It keeps that for longer than the worker waits."""
        is_locked = threading.Event()

        def hold_lock():
            with closing(sqlite3.connect(self.setup.database, timeout=60, isolation_level=None)) as connection:
                connection.execute("BEGIN IMMEDIATE")
                is_locked.set()
                time.sleep(OUTAGE_SECONDS)

        threading.Thread(target=hold_lock, daemon=True).start()
        is_locked.wait()


def work_until_done(setup):
    """Run in the child."""
    logging.basicConfig(filename=setup.folder / "log", format="%(process)d %(asctime)s %(message)s")
    if setup.mutant:
        name, replacement = setup.mutant
        owner, _, attribute = f"rqfast.{name}".rpartition(".")
        setattr(pkgutil.resolve_name(owner), attribute, replacement)
    program = Program(setup)
    program.note("counts", None, asdict(program.worker.run(burst=True)))


# -- replacements for mutants, which a child must be able to import ---------------------------------------


def give_up_after_deliveries(failures, delivery):
    return Dead("too many") if delivery.message.attempts > (delivery.subscription.max_attempts or 1000) else None


async def keep_all(routes, consumer, claimed):
    return claimed


async def call_once(delivery, what, call):
    return await call()


def return_as_failed(held, deliveries):
    for delivery in deliveries:
        held._settler.handled(delivery, Retry(0))
        held._settler.add(delivery)
