"""Start and stop the development server."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import sqlite3
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Self, TypeVar

from aiohttp import web

from ..backends.sqlite.database_thread import DatabaseThread
from ..errors import ConfigError
from .clock import Clock
from .database import Database
from .guard import Guard, Guards, is_loopback
from .node import Node
from .routes import Routes

T = TypeVar("T")
STOP_SECONDS = 5.0
# How many connections asyncio lets wait, and how many steps of the loop it needs to register one.
BACKLOG, ACCEPT_STEPS = 100, 5
MAX_SKEW = 100 * 365 * 86_400.0


class DevServer:
    """rqlite's HTTP API on a SQLite file. It replaces `rqlited` in tests: one node, no replication, no password.

    `with` runs it in its own thread, `async with` on the caller's loop. It can be entered again on the same file.

    Args:
        file: path of the database. By default a temporary file that is deleted when the server closes.
        port: port to listen on. 0 means any free port.
        host: address to listen on.
        allow_remote: allow a `host` that other machines can reach. They can then read and change everything.
        clock_skew: seconds by which the time that SQL reports is ahead of this machine's clock.

    Raises:
        ConfigError: an argument is invalid, or the file is not a database.
        OSError: the server cannot listen on the address.

    Example:
        >>> with DevServer() as server, rqfast.connect(server.url) as queue:
        ...     queue.publish("customer-7", {"total": 3})
    """

    def __init__(
        self,
        file: str | os.PathLike[str] | None = None,
        port: int = 0,
        host: str = "127.0.0.1",
        *,
        allow_remote: bool = False,
        clock_skew: float = 0.0,
    ) -> None:
        self.only_loopback: bool = is_loopback(host)
        if not allow_remote and not self.only_loopback:
            raise ConfigError(f"the dev server has no password, so listening on {host!r} needs allow_remote=True")
        if not abs(clock_skew) <= MAX_SKEW:
            raise ConfigError(f"clock_skew must be at most {MAX_SKEW:,.0f} seconds, got {clock_skew!r}")
        self.file: Path | None = None if file is None else Path(file)
        self.host: str = "127.0.0.1" if host == "localhost" else host
        self._requested_port = port
        self.port: int = port
        self._clock_skew = clock_skew
        self._folder: tempfile.TemporaryDirectory[str] | None = None
        self._executor: DatabaseThread | None = None
        self._database: Database | None = None
        self._runner: web.AppRunner | None = None
        self._server: asyncio.Server | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._thread: threading.Thread | None = None

    @property
    def url(self) -> str:
        """The URL for `rqfast.connect`."""
        return f"http://{self._address()}"

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    async def __aenter__(self) -> Self:
        if self._executor is not None:
            raise RuntimeError("this dev server runs already")
        await self._start()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._stop()

    def start(self) -> None:
        """Start the server in its own thread. `close()` stops it."""
        if self._executor is not None:
            raise RuntimeError("this dev server runs already")
        loop = asyncio.new_event_loop()
        thread = threading.Thread(target=loop.run_forever, name="rqfast-dev-server", daemon=True)
        thread.start()
        self._loop, self._thread = loop, thread
        try:
            asyncio.run_coroutine_threadsafe(self._start(), loop).result()
        except BaseException:
            self._end_loop()
            raise

    def close(self) -> None:
        """Stop the server and interrupt the current statement. It may be called twice."""
        if self._loop is None:
            return
        try:
            asyncio.run_coroutine_threadsafe(self._stop(), self._loop).result()
        finally:
            self._end_loop()

    def _end_loop(self) -> None:
        loop, thread, self._loop, self._thread = self._loop, self._thread, None, None
        assert loop is not None and thread is not None
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()

    async def _start(self) -> None:
        self._executor = DatabaseThread("rqfast-dev-server-sqlite")
        try:
            database = self._database = await self._in_thread(self._open)
            node = Node("", "(temporary)" if self.file is None else str(self.file))
            guards = Guards()
            routes = Routes(database, self._executor, node, guards, self.only_loopback)
            self._runner = web.AppRunner(
                routes.application(),
                access_log=None,
                handle_signals=False,
                shutdown_timeout=STOP_SECONDS,
                # rqlite does not decompress either, and a small body could expand to gigabytes.
                auto_decompress=False,
            )
            await self._runner.setup()
            await self._listen(self._runner, guards)
            node.address = self._address()
        except BaseException:
            await self._stop()
            raise

    async def _listen(self, runner: web.AppRunner, guards: Guards) -> None:
        http, port = runner.server, self._requested_port
        assert http is not None
        loop = asyncio.get_running_loop()
        try:
            self._server = await loop.create_server(lambda: Guard(http(), guards), self.host, port)
        except OSError as error:
            why = "it is in use; choose another port" if error.errno == errno.EADDRINUSE else error.strerror or error
            raise OSError(f"the dev server cannot listen on port {port} of {self.host}: {why}") from error
        self.port = int(self._server.sockets[0].getsockname()[1])

    def _open(self) -> Database:
        path, synchronous = self.file, "NORMAL"
        if path is None:
            self._folder = tempfile.TemporaryDirectory(prefix="rqfast-dev-server-", ignore_cleanup_errors=True)
            path, synchronous = Path(self._folder.name) / "queue.db", "OFF"
        try:
            return Database(path, synchronous, Clock(self._clock_skew))
        except sqlite3.Error as error:
            raise ConfigError(f"{path} cannot be opened as an SQLite database: {error}") from error

    async def _stop(self) -> None:
        if self._runner is not None and self._runner.server is not None:
            # Otherwise a client would get "interrupted" as the result of its statement.
            for connection in self._runner.server.connections:
                connection.force_close()
        if self._database is not None:
            self._database.interrupt()
        if self._server is not None and self._runner is not None and self._runner.server is not None:
            await _stop_listening(self._server, self._runner.server)
        if self._runner is not None:
            await self._runner.cleanup()
        if self._database is not None:
            self._database.interrupt()
            await self._in_thread(self._database.close)
        if self._executor is not None:
            self._executor.shutdown()
        if self._folder is not None:
            self._folder.cleanup()
        self._runner = self._server = self._database = self._executor = self._folder = None

    async def _in_thread(self, call: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._executor, call)

    def _address(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


async def _stop_listening(server: asyncio.Server, http: web.Server) -> None:
    """Close the server after its newest connections are registered. asyncio would never close them otherwise."""
    # Windows' loop cannot stop accepting. It takes the waiting connections one by one, until none is left.
    with contextlib.suppress(NotImplementedError):
        for listening in server.sockets:
            asyncio.get_running_loop().remove_reader(listening)
    for _ in range(BACKLOG):
        known = set(http.connections)
        for _ in range(ACCEPT_STEPS):
            await asyncio.sleep(0)
        if known.issuperset(http.connections):
            break
    server.close()
