"""A taskiq application with the tasks of the tests."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from taskiq.kicker import AsyncKicker

from rqfast.adapters.taskiq import RqfastBroker, RqfastResults
from tests.adapters import functions


def make_broker() -> RqfastBroker:
    """Return the broker of a worker, for the database that RQFAST_URL names."""
    broker = RqfastBroker(visibility=2).with_result_backend(RqfastResults())
    for name in ("add", "fail", "append", "export", "meet", "hang_once"):
        broker.register_task(getattr(functions, name), name)
    return broker


class Processes(subprocess.Popen[bytes]):
    """A process that is killed together with its children. `taskiq worker` runs the tasks in a child."""

    def kill(self) -> None:
        if sys.platform == "win32":
            subprocess.run(["taskkill", "/f", "/t", "/pid", str(self.pid)], check=False)
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.pid, signal.SIGKILL)


@contextmanager
def taskiq_worker(broker: str, folder: Path, **env: str) -> Iterator[Processes]:
    """Run `taskiq worker` in a folder."""
    path = os.pathsep.join(filter(None, sys.path))
    command = [sys.executable, "-m", "taskiq", "worker", broker, "--workers", "1"]
    with Processes(command, cwd=folder, env={**os.environ, "PYTHONPATH": path, **env}, start_new_session=True) as found:
        try:
            yield found
        finally:
            found.kill()


class App:
    """See `adapter.Adapter`."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.url = folder, str(folder / "queue.db")

    def enqueue(self, name: str, *arguments: Any, group: str | None = None, delay: float = 0) -> str:
        async def kick() -> str:
            broker = RqfastBroker(self.url).with_result_backend(RqfastResults(self.url))
            async with broker:
                labels = {"delay": delay} | ({} if group is None else {"group": group})
                return (await AsyncKicker(name, broker, labels).kiq(*arguments)).task_id

        return asyncio.run(kick())

    def result(self, task: str) -> tuple[str, Any]:
        async def read() -> tuple[str, Any]:
            results = RqfastResults(self.url)
            try:
                if not await results.is_result_ready(task):
                    return "waiting", None
                found = await results.get_result(task)
                return ("failed", repr(found.error)) if found.is_err else ("done", found.return_value)
            finally:
                await results.shutdown()

        return asyncio.run(read())

    @contextmanager
    def worker(self) -> Iterator[subprocess.Popen[bytes]]:
        with taskiq_worker("tests.adapters.taskiq_app:make_broker", self.folder, RQFAST_URL=self.url) as process:
            yield process
