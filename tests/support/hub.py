"""Hubs for tests: one in a thread of the test process, or a process that can be killed and paused."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import tempfile
from types import TracebackType
from typing import Self

from rqfast.backends.hub.client import read_status
from rqfast.dispatch.threads.loop_thread import LoopThread
from rqfast.hub.server import Hub
from rqfast.transport.connect import make_backend
from tests.support.cluster import wait_until


class HubUnderTest:
    """A hub for the database at `url`, on a socket in a folder of its own."""

    def __init__(self, url: str) -> None:
        self.url = url
        # The path of a socket has at most 107 characters.
        self._folder = tempfile.mkdtemp(prefix="rqfast-hub-")
        self.path = f"{self._folder}/hub.sock"
        self.address = f"unix:{self.path}"

    def make_hub(self, **options: object) -> Hub:
        """Return a hub that has not started."""
        return Hub(self.path, lambda queue: make_backend(self.url, queue=queue, create=False, hub=False, **options))

    def close(self) -> None:
        """Stop the hub."""
        shutil.rmtree(self._folder, ignore_errors=True)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class HubInThread(HubUnderTest):
    """A hub in a thread. It starts fast."""

    def __init__(self, url: str) -> None:
        super().__init__(url)
        self._thread = LoopThread()
        self.hub = self.make_hub()
        self._thread.run(self.hub.start())

    def close(self) -> None:
        self._thread.run(self.hub.close())
        self._thread.stop()
        super().close()


class HubProcess(HubUnderTest):
    """`rqfast hub`, which can be killed and paused."""

    def __init__(self, url: str, *options: str) -> None:
        super().__init__(url)
        self._options = options
        self.start()

    def start(self) -> None:
        """Start it and wait until it answers."""
        command = [sys.executable, "-m", "rqfast.cli", "hub", "--listen", self.address, "--supervised", *self._options]
        self._process = subprocess.Popen(
            command,
            stdin=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env=os.environ | {"RQFAST_URL": self.url, "PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
        )
        wait_until("the hub", self._answers, timeout=60.0)

    def _answers(self) -> bool:
        try:
            return bool(read_status(self.path))
        except OSError:
            return False

    def signal(self, number: signal.Signals) -> None:
        """Send a signal. Wait for the end of the process if it ends it."""
        self._process.send_signal(number)
        if number in (signal.SIGKILL, signal.SIGTERM):
            self._process.wait(timeout=60)
            assert self._process.stdin is not None
            self._process.stdin.close()

    def close(self) -> None:
        if self._process.returncode is None:
            self.signal(signal.SIGKILL)
        super().close()
