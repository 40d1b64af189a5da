"""Workers in their own processes, which are signalled and killed. They record their steps in a folder."""

from __future__ import annotations

import asyncio
import ctypes
import json
import logging
import os
import time
from collections.abc import Callable
from dataclasses import asdict
from pathlib import Path
from typing import Any

from rqfast import Context, Worker
from rqfast.worker import consumer
from tests.support.place import UNCLAIM_SECONDS, Place
from tests.support.processes import ChildProcess
from tests.support.views import long_timeout

# Timeout for a child to start or to do a step. It is generous, since only completion matters.
SECONDS = 40.0
# Duration of handlers that must not finish.
LONG = 120.0


class Child:
    """A process that runs `worker.run()` with one of the `HANDLERS`, on every group."""

    def __init__(
        self, place: Place, folder: Path, handler: str, *, subscription: dict[str, Any], **options: Any
    ) -> None:
        self.folder = folder
        arguments = (place.url, place.queue, str(folder), handler, subscription, options)
        self.process = ChildProcess(target=serve, args=arguments, daemon=True)
        self.process.start()

    def wait_for(self, line: str, count: int = 1) -> None:
        """Wait until the line is there that often."""
        end = time.monotonic() + SECONDS
        while lines(self.folder).count(line) < count:
            assert time.monotonic() < end, f"waited {SECONDS:g} s for {line!r}, there is {lines(self.folder)}"
            assert self.process.is_alive(), f"the child ended ({self.process.exitcode}) before {line!r}"
            time.sleep(0.01)

    def signal(self, number: int) -> None:
        """Send a signal."""
        assert self.process.pid is not None
        os.kill(self.process.pid, number)

    def ended(self, seconds: float = SECONDS) -> int | None:
        """Return the exit code at its end."""
        self.process.join(seconds)
        alive = self.process.is_alive()
        self.close()
        assert not alive, f"waited {seconds:g} s for the child to end, it wrote {lines(self.folder)}"
        return self.process.exitcode

    def counts(self) -> dict[str, int]:
        """The result of `run()`."""
        found: dict[str, int] = json.loads((self.folder / "counts").read_text())
        return found

    def close(self) -> None:
        """Kill the process."""
        self.process.kill()
        self.process.join(15)


def lines(folder: Path) -> list[str]:
    """The lines that children have written."""
    path = folder / "lines"
    return path.read_text().splitlines() if path.exists() else []


def note(folder: Path, line: str) -> None:
    """Append a line in a single write."""
    file = os.open(folder / "lines", os.O_CREAT | os.O_APPEND | os.O_WRONLY)
    os.write(file, f"{line}\n".encode())
    os.close(file)


class Lines(logging.Handler):
    """Records that the worker is stopping."""

    def __init__(self, folder: Path) -> None:
        super().__init__(logging.INFO)
        self.folder = folder

    def emit(self, record: logging.LogRecord) -> None:
        if record.getMessage().startswith("worker ") and "is stopping" in record.getMessage():
            note(self.folder, "stops")


def serve(
    url: str, queue: str, folder: str, handler: str, subscription: dict[str, Any], options: dict[str, Any]
) -> None:
    """Run in the child."""
    path = Path(folder)
    logger = logging.getLogger("rqfast.worker")
    logger.setLevel(logging.INFO)
    logger.addHandler(Lines(path))
    consumer.UNCLAIM_TIMEOUT = UNCLAIM_SECONDS
    worker = Worker(url, queue=queue, max_poll=0.1, **long_timeout(url) | options)
    worker.subscriber(name="child", **subscription)(HANDLERS[handler](path))
    worker.on_startup(lambda database: note(path, "started"))
    counts = worker.run()
    (path / "counts").write_text(json.dumps(asdict(counts)))


def ends_in_time(folder: Path) -> Callable[..., Any]:
    """Finish after the stop request and within the grace period."""

    async def handle(payload: Any, ctx: Context) -> None:
        note(folder, f"begins {payload} {ctx.attempt}")
        while "stops" not in lines(folder):  # noqa: ASYNC110 - it is a file
            await asyncio.sleep(0.01)
        note(folder, f"ends {payload}")

    return handle


def is_cancelled(folder: Path) -> Callable[..., Any]:
    async def handle(payload: Any, ctx: Context) -> None:
        note(folder, f"begins {payload} {ctx.attempt}")
        await asyncio.sleep(LONG)

    return handle


def ignores_cancellation(folder: Path) -> Callable[..., Any]:
    async def handle(payload: Any, ctx: Context) -> None:
        note(folder, f"begins {payload} {ctx.attempt}")
        end = time.monotonic() + LONG
        while time.monotonic() < end:
            try:
                await asyncio.sleep(0.1)
            except asyncio.CancelledError:
                note(folder, "cancelled")

    return handle


def plain_sleeps(folder: Path) -> Callable[..., Any]:
    def handle(payload: Any, ctx: Context) -> None:
        note(folder, f"begins {payload} {ctx.attempt}")
        time.sleep(LONG)

    return handle


def exits(folder: Path) -> Callable[..., Any]:
    """Crash at each poison message. Nothing can catch it."""

    def handle(payload: Any, ctx: Context) -> None:
        note(folder, f"begins {payload} {ctx.attempt}")
        if payload == "poison":
            os._exit(9)

    return handle


def holds_the_gil(folder: Path) -> Callable[..., Any]:
    """Call C code that does not release the GIL, for 3 s at the first attempt and longer at the next ones."""

    def handle(payload: Any, ctx: Context) -> None:
        note(folder, f"begins {payload} {ctx.attempt}")
        ctypes.PyDLL(None).sleep(3 * ctx.attempt)

    return handle


def done(folder: Path) -> Callable[..., Any]:
    async def handle(payload: Any, ctx: Context) -> None:
        note(folder, f"begins {payload} {ctx.attempt}")

    return handle


HANDLERS: dict[str, Callable[[Path], Callable[..., Any]]] = {
    one.__name__: one
    for one in (ends_in_time, is_cancelled, ignores_cancellation, plain_sleeps, exits, holds_the_gil, done)
}
