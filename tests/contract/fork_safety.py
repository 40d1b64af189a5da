"""Programs that fork with an open SQLite queue. Each runs in a process of its own, and checks the file at its end."""

from __future__ import annotations

import asyncio
import atexit
import ctypes
import itertools
import os
import signal
import sqlite3
import sys
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from multiprocessing import Pipe
from pathlib import Path
from typing import Any

import rqfast
from rqfast.backends.sqlite import connection
from tests.contract.forked import error_of, in_child

ROLES = ("parent", "child", "third")
ENDINGS = ("close", "exit", "kill")
SECONDS = 60


def open_files(path: Path) -> list[str]:
    """Return the files of a database that this process has open. Only Linux shows them."""
    names = []
    for link in Path("/proc/self/fd").glob("*"):
        with suppress(OSError):
            names.append(str(link.readlink()))
    return [name for name in names if name.startswith(str(path))]


def check_file(path: Path, count: int) -> None:
    with closing(sqlite3.connect(path)) as db:
        stored = db.execute("SELECT count(*) FROM rqfast_5_messages").fetchone()[0]
        assert stored == count, f"{path.name} has {stored} of {count} messages"
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]


class Family:
    """A parent, its child and an unrelated process, which publish and end on command."""

    def __init__(self, path: Path, kind: str) -> None:
        self._kind = kind
        self._path = path
        self._connect = partial(rqfast.connect, path, synchronous="OFF", ack_soon=kind == "on a loop")
        self._pipes = {role: Pipe() for role in ROLES}
        self._pids = [self._start("parent"), self._start("third")]
        for _, theirs in self._pipes.values():
            theirs.close()

    def _start(self, role: str) -> int:
        if pid := os.fork():
            return pid
        try:
            self._serve(role)
        except BaseException:
            traceback.print_exc()
        os._exit(1)

    def _serve(self, role: str) -> None:
        queue: Any = None
        own = None
        if role == "parent":
            queue = self._connect()
            queue.stats()
            if self._kind == "user's connection":
                own = sqlite3.connect(self._path)
                own.execute("SELECT * FROM rqfast_5_messages").fetchall()
            fork = ctypes.PyDLL(None).fork if self._kind == "fork in C" else os.fork
            role = "parent" if fork() else "child"
        inherited = queue
        if role == "child" and self._kind == "connects again":
            queue = None
        pipe = self._pipes[role][1]
        for end in itertools.chain(*self._pipes.values()):
            if end is not pipe:
                end.close()
        while (command := pipe.recv()) == "publish":
            try:
                queue = queue or self._connect()
                queue.publish(role, 0)
                pipe.send(queue.stats().messages)
            except rqfast.RqfastError as error:
                pipe.send(str(error))
        self._end(command, [queue, inherited, role == "parent" and own])

    def _end(self, command: str, connections: list[Any]) -> None:
        if command == "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        if command == "close":
            for opened in filter(None, connections):
                opened.close()
        else:
            atexit._run_exitfuncs()
        os._exit(0)

    def ask(self, role: str, command: str) -> Any:
        """Return the answer, or None once the process has ended."""
        pipe = self._pipes[role][0]
        pipe.send(command)
        assert pipe.poll(SECONDS), f"the {role} hangs"
        with suppress(EOFError):
            return pipe.recv()
        pipe.close()
        return None

    def join(self) -> None:
        for pid in self._pids:
            assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) in (0, -signal.SIGKILL)


def end_in_order(path: Path, kind: str, order: tuple[str, ...], all_endings: list[tuple[str, ...]]) -> None:
    """End the processes one by one. Before each end, all that are left publish and see all messages."""
    rqfast.connect(path).close()
    count = 0
    for endings in all_endings:
        family = Family(path, kind)
        for index, ending in enumerate(endings):
            for role in order[index:]:
                count += 1
                assert (seen := family.ask(role, "publish")) == count, (endings, role, seen, count)
            assert family.ask(order[index], ending) is None
        family.join()
        check_file(path, count)


def parent_ends_first(path: Path, kind: str, is_refused: bool) -> None:
    """The parent has closed the file before the child's first call, as with a daemon."""
    family = Family(path, kind)
    assert family.ask("parent", "publish") == 1
    family.ask("parent", "close")
    answer = family.ask("child", "publish")
    assert "before fork()" in answer if is_refused else answer == 2, answer
    family.ask("third", "publish")
    family.ask("third", "close")
    family.ask("child", "kill")
    family.join()
    check_file(path, 2 if is_refused else 3)


def publish_as_child(path: Path, queue: Any = None) -> None:
    def work() -> None:
        assert open_files(path) == [], open_files(path)
        with queue or rqfast.connect(path) as mine:
            mine.publish("child", 0)
            assert mine.stats().messages > 0

    in_child(work)


def fork_in_threads(path: Path, options: dict[str, Any]) -> None:
    """Two threads fork while others write, read, connect and drop transports."""
    queue = rqfast.connect(path, **options)
    is_over = threading.Event()

    def repeat(step: Callable[[], object]) -> int:
        count = 0
        while not is_over.is_set():
            step()
            count += 1
        return count

    with ThreadPoolExecutor(6) as pool:
        writers = [
            pool.submit(repeat, lambda: queue.publish("a", 0)),
            pool.submit(repeat, lambda: queue.publish_soon("b", 0).result()),
            pool.submit(repeat, lambda: rqfast.connect(path, **options).publish("c", 0)),
        ]
        reader = pool.submit(repeat, lambda: rqfast.Database(queue).query("SELECT count(*) FROM rqfast_5_messages"))
        try:
            list(pool.map(lambda _: publish_as_child(path, queue), range(12)))
        finally:
            is_over.set()
    reader.result()
    queue.close()
    check_file(path, 12 + sum(writer.result() for writer in writers))


def fork_inside_calls(path: Path) -> None:
    """Fork after each call of sqlite3 in a publish and a read, as a signal handler can."""
    queue = rqfast.connect(path)
    left = 0

    def fork_at_zero(_frame: object, event: str, function: Any) -> None:
        nonlocal left
        if event == "c_return" and isinstance(getattr(function, "__self__", None), sqlite3.Connection):
            left -= 1
            if left == 0:
                publish_as_child(path, queue)

    for place in itertools.count(1):
        in_child(lambda: None)  # Each round includes the opening of the files.
        left = place
        sys.setprofile(fork_at_zero)
        queue.publish("parent", place)
        [[count]] = rqfast.Database(queue).query("SELECT count(*) FROM rqfast_5_messages WHERE group_id='parent'")
        sys.setprofile(None)
        assert count == place
        if left > 0:
            break
    assert place > 10
    queue.close()
    check_file(path, 2 * place - 1)


def fork_in_handlers(path: Path) -> None:
    """Plain and async handlers fork while their leases are renewed. The transport is older than the process."""
    transport: Any = rqfast.AsyncSqliteTransport(path)

    def is_refused(call: Callable[[], object]) -> None:
        assert "parent process" in str(error_of(call))

    async def serve() -> None:
        async with transport:
            await transport.publish_many([("plain", 0), ("async", 0)])
            worker = rqfast.Worker(transport, visibility=3)

            @worker.subscriber(group="plain")
            def plain(event: int, ctx: rqfast.Context) -> None:
                in_child(partial(is_refused, lambda: ctx.extend(5)))
                in_child(partial(is_refused, lambda: worker.publish("child", 0)))
                publish_as_child(path)

            @worker.subscriber(group="async")
            async def coroutine(event: int) -> None:
                publish_as_child(path)
                await asyncio.sleep(2)
                publish_as_child(path)

            serving = asyncio.ensure_future(worker.serve())
            while await transport.peek("plain") or await transport.peek("async"):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
            worker.stop()
            await serving
            await transport.publish("last", 0)

    in_child(lambda: asyncio.run(serve()))
    check_file(path, 4)


def fork_in_memory(options: dict[str, Any]) -> None:
    queue = rqfast.connect(":memory:", **options)
    queue.publish("g", "before")

    def work(event: str) -> None:
        queue.publish("g", event)
        assert [message.event for message in queue.peek("g")] == ["before", event]
        queue.close()

    in_child(lambda: work("child"))
    work("parent")


def child_connects_late(path: Path) -> None:
    """The first call of a child on a loop fails. Then several of its threads connect at once."""
    queue = rqfast.connect(path, ack_soon=True)

    def work() -> None:
        moved = path.rename(path.with_name("moved"))
        with suppress(rqfast.StatementError):
            queue.publish("refused", 0)
        assert not path.exists()
        moved.rename(path)
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(partial(queue.publish, "g"), range(8)))

    in_child(work)
    queue.close()
    check_file(path, 8)


def child_closes_async(path: Path) -> None:
    """A child closes the transport of its parent's loop. The parent keeps its calls and the leases claimed ahead."""

    async def script() -> None:
        async with rqfast.connect_async(path, claim_ahead=8) as queue:

            async def close() -> None:
                await queue.close()

            await queue.publish_many((f"g{n}", n) for n in range(3))
            await queue.claim("w", 600)
            pending = queue.publish("g0", 3)
            in_child(lambda: asyncio.run(close()))
            await pending
            lease = await queue.claim("w", 600)
            assert lease is not None
            await queue.ack(lease)

    asyncio.run(script())
    check_file(path, 3)


def fork_during_a_long_call(path: Path) -> None:
    """The fork stops waiting for a thread that stays in its transaction. The child must not use the file."""
    connection.FORK_TIMEOUT = 0.05
    queue = rqfast.connect(path)
    is_inside, may_continue = threading.Event(), threading.Event()

    def pause(_frame: object, _event: str, function: Any) -> None:
        if getattr(getattr(function, "__self__", None), "in_transaction", False):
            is_inside.set()
            may_continue.wait(SECONDS)

    def work() -> None:
        assert "was forked while" in str(error_of(lambda: queue.publish("child", 0)))

    with ThreadPoolExecutor(1, initializer=sys.setprofile, initargs=(pause,)) as pool:
        pool.submit(queue.publish, "parent", 0)
        assert is_inside.wait(SECONDS)
        in_child(work)
        may_continue.set()
    publish_as_child(path, queue)
    check_file(path, 2)
