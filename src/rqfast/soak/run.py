"""Runs a soak or the demo: several processes use a new queue, some are killed, and the history is checked.

The first process that a soak kills is a worker that holds leases.
"""

from __future__ import annotations

import asyncio
import gc
import logging
import random
import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Protocol

from ..arguments.database_url import parse_database_url
from ..errors import RqfastError, SchemaError
from ..maintenance.schema_admin import drop_queue
from ..transport.connect import connect
from .checker import CheckResult, check
from .clients import Job, transport_options
from .coverage import Coverage, Rates, Stall, measure_coverage, measure_rates, measure_stalls
from .effects import EffectTable
from .errors import SoakError
from .faults import CLOCKS_STEPPED, Fault, read_faults, steps_between
from .flights import MessageFile
from .journal import DONE, SECOND, Journal, RunFolder
from .plan import LIMITED_PREFIX, MAX_RATE, RUNNING_LIMITS, Plan
from .processes import Kill, ProcessGroup
from .recorder import Recorder
from .schedules import Schedules
from .timelines import QueueHistory

log: logging.Logger = logging.getLogger("rqfast.soak")

DRIVER = "driver"
POLL_SECONDS = 0.1
STATS_SECONDS = 2.0
MAX_DEAD_LETTERS = 100
OPENING_SECONDS = 30.0
# The first answer must come sooner, because the URL may be wrong.
FIRST_ANSWER_SECONDS = 5.0
DEMO_BATCH = 1000


class ProgressListener(Protocol):
    """Receives the progress of a run."""

    def begin(self, phase: str, total: float | None = None) -> None:
        """A phase begins. `total` is its size in seconds or messages, if it is known."""

    def update(self, completed: float, published: int, done: int) -> None:
        """Report the progress of the last phase with a size, and the published and acknowledged messages."""

    def killed(self, kill: Kill) -> None:
        """A process was killed."""


@dataclass(frozen=True, slots=True)
class Result:
    """The result of a run.

    Attributes:
        dead: processes that ended unexpectedly, with the reason.
        seconds: the duration, without the check.
    """

    plan: Plan
    checked: CheckResult
    coverage: Coverage
    rates: Rates
    stalls: Sequence[Stall]
    kills: Sequence[Kill]
    faults: Sequence[Fault]
    dead: Sequence[str]
    seconds: float

    @property
    def passed(self) -> bool:
        return self.checked.passed and not self.dead


def run(plan: Plan, listener: ProgressListener) -> Result:
    """Run a soak or the demo.

    Raises:
        SoakError: The run is impossible, or did not finish.
        RqfastError: The queue failed.
        OSError: A file cannot be read or written.
    """
    plan.check()
    began = time.monotonic()
    clock_offset = time.time() - began
    create_queue(plan)
    try:
        load = _Load(plan, listener)
        load.run()
        seconds = time.monotonic() - began
        listener.begin("Checking the history")
        gc.disable()  # The history has millions of objects, and none of them is garbage.
        history = QueueHistory(RunFolder(plan.folder).calls())
    finally:
        gc.enable()
        if not plan.keep:
            _drop_queue(plan)
    faults = [Fault(round(at * SECOND), CLOCKS_STEPPED, "") for at in load.clock_steps]
    faults += [] if plan.faults is None else read_faults(plan.faults, clock_offset)
    coverage = measure_coverage(history, {kill.who for kill in load.processes.kills})
    # Until now, the progress lacked the calls whose result only the history shows.
    listener.update(coverage.done, coverage.messages, coverage.done)
    return Result(
        plan=plan,
        checked=check(history, timeout=round(plan.timeout * SECOND), has_limit=plan.source is None),
        coverage=coverage,
        rates=measure_rates(history),
        stalls=measure_stalls(history, faults),
        kills=load.processes.kills,
        faults=sorted(faults, key=lambda fault: fault.at),
        dead=load.processes.dead,
        seconds=seconds,
    )


def new_queue_name(prefix: str) -> str:
    """Return a name that no other queue has."""
    return f"{prefix}_{secrets.token_hex(4)}"


def create_queue(plan: Plan) -> None:
    """Create the queue. Raise SoakError if it exists, because a run must not touch the messages of others."""
    options = partial(transport_options, plan.url, max(plan.timeout, OPENING_SECONDS))
    with suppress(SchemaError):
        connect(plan.url, queue=plan.queue, create=False, **options(FIRST_ANSWER_SECONDS)).close()
        raise SoakError(f"queue {plan.queue!r} already exists; choose the name of a new queue")
    with connect(plan.url, queue=plan.queue, **options(OPENING_SECONDS)) as transport:
        if plan.source is None:
            for prefix, running in RUNNING_LIMITS.items():
                transport.limit(prefix, running, rate=MAX_RATE if prefix == LIMITED_PREFIX else None)
        if plan.has_effects:
            EffectTable(plan).create(transport)


def _drop_queue(plan: Plan) -> None:
    """Drop the queue. An error is only logged, because it must not hide the result of the run."""
    if plan.has_effects:
        options = transport_options(plan.url, plan.timeout)
        try:
            with connect(plan.url, queue=plan.queue, create=False, **options) as transport:
                EffectTable(plan).drop(transport)
        except RqfastError as error:
            log.warning("cannot drop the table of effects: %s", error)
    try:
        asyncio.run(drop_queue(parse_database_url(plan.url), plan.queue))
    except RqfastError as error:
        log.warning("cannot drop queue %r: %s", plan.queue, error)


def record_final_state(recorder: Recorder, seconds: float, effects: EffectTable | None = None) -> None:
    """Record the statistics, messages, dead letters and effects at the end. Repeat each call until it succeeds.

    Raises:
        SoakError: The queue did not answer in this time.
    """
    calls: list[tuple[str, Callable[[], bool]]] = [
        ("stats()", lambda: recorder.stats() is not None),
        ("the list of messages", recorder.list_messages),
        ("the list of dead letters", recorder.list_dead_letters),
    ]
    if effects is not None:
        calls.append(("the list of effects", partial(recorder.list_effects, effects)))
    deadline = time.monotonic() + seconds
    for name, succeeds in calls:
        while not succeeds():
            if time.monotonic() > deadline:
                raise SoakError(f"waited {seconds:g} s for {name} at the end, but the queue did not answer")
            time.sleep(POLL_SECONDS)


class _Load:
    """Puts load on the queue, and drains it at the end."""

    def __init__(self, plan: Plan, listener: ProgressListener) -> None:
        self._plan = plan
        self._listener = listener
        self._random = random.Random(plan.seed)
        self._folder = RunFolder(plan.folder)
        self._last_stats = (0, 0, 0)
        self._published = 0
        self.clock_steps: list[float] = []
        self.processes = ProcessGroup(_jobs(plan), self._folder, self._random)

    def run(self) -> None:
        """Run all processes, and record the final state of the queue.

        Raises:
            SoakError: A process did not start, or the queue did not answer at the end.
        """
        plan = self._plan
        options = transport_options(plan.url, plan.timeout, OPENING_SECONDS)
        with (
            Journal(self._folder.journal(DRIVER)) as journal,
            connect(plan.url, queue=plan.queue, create=False, **options) as transport,
        ):
            recorder = Recorder(DRIVER, transport, journal)
            if plan.source is not None:
                self._publish_file(plan.source, recorder)
                self._folder.send_signal("drain")
            # Random kills can all miss the leases, so the first kill is not left to chance.
            kills_holder = plan.source is not None or plan.kill_every > 0
            if kills_holder:
                self._folder.send_signal("hold")
            schedules = None if plan.source else Schedules(transport, journal, OPENING_SECONDS)
            # Nothing limits the backlog yet, and the load would slow down the processes that still start.
            self._folder.send_signal("slow")
            with self.processes:
                slots = self.processes.slots
                self.processes.wait_for(
                    "all processes to open the queue", lambda: all(slot.monitor.is_ready for slot in slots)
                )
                self._folder.clear_signal("slow")
                if kills_holder:
                    self._kill_holder()
                if schedules is not None:
                    self._soak(recorder)
                    schedules.end()
                self._drain(recorder)
                self.processes.stop(plan.timeout * 2 + plan.visibility)
                self._update(self.processes.done)
                record_final_state(recorder, OPENING_SECONDS, EffectTable(plan) if plan.has_effects else None)

    def _publish_file(self, source: MessageFile, recorder: Recorder) -> None:
        self._listener.begin(f"Publishing {source.count:,} messages", source.count)
        items = source.items()
        while batch := list(islice(items, DEMO_BATCH)):
            result, count = recorder.publish(batch, 1, dedup=False)
            self._published += count
            if result != DONE:
                raise SoakError(f"only {self._published:,} of {source.count:,} messages were published: {result}")
            self._listener.update(self._published, self._published, 0)

    def _kill_holder(self) -> None:
        """Kill a worker that has claimed messages. Because of the signal "hold", it cannot acknowledge them."""
        slots = [slot for slot in self.processes.slots if slot.job.who.startswith("w")]
        self.processes.wait_for("a worker to claim messages", lambda: any(slot.monitor.leases for slot in slots))
        self._listener.killed(self.processes.kill(next(slot for slot in slots if slot.monitor.leases)))
        self._folder.clear_signal("hold")

    def _soak(self, recorder: Recorder) -> None:
        seconds = self._plan.minutes * 60
        self._listener.begin(f"Soaking for {seconds:g} s", seconds)
        began = time.monotonic()
        next_kill, next_stats = began + self._until_kill(), began
        while (now := time.monotonic()) < began + seconds and not self.processes.dead:
            self._update(now - began)
            if now >= next_kill:
                self._listener.killed(self.processes.kill(self.processes.choose()))
                next_kill = time.monotonic() + self._until_kill()
            if now >= next_stats:
                stats = recorder.stats()
                if stats is not None:
                    self._last_stats = (stats.messages, self.processes.published, self.processes.done)
                    if stats.dead > MAX_DEAD_LETTERS:
                        recorder.redrive()
                next_stats = time.monotonic() + STATS_SECONDS
            time.sleep(POLL_SECONDS)
        if self._plan.wrong_clocks:
            self.clock_steps = steps_between(began, time.monotonic())

    def _update(self, completed: float) -> None:
        """Report the progress, and slow down the publishers if too many messages wait."""
        processes = self.processes
        processes.update()
        self._listener.update(completed, self._published + processes.published, processes.done)
        # Count from the last stats(). A total would be wrong, because calls with an unknown result may be applied.
        messages, published, done = self._last_stats
        if messages + (processes.published - published) - (processes.done - done) > self._plan.backlog:
            self._folder.send_signal("slow")
        else:
            self._folder.clear_signal("slow")

    def _drain(self, recorder: Recorder) -> None:
        """Wait until the queue is empty, or does not change any more."""
        self._folder.send_signal("drain")
        self.processes.wait_publishers(self._plan.timeout * 2)
        self.processes.update()
        self._listener.begin("Draining the queue", self._published + self.processes.published)
        last, changed = (0, 0), time.monotonic()
        while time.monotonic() < changed + self._plan.drain:
            self._update(self.processes.done)
            stats = recorder.stats()
            if stats is not None:
                if not stats.messages and not stats.dead:
                    return
                if stats.dead:
                    recorder.redrive()
                if (stats.messages, stats.dead) != last:
                    last, changed = (stats.messages, stats.dead), time.monotonic()
            time.sleep(POLL_SECONDS)

    def _until_kill(self) -> float:
        every = self._plan.kill_every
        return self._random.uniform(0.5, 1.5) * every if every else self._plan.minutes * 60 + 1


def _jobs(plan: Plan) -> list[Job]:
    groups = [f"g{number}" for number in range(plan.groups)]
    return [
        *(Job(plan, f"p{n + 1}", tuple(groups[n :: plan.publishers])) for n in range(plan.publishers)),
        *(Job(plan, f"w{n + 1}") for n in range(plan.workers)),
        *(Job(plan, f"s{n + 1}") for n in range(plan.subscribers)),
        *(Job(plan, f"b{n + 1}") for n in range(plan.bulk_producers)),
    ]
