"""Starts the processes of a run, kills and replaces some of them, and stops them at the end."""

from __future__ import annotations

import multiprocessing
import random
import signal
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from multiprocessing.context import SpawnProcess
from typing import Self

from .clients import Job, run_client
from .errors import SoakError
from .journal import JournalMonitor, RunFolder

READY_SECONDS = 60.0
KILL_SECONDS = 20.0
POLL_SECONDS = 0.05


@dataclass(frozen=True, slots=True)
class Kill:
    """A killed process.

    Attributes:
        at: when (ns of `time.monotonic_ns`).
        leases: how many messages its last claim returned.
    """

    at: int
    who: str
    leases: int = 0


class ProcessSlot:
    """A process, and its replacement after a kill.

    Attributes:
        who: the name of the current process.
        monitors: the journals of all its processes. The last one is the current one.
    """

    def __init__(self, job: Job) -> None:
        self.job = job
        self.has_ended = False
        self.monitors: list[JournalMonitor] = []
        self.start()

    def start(self) -> None:
        self.who = f"{self.job.who}-{len(self.monitors) + 1}"
        self.monitor = JournalMonitor(RunFolder(self.job.plan.folder).journal(self.who))
        self.monitors.append(self.monitor)
        job = replace(self.job, who=self.who)
        spawn = multiprocessing.get_context("spawn")
        self.process: SpawnProcess = spawn.Process(target=run_client, args=(job,), name=self.who, daemon=True)
        # A terminal sends Ctrl-C to all processes, but only the parent should react.
        before = signal.signal(signal.SIGINT, signal.SIG_IGN)
        try:
            self.process.start()
        finally:
            signal.signal(signal.SIGINT, before or signal.SIG_DFL)

    def kill(self) -> Kill:
        """Kill the process with SIGKILL and wait until it has ended."""
        at = time.monotonic_ns()
        self.process.kill()
        self.process.join(KILL_SECONDS)
        if self.process.is_alive():
            raise SoakError(f"{self.who} did not end within {KILL_SECONDS:g} s after SIGKILL")
        self.monitor.update()
        return Kill(at, self.who, self.monitor.leases)


class ProcessGroup:
    """The processes of a run. They run inside the `with` block.

    Attributes:
        slots: one for each job.
        dead: processes that ended unexpectedly, with the reason.
    """

    def __init__(self, jobs: Sequence[Job], folder: RunFolder, rng: random.Random) -> None:
        self._jobs = jobs
        self._folder = folder
        self._random = rng
        self.slots: list[ProcessSlot] = []
        self.kills: list[Kill] = []
        self.dead: list[str] = []

    def __enter__(self) -> Self:
        try:
            for job in self._jobs:
                self.slots.append(ProcessSlot(job))
        except BaseException:
            self._end()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._end()

    @property
    def published(self) -> int:
        return sum(monitor.published for slot in self.slots for monitor in slot.monitors)

    @property
    def done(self) -> int:
        return sum(monitor.done for slot in self.slots for monitor in slot.monitors)

    def update(self) -> None:
        """Read the journals, and find processes that ended too early or with an error."""
        for slot in self.slots:
            code = slot.process.exitcode
            slot.monitor.update()
            if code is None or slot.has_ended:
                continue
            if code or not self._folder.has_signal(slot.job.stop_signal):
                slot.has_ended = True
                self.dead.append(f"{slot.who} ended with exit code {code}: {slot.monitor.error or 'unknown reason'}")

    def wait_for(self, what: str, condition: Callable[[], bool]) -> None:
        """Wait until a condition is true.

        Raises:
            SoakError: A process ended, or it took too long.
        """
        deadline = time.monotonic() + READY_SECONDS
        while not condition():
            self.update()
            if self.dead:
                raise SoakError(f"a process ended too early: {self.dead[0]}")
            if time.monotonic() > deadline:
                raise SoakError(f"waited {READY_SECONDS:g} s for {what}")
            time.sleep(POLL_SECONDS)

    def choose(self) -> ProcessSlot:
        """Choose a random process. One in four is a publisher or a bulk producer."""
        wants_publisher = self._random.random() < 0.25
        return self._random.choice([slot for slot in self.slots if slot.job.publishes == wants_publisher])

    def kill(self, slot: ProcessSlot) -> Kill:
        """Kill a process and start another one in its place."""
        kill = slot.kill()
        self.kills.append(kill)
        slot.process.close()
        slot.start()
        return kill

    def wait_publishers(self, seconds: float) -> None:
        """After the signal "drain", wait for the publishers to end. Kill those that do not."""
        for slot in _running_after(seconds, [slot for slot in self.slots if slot.job.publishes]):
            self.kills.append(slot.kill())
            slot.has_ended = True

    def stop(self, seconds: float) -> None:
        """Stop all processes. Those that do not end in time are added to `dead`."""
        self._folder.send_signal("stop")
        for slot in _running_after(seconds, self.slots):
            self.dead.append(f"{slot.who} was still running {seconds:g} s after the signal to stop")
        self.update()

    def _end(self) -> None:
        for slot in self.slots:
            with suppress(ValueError):  # The process is closed, or still ending.
                slot.process.kill()
                slot.process.join(KILL_SECONDS)
                slot.process.close()


def _running_after(seconds: float, slots: Sequence[ProcessSlot]) -> list[ProcessSlot]:
    """Wait for processes to end. Return those that are still running after this time."""
    deadline = time.monotonic() + seconds
    for slot in slots:
        slot.process.join(max(0.0, deadline - time.monotonic()))
    return [slot for slot in slots if slot.process.is_alive()]
