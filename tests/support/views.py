"""One blocking view of a queue for contract tests, on every backend, sync or async.

Nothing here depends on pytest, so that child processes import it as well.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import inspect
import os
import secrets
import string
import threading
from collections.abc import Coroutine
from typing import Any, NamedTuple, Protocol, Self, TypeAlias, TypeVar, cast

import rqfast
from rqfast.sql.names import queue_of, table_names

T = TypeVar("T")
Lease: TypeAlias = rqfast.Lease[Any]
View: TypeAlias = rqfast.Transport[Any]
Row: TypeAlias = tuple[Any, ...]

CALL_SECONDS = 60.0


def long_timeout(url: str) -> dict[str, Any]:
    """Return the option that lets calls outlast a busy machine. A test of a timeout passes its own."""
    return {"timeout" if url.startswith("http") else "busy_timeout": CALL_SECONDS}


class Clock:
    """A manual clock. Pass it as `q.open(clock=clock)`."""

    def __init__(self, start: float = 1_700_000_000.0) -> None:
        self.now = start

    def __call__(self) -> float:
        return self.now

    def advance(self, seconds: float) -> None:
        self.now += seconds


class Address(NamedTuple):
    """A queue's location and options, which can be pickled for child processes."""

    url: str
    options: dict[str, Any]
    colour: str


class Database(Protocol):
    """Direct access to a backend's database, without rqfast, for `QueueUnderTest`."""

    url: str

    def sql(self, statement: str, params: tuple[object, ...]) -> list[Row]: ...
    def execute(self, statement: str, params: tuple[object, ...]) -> None: ...
    def entries(self) -> int: ...
    def drop(self, queue: str | None) -> None: ...
    def close(self) -> None: ...


class QueueUnderTest:
    """A queue on one backend, sync or async."""

    def __init__(self, engine: str, colour: str, database: Database, queue: str | None) -> None:
        self.engine, self.colour, self.database, self.queue = engine, colour, database, queue
        self.url = database.url
        self.options: dict[str, Any] = long_timeout(self.url) | ({} if queue is None else {"queue": queue})
        self._views: list[View] = []
        self._queues: list[str | None] = [queue]

    def open(self, **options: Any) -> View:
        """Open a blocking view with the API of `rqfast.Transport`. `close` closes it."""
        merged = {**self.options, **options}
        queue = queue_of(merged.get("queue"), merged.get("prefix"))
        if queue not in self._queues:
            self._queues.append(queue)
        view = open_address(self.address, **options)
        self._views.append(view)
        return view

    @property
    def address(self) -> Address:
        """For child processes: `open_address(address)` opens the same queue there."""
        return Address(self.url, dict(self.options), self.colour)

    def table(self, name: str) -> str:
        """Return the real name of the table `messages`, `groups`, `state` and so on."""
        return table_names(self.queue)[name]

    def sql(self, statement: str, *params: object) -> list[Row]:
        """Read rows directly. This sees all commits and adds no log entry."""
        return self.database.sql(statement, params)

    def execute(self, statement: str, *params: object) -> None:
        """Run one SQL statement directly in its own transaction."""
        self.database.execute(statement, params)

    def entries(self) -> int:
        """Return a count that rises by one with each commit that changes something.

        It counts WAL transactions when embedded. On rqlite it counts Raft entries, even of writes that change
        nothing.
        """
        return self.database.entries()

    def close(self) -> None:
        """Close all views and drop all tables. A view's error is raised last."""
        errors: list[BaseException] = []
        for view in self._views:
            try:
                view.close()
            except Exception as error:
                errors.append(error)
        for queue in self._queues:
            self.database.drop(queue)
        self.database.close()
        if errors:
            raise errors[0]


Queue = QueueUnderTest


def queue_name() -> str:
    """Return a unique name."""
    letters = string.ascii_lowercase + string.digits
    return "t" + "".join(secrets.choice(letters) for _ in range(12))


def open_address(address: Address, **options: Any) -> View:
    """Open a queue under test in this or a child process. The caller closes it."""
    merged = {**address.options, **options}
    if address.colour == "sync":
        return rqfast.connect(address.url, **merged)

    async def connect() -> Any:
        return await rqfast.connect_async(address.url, **merged)

    # The view creates its methods by name, so type checkers cannot see them.
    return cast(View, BlockingView(run_async(connect(), "connect_async")))


class BlockingView:
    """An async transport with the sync API, so that threaded tests can use both.

    Each call runs on this process's background loop while its thread waits for up to a minute.
    """

    def __init__(self, transport: Any) -> None:
        self.transport = transport

    def __getattr__(self, name: str) -> Any:
        found = getattr(self.transport, name)
        if not callable(found):
            return found

        def call(*args: Any, **kwargs: Any) -> Any:
            async def on_loop() -> Any:
                result = found(*args, **kwargs)
                return await result if inspect.isawaitable(result) else result

            return run_async(on_loop(), name)

        return call

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def run_async(step: Coroutine[Any, Any, T], what: str = "a coroutine", timeout: float = CALL_SECONDS) -> T:
    """Run a coroutine on the background loop and wait for it in this thread. A timeout names `what`."""
    future = asyncio.run_coroutine_threadsafe(step, _background_loop())
    try:
        # `result(timeout)` would mix up the call's own TimeoutError with ours.
        concurrent.futures.wait([future], timeout)
    except BaseException:
        future.cancel()
        raise
    if not future.done():
        future.cancel()
        raise AssertionError(f"waited {timeout:g} s for {what} on the async transport")
    return future.result()


# By process id. A forked child needs its own loop.
_loops: dict[int, tuple[asyncio.AbstractEventLoop, threading.Thread]] = {}
_loops_lock = threading.Lock()


def _background_loop() -> asyncio.AbstractEventLoop:
    with _loops_lock:
        if os.getpid() not in _loops:
            loop = asyncio.new_event_loop()
            thread = threading.Thread(target=loop.run_forever, name="async-views", daemon=True)
            _loops[os.getpid()] = loop, thread
            thread.start()
        return _loops[os.getpid()][0]


def stop_background_loop() -> None:
    """End this process's background loop once all views are closed."""
    with _loops_lock:
        loop, thread = _loops.pop(os.getpid(), (None, None))
    if loop is None or thread is None:
        return

    async def finish() -> None:
        others = asyncio.all_tasks() - {asyncio.current_task()}
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)
        await loop.shutdown_asyncgens()

    asyncio.run_coroutine_threadsafe(finish(), loop).result(15)
    loop.call_soon_threadsafe(loop.stop)
    thread.join(15)
    loop.close()
