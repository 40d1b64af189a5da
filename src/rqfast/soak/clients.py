"""The processes of a run: a publisher, a worker with a plain loop, and a subscriber with a `Worker`.

Publishers send messages with and without batches, delays and dedup ids. Every second one has `compress=True`. They fork
children that publish on the inherited queue.

Workers acknowledge, unclaim, retry, defer, extend, dead-letter and redrive messages, sometimes after the lease has
ended. Some of their claims take runs. The constants below have the shares.

Publishers and workers also make series of lone calls: blocking, with one message each, and with no batch between them.

Subscribers fork while their handlers run. Four of them cover all kinds:

    2, 8 and so on    have `batch=` and `run=`. Most calls return one `Ack(with_statements=..)`. Others return an
                      outcome for each message, or raise until one message is alone in a call.
    4, 10 and so on   have `run=` alone. Some of their acks have a statement.
    the others        take single messages.
"""

from __future__ import annotations

import asyncio
import logging
import random
import signal
import sys
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import accumulate, count
from string import ascii_letters
from typing import Any, TypeVar

import orjson

from .._core import Lease
from ..arguments.database_url import parse_database_url
from ..errors import OutcomeUnknown, Unavailable
from ..transport.aio import AsyncTransport
from ..transport.connect import connect, connect_async
from ..transport.sync import Transport
from ..worker.context import Context
from ..worker.outcomes import Ack, Dead, Outcome, Retry, RetryAfter
from ..worker.worker import Worker as SubscriptionWorker
from .bulk import run_bulk_producers
from .effects import EffectTable
from .events import has_zstd, order_lines
from .faults import SkewedClock
from .forks import Forks
from .journal import DONE, LOST, REFUSED, WORKER_BATCH, WORKER_RUN, Journal, RunFolder
from .plan import CLAIM_PREFIXES, DEFAULT_SUBSCRIBER_PREFIXES, LIMITED_PREFIX, LIMITED_SHARE, SUBSCRIBER_PREFIXES, Plan
from .recorder import Item, RecordedTransport, Recorder

log: logging.Logger = logging.getLogger("rqfast.soak")

RETRY_SECONDS = 0.1
POLL_SECONDS = 0.02

PUBLISH_SIZES = (0.05, 0.2, 1.0)
"""Publish sizes, as fractions of the largest batch."""
CLAIM_SIZES = {0.0: 1, 0.04: 1, 0.16: 2, 0.64: 4}
"""Claim sizes, as fractions of the largest batch, with weights."""

MIXED_PARTS, MIXED_SIZE = 2, 8
"""A worker acknowledges most messages of a claim. It settles up to two parts of up to eight messages in other ways."""
MIN_VISIBILITY = 0.1
MAX_LATE = 8
CHILD_PUBLISHES = 5
OUTCOME_WEIGHTS = {"ack": 930, "retry": 20, "park": 12, "later": 15, "raise": 12, "dead": 6, "long": 5}
"""How often a subscriber's handler picks each outcome."""
BATCH_WEIGHTS = {"commit": 70, "ack": 10, "each": 14, "raise": 5, "long": 1}
"""How often a handler of batches commits effects, only acknowledges, picks an outcome for each message, and so on."""
RUN_WEIGHTS = {"ack": 60, "nack": 8, "park": 8, "defer": 8, "dead_letter": 6, "extend": 8, "lapse": 2}
"""How often a worker acknowledges a whole run, or only its first part and does something else with the next message."""
RUN_SHARE, FIRST_RUN_SHARE = 0.2, 0.8
"""The share of a worker's claims that are a `claim_run`. It is larger until one of them has got several messages."""
EFFECT_SHARE = 0.2
"""The share of acks with an effect, for a subscriber with `run=` alone."""
LARGE_SHARE = 0.1
"""The share of a publisher's events that have some kilobytes."""
LONE_SHARE, LONE_MESSAGES = 0.04, 12
"""The share of a publisher's or worker's steps that are a series of lone calls, and the messages of a series."""
LONE_WEIGHTS = {"ack": 3, "ack with claim": 3, "nack": 2, "extend": 2}
"""How often a worker does each of these with a message of such a series."""
MAX_RUN = 50

T = TypeVar("T")
Leases = Sequence[Lease[Any]]


@dataclass(frozen=True, slots=True)
class Job:
    """The task of a process.

    Attributes:
        who: its name. The first letter is the kind: p(ublisher), b(ulk producer), w(orker) or s(ubscriber).
        groups: the groups of a publisher.
    """

    plan: Plan
    who: str
    groups: tuple[str, ...] = ()

    @property
    def publishes(self) -> bool:
        return self.who.startswith(("p", "b"))

    @property
    def number(self) -> int:
        """Its number among the processes of its kind. A replacement and a child have the same one."""
        return int(self.who.lstrip(ascii_letters + "-").partition("-")[0])

    @property
    def compresses(self) -> bool:
        return self.who.startswith("p") and self.number % 2 == 0 and has_zstd()

    @property
    def stop_signal(self) -> str:
        """The signal that ends the process."""
        return "drain" if self.publishes else "stop"


def run_client(job: Job) -> None:
    """Run the client that the job names. This is the main function of its process."""
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    folder = RunFolder(job.plan.folder)
    if job.plan.wrong_clocks:
        SkewedClock(job.plan.seed, job.who, time.time).install()
    logger = logging.getLogger("rqfast")
    logger.addHandler(logging.FileHandler(folder.log(job.who), encoding="utf-8", delay=True))
    logger.propagate = False
    with Journal(folder.journal(job.who)) as journal:
        try:
            if job.who.startswith("s"):
                asyncio.run(Subscriber(job).run(journal))
            elif job.who.startswith("b"):
                run_bulk_producers(job.plan, journal, partial(transport_options, job.plan.url))
            else:
                _run_blocking(job, journal, folder)
        except Exception as error:
            log.exception("%s cannot continue", job.who)
            journal.write({"event": "failed", "error": f"{type(error).__name__}: {error}"})
            sys.exit(1)


def _run_blocking(job: Job, journal: Journal, folder: RunFolder) -> None:
    plan = job.plan
    options = transport_options(plan.url, plan.timeout)
    options["compress"] = job.compresses
    while not folder.has_signal(job.stop_signal):
        try:
            transport = connect(plan.url, queue=plan.queue, create=False, **options)
        except Unavailable, OutcomeUnknown:
            time.sleep(RETRY_SECONDS)
            continue
        with transport:
            journal.write({"event": "ready"})
            if job.who.startswith("p"):
                ForkingPublisher(job, transport, journal).run()
            else:
                Worker(job, Recorder(job.who, transport, journal)).run()
        return


def transport_options(url: str, timeout: float, opening: float = 5) -> dict[str, Any]:
    """Return the options of a transport whose calls and whose opening have these timeouts (seconds)."""
    return parse_database_url(url).short_waits(round(opening), timeout=timeout, busy_timeout=timeout)


class _Client:
    def __init__(self, job: Job) -> None:
        self._job = job
        self._plan = job.plan
        self._folder = RunFolder(job.plan.folder)
        self._random = random.Random(f"{job.plan.seed} {job.who}")

    def _choose(self, weights: dict[T, int]) -> T:
        return self._random.choices(tuple(weights), tuple(weights.values()))[0]


class Publisher(_Client):
    """Publishes to its own groups until the signal "drain"."""

    def __init__(self, job: Job, recorder: Recorder) -> None:
        super().__init__(job)
        self._recorder = recorder
        self._ids = count(1)
        self._compresses = job.compresses
        limited = [group.startswith(LIMITED_PREFIX) for group in job.groups]
        weight = LIMITED_SHARE / max(LIMITED_SHARE, sum(limited) * job.plan.publishers)
        self._weights = list(accumulate(weight if is_limited else 1.0 for is_limited in limited))

    def run(self) -> None:
        while not self._folder.has_signal("drain"):
            self._step()

    def _step(self) -> None:
        if self._folder.has_signal("slow"):
            time.sleep(POLL_SECONDS)
        elif self._random.random() < LONE_SHARE:
            for _ in range(LONE_MESSAGES):
                if not self._folder.has_signal("drain"):
                    self._publish([self._item()], is_batch=False)
        elif self._random.random() < 0.3:
            self._publish([self._item()], is_batch=False)
        else:
            size = max(1, round(self._random.choice(PUBLISH_SIZES) * self._plan.batch))
            self._publish([self._item() for _ in range(size)], is_batch=True)

    def _item(self) -> Item:
        name = f"{self._job.who}#{next(self._ids)}"
        is_large = self._random.random() < LARGE_SHARE
        content = {"lines": order_lines(self._random)} if is_large else {"text": "x" * self._random.randrange(64)}
        delay = round(self._random.uniform(0.02, 0.4), 3) if self._random.random() < 0.05 else 0.0
        [group] = self._random.choices(self._job.groups, cum_weights=self._weights)
        return Item(name, group, orjson.dumps({"id": name, **content}), delay, is_large and self._compresses)

    def _publish(self, items: Sequence[Item], *, is_batch: bool) -> None:
        """Publish messages. Retry those that were not applied, and those that a dedup id makes safe to retry."""
        dedup = self._random.random() < 0.5
        for trial in count(1):
            result, published = self._recorder.publish(items, trial, dedup=dedup, is_batch=is_batch)
            items = items[published:]
            if result == DONE or not items or self._folder.has_signal("drain"):
                return
            if result != REFUSED and (not dedup or self._random.random() < 0.3):
                return
            time.sleep(RETRY_SECONDS)


class ForkingPublisher(Publisher):
    """A publisher whose children publish next to it. Each child has its own journal."""

    def __init__(self, job: Job, transport: Transport[Any], journal: Journal) -> None:
        super().__init__(job, Recorder(job.who, transport, journal))
        self._transport = transport
        self._journal = journal
        self._child = ""

    def run(self) -> None:
        forks, numbers = Forks(self._plan.fork_every), count(1)
        while not self._folder.has_signal("drain"):
            if forks.is_due:
                self._record_child()
                self._child = f"{self._job.who}-child{next(numbers)}"
                forks.start(self._run_child)
            self._step()
        forks.join()
        self._record_child()

    def _record_child(self) -> None:
        if self._child:
            self._journal.write({"event": "child ended", "child": self._child})

    def _run_child(self) -> None:
        """Publish on the inherited transport. Stop at the first error, because the driver may be waiting."""
        with Journal(self._folder.journal(self._child)) as journal:
            child = Publisher(replace(self._job, who=self._child), Recorder(self._child, self._transport, journal))
            for _ in range(CHILD_PUBLISHES):
                if child._recorder.publish([child._item()], 1, dedup=False, is_batch=False)[0] != DONE:
                    return
                time.sleep(POLL_SECONDS)
        if self._random.random() < 0.5:
            self._transport.close()


class Worker(_Client):
    """Claims and settles messages in all possible ways until the signal "stop"."""

    def __init__(self, job: Job, recorder: Recorder) -> None:
        super().__init__(job)
        self._recorder = recorder
        self._done: dict[int, Lease[Any]] = {}
        self._late: list[tuple[float, Lease[Any]]] = []
        self._dead: list[int] = []
        self._run_share = FIRST_RUN_SHARE
        # The ways to settle messages, with weights.
        self._settlements: dict[Callable[[Leases], object], int] = {
            self._ack_later: 300,
            lambda leases: self._settle_each("ack", leases): 120,
            lambda leases: self._recorder.settle("ack_many", leases): 100,
            lambda leases: self._settle_each("nack", leases, 0): 90,
            lambda leases: self._settle_each("nack", leases, self._up_to(0.3)): 70,
            lambda leases: self._recorder.settle("nack_many", leases, 0): 60,
            lambda leases: self._settle_each("defer", leases, self._up_to(0.3)): 80,
            self._extend: 80,
            self._dead_letter: 50,
            self._settle_after_lease: 50,
        }

    def run(self) -> None:
        """Claim and settle messages. During "drain", only acknowledge them."""
        while not self._folder.has_signal("stop"):
            draining = self._folder.has_signal("drain")
            self._settle_late(settle_all=draining)
            if not draining and self._random.random() < LONE_SHARE:
                self._work_alone()
            is_run = not draining and self._random.random() < self._run_share
            leases = self._claim(draining=draining, is_run=is_run)
            if is_run and len(leases) > 1:
                self._run_share = RUN_SHARE
            while leases and self._folder.has_signal("hold"):
                time.sleep(POLL_SECONDS)
            if draining:
                self._ack_later(leases)
            elif is_run and leases:
                self._work_run(leases)
            else:
                self._work(leases)
            if self._dead and (draining or self._random.random() < 0.1):
                self._recorder.redrive(self._dead)
                self._dead = []
        self._ack_done()

    def _claim(self, *, draining: bool, is_run: bool) -> Leases:
        """Claim messages, and acknowledge the finished ones in the same transaction or before it."""
        visibility = self._plan.visibility
        if not draining and self._random.random() < 0.1:
            visibility = self._up_to(1.1) + MIN_VISIBILITY
        if len(self._done) > 1 and self._random.random() < 0.3:
            self._ack_done()
        done = list(self._done.values())
        self._done.clear()
        prefix = "" if draining else self._choose(CLAIM_PREFIXES)
        if not is_run and len(done) <= 1 and self._random.random() < 0.3:
            result, leases = self._recorder.claim(visibility, done[0] if done else None, prefix)
        else:
            limit = max(1, round(self._choose(CLAIM_SIZES) * self._plan.batch))
            result, leases = self._recorder.claim_many(visibility, limit, done, prefix, is_run=is_run)
        if result == LOST and len(done) > 1:
            self._recorder.settle("ack_many", done)
        elif result not in (DONE, LOST):
            self._ack_later(done)
            time.sleep(RETRY_SECONDS)
        return leases

    def _work(self, leases: Leases) -> None:
        if leases and self._random.random() < 0.05:
            time.sleep(self._up_to(0.02))
        rest = self._random.sample(leases, len(leases))
        for _ in range(MIXED_PARTS):
            if rest:
                settle = self._choose(self._settlements)
                size = self._random.randint(1, MIXED_SIZE)
                settle(rest[:size])
                rest = rest[size:]
        self._ack_later(rest)

    def _work_alone(self) -> None:
        """Claim and settle one message at a time. Stop at the first claim that fails or finds nothing."""
        self._ack_done()
        done: Leases = []
        for _ in range(LONE_MESSAGES):
            result, leases = self._recorder.claim(self._plan.visibility, done[0] if done else None, waits=False)
            if result in (DONE, LOST):
                done = leases
            if not leases:
                break
            action = self._choose(LONE_WEIGHTS)
            if action == "extend":
                self._recorder.settle(action, leases, self._plan.visibility)
            elif action in ("ack", "nack"):
                self._recorder.settle(action, leases)
                done = []
        self._ack_later(done)

    def _work_run(self, run: Leases) -> None:
        """Settle a run in order. After a failed call, let the rest lapse, because its acks could skip a message."""
        action = self._choose(RUN_WEIGHTS)
        if action == "ack":
            self._ack_later(run)
            return
        at = self._random.randrange(len(run))
        if at and self._recorder.settle("ack_many", run[:at]) != DONE:
            return
        settle = self._recorder.settle
        if action == "dead_letter":
            self._dead.append(run[at].seq)
            if settle("dead_letter", [run[at]], "at random") == DONE:
                self._ack_later(run[at + 1 :])
        elif action == "extend":
            settle("extend", [run[-1]], self._plan.visibility)
            self._ack_later(run[at:])
        elif action != "lapse":
            settle("defer" if action == "defer" else "nack", [run[at]], 0 if action == "nack" else self._up_to(0.3))

    def _settle_each(self, method: str, leases: Leases, *arguments: Any) -> None:
        """Settle the first lease alone, and the other ones in one call."""
        self._recorder.settle(method, leases[:1], *arguments)
        if len(leases) > 1:
            self._recorder.settle(f"{method}_many", leases[1:], *arguments)

    def _extend(self, leases: Leases) -> None:
        if len(leases) > 1:
            self._recorder.settle("extend_many", leases, self._plan.visibility)
        else:
            self._recorder.settle("extend", leases, self._up_to(1.0) + MIN_VISIBILITY)
        self._ack_later(leases)

    def _dead_letter(self, leases: Leases) -> None:
        self._recorder.settle("dead_letter_many" if len(leases) > 1 else "dead_letter", leases, "at random")
        self._dead += [lease.seq for lease in leases]

    def _settle_after_lease(self, leases: Leases) -> None:
        """Keep some messages until about the end of their leases."""
        free = max(0, MAX_LATE - len(self._late))
        now = time.monotonic()
        self._late += [(now + lease.remaining() + self._up_to(1.0) - 0.1, lease) for lease in leases[:free]]
        self._ack_later(leases[free:])

    def _settle_late(self, *, settle_all: bool) -> None:
        now = time.monotonic()
        due = [lease for at, lease in self._late if settle_all or at <= now]
        self._late = [(at, lease) for at, lease in self._late if not settle_all and at > now]
        methods = (("ack",), ("ack",), ("nack", 0), ("defer", 0.1), ("extend", 0.5))
        for lease in due:
            method, *arguments = self._random.choice(methods)
            result = self._recorder.settle(method, [lease], *arguments)
            if result == DONE and method == "extend":
                self._recorder.settle("ack", [lease])

    def _ack_later(self, leases: Leases) -> None:
        """Acknowledge messages with the next claim. Of two leases of a message, only the newer one counts."""
        self._done |= {lease.seq: lease for lease in leases}

    def _ack_done(self) -> None:
        if self._done:
            self._recorder.settle("ack_many", list(self._done.values()))
            self._done.clear()

    def _up_to(self, seconds: float) -> float:
        return round(self._random.uniform(0.0, seconds), 3)


class InjectedError(Exception):
    """An error that a handler raises at random."""


class Subscriber(_Client):
    """Runs a `Worker` that subscribes to all groups or to a prefix, until the signal "stop".

    Of six subscribers, the second has `batch=` and `run=`, and the fourth has `run=`.
    """

    def __init__(self, job: Job) -> None:
        super().__init__(job)
        self._claim_name = {2: WORKER_BATCH, 4: WORKER_RUN}.get(job.number % 6, "claim_many")
        self._effects = EffectTable(job.plan)
        self._draining = False
        # The names of the messages that fail each call until they are alone in it.
        self._failing: set[str] = set()

    async def run(self, journal: Journal) -> None:
        transport = await self._open()
        if transport is None:
            return
        async with transport:
            journal.write({"event": "ready"})
            name = self._job.who
            has_defaults = self._job.number % 3 == 0
            prefix = self._choose(DEFAULT_SUBSCRIBER_PREFIXES if has_defaults else SUBSCRIBER_PREFIXES)
            RecordedTransport(transport, journal, prefix, self._claim_name)
            plan = self._plan
            worker = SubscriptionWorker(transport, name=name, visibility=plan.visibility)
            if not has_defaults:
                worker.concurrency = max(1, min(plan.batch // 2, plan.groups // 8))  # Leave most groups to the workers.
            if self._claim_name == WORKER_BATCH:
                worker.concurrency = 2
                batch = max(2, plan.batch // 4)
                worker.subscriber(prefix=prefix or None, batch=batch, run=min(batch, MAX_RUN))(self._handle_batch)
            elif self._claim_name == WORKER_RUN:
                worker.concurrency = min(worker.concurrency or 1, 8)
                worker.subscriber(prefix=prefix or None, run=MAX_RUN)(self._handle)
            else:
                worker.subscriber(prefix=prefix or None)(self._handle)
            serving = asyncio.ensure_future(worker.serve())
            forks = Forks(plan.fork_every)
            # Wait before looking for the signal, because `stop` has no effect before the worker runs.
            while not (await asyncio.wait((serving,), timeout=RETRY_SECONDS))[0]:
                if self._folder.has_signal("stop"):
                    worker.stop()
                    break
                self._draining = self._folder.has_signal("drain")
                if forks.is_due:
                    # The child only ends. The worker must keep its leases and its calls in flight.
                    forks.start(lambda: None)
            await serving
            forks.join()

    async def _open(self) -> AsyncTransport[Any] | None:
        plan = self._plan
        options = transport_options(plan.url, plan.timeout)
        while not self._folder.has_signal("stop"):
            try:
                return await connect_async(plan.url, queue=plan.queue, create=False, **options)
            except Unavailable, OutcomeUnknown:
                await asyncio.sleep(RETRY_SECONDS)
        return None

    async def _handle(self, event: dict[str, Any], ctx: Context) -> Outcome:
        if self._draining:
            return Ack()
        if self._random.random() < 0.05:
            await asyncio.sleep(self._random.uniform(0.0, 0.02))
        outcome = self._choose(OUTCOME_WEIGHTS)
        if outcome == "raise":
            raise InjectedError(f"message {ctx.id}")
        if outcome == "long":
            await self._take_long()
        if outcome == "ack" and self._claim_name == WORKER_RUN and self._random.random() < EFFECT_SHARE:
            return self._commit([event])
        return self._outcome(outcome)

    async def _handle_batch(self, events: list[Any]) -> Outcome | list[Outcome]:
        action = "commit" if self._draining else self._choose(BATCH_WEIGHTS)
        names = [event["id"] for event in events if event is not None]
        if action == "raise" and names and self._failing.isdisjoint(names):
            self._failing.add(self._random.choice(names))
        if failing := self._failing.intersection(names):
            if len(events) == 1:
                self._failing -= failing
            raise InjectedError(f"message {min(failing)}")
        if action == "each":
            return [self._outcome(self._choose(OUTCOME_WEIGHTS)) for _ in events]
        if action == "long":
            await self._take_long()
        return Ack() if action == "ack" else self._commit(events)

    async def _take_long(self) -> None:
        """Take about as long as the lease, so that the worker must extend it."""
        await asyncio.sleep(self._plan.visibility * self._random.uniform(0.6, 1.3))

    def _commit(self, events: list[Any]) -> Ack:
        return Ack(with_statements=[self._effects.insert(events)])

    def _outcome(self, outcome: str) -> Outcome:
        delay = round(self._random.uniform(0.01, 0.3), 3)
        outcomes: dict[str, Outcome] = {
            "retry": Retry(),
            "park": Retry(delay),
            "later": RetryAfter(delay),
            "dead": Dead("at random"),
        }
        return outcomes.get(outcome, Ack())
