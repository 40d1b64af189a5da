"""Run a worker in several processes, restart those that die, and restart all when the code changes."""

from __future__ import annotations

import logging
import math
import os
import random
import signal
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from itertools import islice
from pathlib import Path
from types import FrameType

from ...backends.threads import NoThread, start_thread
from ...worker.lifecycle.signals import HANG_UPS, STOP_SIGNALS, catch_hang_up
from ..common.exit_codes import FAILED, OK, USAGE
from ..common.supervised import Child

log = logging.getLogger("rqfast.work")

# All times are in seconds.
POLL_INTERVAL = 0.2
SOURCE_POLL_INTERVAL = 0.5
# The delay before a process is restarted. It doubles while the process keeps dying.
INITIAL_DELAY, MAX_DELAY = 0.5, 30.0
# A process that has run this long gets the initial delay again.
HEALTHY_AFTER = 30.0
# The exit code of a supervised process after its burst, or after its own code called `worker.stop()`. It is not
# replaced.
FINISHED = 11
# The exit code of one that could not start because the database is down. It is always replaced.
NO_DATABASE = 12
# The exit codes after a request to stop. A process that is still starting dies of the signal.
STOPPED = (OK, FINISHED, NO_DATABASE, 128 + signal.SIGINT, *(-number for number in STOP_SIGNALS + HANG_UPS))
# If every process ends this often in a row before its worker has started, the supervisor gives up.
MAX_FAILED_STARTS = 3

# Folders without sources of the user.
IGNORED_FOLDERS = frozenset({"__pycache__", "node_modules", "site-packages", "venv", "build", "dist"})
MAX_FILES = 20_000


class SourceWatcher:
    """Watches the Python files in the working folder and below."""

    def __init__(self) -> None:
        self._root = Path.cwd()
        self._times = self._modification_times()

    def changed(self) -> str | None:
        """Return a file that was changed, added or removed since the last call, or None."""
        before, self._times = self._times, self._modification_times()
        for name in self._times.keys() | before.keys():
            if self._times.get(name) != before.get(name):
                return os.path.relpath(name, self._root)
        return None

    def _modification_times(self) -> dict[str, int]:
        times = {}
        for path in islice(self._files(), MAX_FILES):
            with suppress(OSError):  # The file was removed in the meantime.
                times[path] = os.stat(path).st_mtime_ns
        return times

    def _files(self) -> Iterator[str]:
        for folder, folders, files in os.walk(self._root):
            folders[:] = [name for name in folders if name not in IGNORED_FOLDERS and not name.startswith(".")]
            yield from (os.path.join(folder, name) for name in files if name.endswith(".py"))


class ProcessSlot:
    """A numbered place for one process and its successors."""

    def __init__(self, number: int) -> None:
        self.number = number
        self.process: Child | None = None
        self.started_at = 0.0
        self.restart_at = -math.inf
        self.is_finished = False
        self.metrics_port = 0
        self.failed_starts = 0
        self.releasing: threading.Thread | None = None
        self._delay = INITIAL_DELAY

    def schedule_restart(self, now: float) -> float:
        """Plan the next start and return the delay until then."""
        if now - self.started_at >= HEALTHY_AFTER:
            self._delay = INITIAL_DELAY
        delay = self._delay * random.uniform(0.8, 1.2)
        self._delay = min(MAX_DELAY, self._delay * 2)
        self.process, self.restart_at = None, now + delay
        return delay


class Supervisor:
    """Runs `rqfast work` in several processes.

    Args:
        arguments: The arguments of `rqfast work`.
        count: The number of processes.
        sources: If one of these files changes, all processes are restarted.
        has_metrics: Let each process serve its metrics on a free port.
    """

    def __init__(
        self, arguments: Sequence[str], count: int, sources: SourceWatcher | None, has_metrics: bool = False
    ) -> None:
        self._arguments = ["work", *arguments]
        self._hub: str | None = None
        self._slots = [ProcessSlot(number) for number in range(1, count + 1)]
        self._sources = sources
        self._has_metrics = has_metrics
        self._stops = 0
        self._exit_code = OK
        self._check_sources_at = -math.inf

    def run(self, hub: str | None = None) -> int:
        """Run until a signal comes or all processes have finished. Return the exit code.

        Args:
            hub: The address of a hub for the workers.
        """
        self._hub = hub
        for number in STOP_SIGNALS:
            signal.signal(number, self._request_stop)
        catch_hang_up(self._on_hang_up)
        while not self._stops and not all(slot.is_finished for slot in self._slots):
            self._supervise()
            time.sleep(POLL_INTERVAL)
        self._stop_all()
        return self._exit_code

    def metrics_ports(self) -> dict[int, int]:
        """Return the port of the metrics of each running process by its number."""
        return {slot.number: slot.metrics_port for slot in self._slots if slot.process is not None}

    def _request_stop(self, number: int, frame: FrameType | None) -> None:
        self._stops += 1

    def _on_hang_up(self) -> None:
        # A terminal that closes can send several, so only the first one counts.
        self._stops = self._stops or 1

    def _supervise(self) -> None:
        now = time.monotonic()
        for slot in self._slots:
            if slot.process is not None:
                self._check(slot, slot.process, now)
            # A process in a burst would finish before the messages of the dead one are ready.
            must_wait = "--burst" in self._arguments and slot.releasing is not None and slot.releasing.is_alive()
            if slot.process is None and not slot.is_finished and now >= slot.restart_at and not must_wait:
                self._start(slot, now)
        if self._sources is not None and now >= self._check_sources_at:
            self._check_sources_at = now + SOURCE_POLL_INTERVAL
            changed = self._sources.changed()
            if changed is not None:
                log.info("%s has changed, restarting", changed)
                self._stop_all()
                self._exit_code = OK
                self._slots = [ProcessSlot(slot.number) for slot in self._slots]

    def _start(self, slot: ProcessSlot, now: float) -> None:
        slot.started_at = now
        arguments = self._arguments
        try:
            if self._has_metrics:
                slot.metrics_port = _free_port()
                arguments = [*arguments, "--metrics-port", str(slot.metrics_port)]
            slot.process = Child(arguments, self._hub)
        except OSError as error:  # The machine has no memory, files or processes left. The others go on.
            delay = slot.schedule_restart(now)
            log.warning("cannot start process %d (%s), retrying in %.1f s", slot.number, error, delay)
            if self._all_fail_to_start(slot):
                self._give_up(slot, FAILED)
            return
        log.info("started process %d of %d, pid %d", slot.number, len(self._slots), slot.process.pid)

    def _check(self, slot: ProcessSlot, process: Child, now: float) -> None:
        """If the process has exited, decide whether to restart it."""
        code = process.poll()
        has_started = process.has_started
        has_failed_to_start = not has_started and code != NO_DATABASE
        if not has_failed_to_start:
            slot.failed_starts = 0
        if code is None:
            return
        process.close()
        if code == FINISHED:
            slot.process, slot.is_finished = None, True
            log.info("process %d has finished", slot.number)
        elif code == USAGE or (has_failed_to_start and self._all_fail_to_start(slot)):
            if code not in (FAILED, USAGE):
                log.error("process %d %s", slot.number, _describe_exit(code))
            self._give_up(slot, code if code > 0 else FAILED)
        else:
            delay = slot.schedule_restart(now)
            log.warning("process %d %s, restarting in %.1f s", slot.number, _describe_exit(code), delay)
            if process.worker_id:
                slot.releasing = threading.Thread(target=self._release_leases, args=(process.worker_id,), daemon=True)
                with suppress(NoThread):  # The leases expire by themselves.
                    start_thread(slot.releasing)

    def _give_up(self, slot: ProcessSlot, code: int) -> None:
        """Stop restarting a process that has logged why it cannot start. Only a change of the code can help."""
        slot.process, slot.restart_at = None, math.inf
        if self._sources is None and not self._stops:
            self._exit_code, self._stops = code, 1

    def _release_leases(self, worker_id: str) -> None:
        """End the leases of a process that died. A new process does this, because it can import the user's module."""
        arguments = [*self._arguments, f"--release-leases-of={worker_id}"]
        # If the machine has no memory or processes left, the leases expire by themselves.
        with suppress(OSError), closing(Child(arguments)) as process:
            process.wait()

    def _all_fail_to_start(self, failed: ProcessSlot) -> bool:
        """Count a failed start. Return True if no process is able to start."""
        failed.failed_starts += 1
        if any(slot.failed_starts < MAX_FAILED_STARTS and not slot.is_finished for slot in self._slots):
            return False
        log.error("every process failed to start %d times in a row, giving up", MAX_FAILED_STARTS)
        return True

    def _stop_all(self) -> None:
        """Ask all processes to stop and wait for them. Each further signal to the supervisor is passed on.

        The second one makes them stop at once, and the third one kills them.
        """
        running = [slot.process for slot in self._slots if slot.process is not None and slot.process.poll() is None]
        sent = 0
        while any(process.poll() is None for process in running):
            if sent < max(1, self._stops):
                sent += 1
                for process in running:
                    if sent > 2:
                        process.kill()
                    else:
                        process.ask_to_stop()
            time.sleep(POLL_INTERVAL / 4)
        for process in running:
            process.close()
        failed = [process for process in running if process.returncode not in STOPPED]
        for process in failed:
            log.warning("pid %d %s while stopping", process.pid, _describe_exit(process.returncode))
        if failed and self._stops:
            self._exit_code = self._exit_code or FAILED


def _free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as server:
        port: int = server.getsockname()[1]
        return port


def _describe_exit(code: int) -> str:
    if code == OK:
        return "was stopped"
    if code == NO_DATABASE:
        return "could not reach the database"
    return f"was killed (signal {-code})" if code < 0 else f"failed (exit code {code})"
