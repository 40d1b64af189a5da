"""A load that uses every queue operation, records every call and checks the history.

Publishers and workers of the soak test run in threads, or in processes whose wall clocks are wrong.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Any

from rqfast.soak.checker import check
from rqfast.soak.clients import Job, Publisher, Worker
from rqfast.soak.journal import (
    REFUSED,
    SECOND,
    UNKNOWN,
    Call,
    Journal,
    JournalMonitor,
    RunFolder,
)
from rqfast.soak.plan import Plan
from rqfast.soak.recorder import Recorder
from rqfast.soak.timelines import QueueHistory
from tests.support.cluster import wait_until
from tests.support.processes import ChildProcess, Skew
from tests.support.views import Address, View, open_address

BACKLOG = 300
LONGEST_TIMEOUT = 30 * SECOND
HOUR = 3600.0


class Crew:
    """Workers and publishers of a queue. Publishers do not share groups.

    Args:
        folder: an empty folder for journals.
        groups: per publisher.
        visibility: duration of most leases (seconds).
    """

    def __init__(
        self, folder: Path, *, publishers: int = 2, workers: int = 3, groups: int = 4, visibility: float = 4.0
    ) -> None:
        folder.mkdir(exist_ok=True)
        self.folder = RunFolder(folder)
        self.errors: list[BaseException] = []
        self.calls: list[Call] = []
        self.started = time.monotonic_ns()
        # With a given view, url, queue and timeout are not used.
        job = partial(Job, Plan(url="", queue="", folder=folder, visibility=visibility))
        self._publishers = [
            job(who=f"publisher-{number}", groups=tuple(f"g{number}-{group}" for group in range(groups)))
            for number in range(publishers)
        ]
        self._workers = [job(who=f"worker-{number}") for number in range(workers)]
        self._monitors = [JournalMonitor(folder / f"{one.who}.jsonl") for one in (*self._publishers, *self._workers)]
        self._threads: list[threading.Thread] = []
        self._processes: list[Any] = []
        self._counting = threading.Lock()

    # -- life --------------------------------------------------------------------------------------------------

    def start(self, open_view: Callable[[], View]) -> None:
        """Start all in threads. Publishers share one transport, workers another."""
        publishing, working = open_view(), open_view()
        for job in self._publishers:
            self._thread(job.who, partial(_publish, job, publishing))
        for job in self._workers:
            self._thread(job.who, partial(_work, job, working))
        self._thread("keeper", self._keep)

    def start_processes(self, address: Address, skews: Sequence[float]) -> None:
        """Start each in its own process. Wall clocks are off by `skews` seconds, in turn, and are stepped."""
        for number, job in enumerate((*self._publishers, *self._workers)):
            work = _publish if job in self._publishers else _work
            process = ChildProcess(
                target=_in_process, args=(work, job, address, skews[number % len(skews)]), daemon=True
            )
            process.start()
            self._processes.append(process)
        self._thread("keeper", self._keep)

    def wait_done(self, more: int, timeout: float = 60) -> None:
        """Wait until `more` further messages are acked."""
        self._wait(1, more, "acknowledgements", timeout)

    def wait_published(self, more: int, timeout: float = 60) -> None:
        """Wait until `more` further messages are published, so the publishers' transport was used too."""
        self._wait(0, more, "published messages", timeout)

    def wait_ended(self, before: int) -> None:
        """Wait until all calls that began before this time (ns) have ended."""
        wait_until(
            "the calls in flight to end",
            lambda: all(call.ended is not None for call in self.folder.calls() if call.begun <= before),
            every=0.1,
        )

    def _wait(self, which: int, more: int, what: str, timeout: float) -> None:
        before = self.counts()[which]
        wait_until(
            lambda: f"{more} more {what} (published, done: {self.counts()}; errors {self.errors!r:.500})",
            lambda: self.counts()[which] >= before + more or bool(self.errors),
            timeout,
        )
        assert self.errors == [], f"errors: {self.errors!r:.2000}"

    def finish(self, view: View, timeout: float = 60) -> list[Call]:
        """Drain the queue, stop all and return the checked history."""
        self.folder.send_signal("drain")
        with Journal(self.folder.journal("driver")) as journal:
            recorder = Recorder("driver", view, journal)
            wait_until(
                lambda: f"an empty queue (published, done: {self.counts()}; errors {self.errors!r:.500})",
                lambda: self._is_empty(recorder) or bool(self.errors),
                timeout,
                every=0.1,
            )
            self._end()
            assert self.errors == []
            recorder.stats()
            recorder.list_messages()
            recorder.list_dead_letters()
        self.calls = list(self.folder.calls())
        result = check(QueueHistory(self.calls), timeout=LONGEST_TIMEOUT)
        assert result.passed, [f"{one.rule}: {one.text} {list(map(str, one.calls))}" for one in result.violations]
        assert self.counts()[1] > 0
        return self.calls

    def counts(self) -> tuple[int, int]:
        """Return how many messages were published and acked."""
        with self._counting:
            for monitor in self._monitors:
                monitor.update()
            errors = [monitor.error for monitor in self._monitors if monitor.error]
            self.errors += [AssertionError(error) for error in errors if not self.errors]
            return sum(one.published for one in self._monitors), sum(one.done for one in self._monitors)

    def _is_empty(self, recorder: Recorder) -> bool:
        if any(thread.is_alive() and thread.name.startswith("publisher") for thread in self._threads):
            return False
        if any(process.is_alive() for process in self._processes[: len(self._publishers)]):
            return False
        stats = recorder.stats()
        if stats is not None and stats.dead:
            recorder.redrive()
        return stats is not None and not stats.messages and not stats.dead

    def _end(self) -> None:
        self.folder.send_signal("stop")
        for thread in self._threads:
            thread.join(30)
            assert not thread.is_alive(), f"{thread.name} has not ended"
        for process in self._processes:
            process.join(30)
            process.kill()
            assert process.exitcode == 0 or self.errors, f"a process of the load ended with {process.exitcode}"

    def _thread(self, name: str, step: Callable[[], None]) -> None:
        def run() -> None:
            try:
                step()
            except BaseException as error:
                self.errors.append(error)

        thread = threading.Thread(target=run, name=name, daemon=True)
        self._threads.append(thread)
        thread.start()

    def _keep(self) -> None:
        """Slow publishers down while the backlog is large."""
        while not self.folder.has_signal("stop"):
            published, done = self.counts()
            if published - done > BACKLOG:
                self.folder.send_signal("slow")
            else:
                self.folder.clear_signal("slow")
            time.sleep(0.05)

    # -- results, after `finish` -------------------------------------------------------------------------------

    def told(self, what: str) -> list[Call]:
        """Return publisher and worker calls with this result."""
        return [call for call in self.calls if call.result == what and call.who != "driver"]

    def unsure(self) -> list[Call]:
        """Return the calls whose outcome is unknown or that were not applied."""
        return self.told(UNKNOWN) + self.told(REFUSED)

    def longest(self) -> float:
        """Duration of the longest call (seconds)."""
        return max(lasted(call) for call in self.calls if call.who != "driver")


def lasted(call: Call) -> float:
    """How long a call took (seconds)."""
    return 0.0 if call.ended is None else (call.ended - call.begun) / SECOND


def _publish(job: Job, view: View) -> None:
    folder = RunFolder(job.plan.folder)
    with Journal(folder.journal(job.who)) as journal:
        Publisher(job, Recorder(job.who, view, journal)).run()


def _work(job: Job, view: View) -> None:
    folder = RunFolder(job.plan.folder)
    with Journal(folder.journal(job.who)) as journal:
        Worker(job, Recorder(job.who, view, journal)).run()


def _in_process(work: Callable[[Job, View], None], job: Job, address: Address, skew: float) -> None:
    """Run `work` in a process whose wall clock is off and steps to and fro every 0.2 s."""
    Skew.install(skew)
    view = open_address(address)
    folder = RunFolder(job.plan.folder)

    def step() -> None:
        while not folder.has_signal("stop"):
            Skew.seconds = -Skew.seconds
            time.sleep(0.2)

    threading.Thread(target=step, daemon=True).start()
    work(job, view)
    view.close()
