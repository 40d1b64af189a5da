"""A database that can fail, and threads or tasks that call it. Child processes import this too."""

import asyncio
import inspect
import sqlite3
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from urllib.parse import urlsplit

import rqfast
from tests.support.proxy import Proxy
from tests.support.views import CALL_SECONDS, long_timeout, run_async

# The timeout for tests in which an outage outlasts it.
TIMEOUT = 0.5


class Site:
    """A queue in a file that another program can lock, or on a server behind a proxy."""

    def __init__(self, url, queue):
        self.direct, self.queue = url, queue
        self.is_file = not url.startswith("http")
        self.stack = ExitStack()
        self.url, self.proxy = url, None
        if not self.is_file:
            self.proxy = self.stack.enter_context(Proxy(urlsplit(url).hostname, urlsplit(url).port))
            self.url = self.proxy.url
        self.observer = self.stack.enter_context(rqfast.connect(url, queue=queue, hub=False, **long_timeout(url)))

    def options(self, timeout=CALL_SECONDS, **more):
        own = {"busy_timeout": timeout} if self.is_file else {"timeout": timeout, "discover": False}
        return {"queue": self.queue} | own | more

    @contextmanager
    def outage(self):
        """Lock the file, or refuse all connections."""
        if self.is_file:
            lock = sqlite3.connect(self.direct, isolation_level=None, timeout=30, check_same_thread=False)
            lock.execute("BEGIN IMMEDIATE")
        else:
            self.proxy.down()
        try:
            yield
        finally:
            lock.close() if self.is_file else self.proxy.up()

    def refuse_poison(self):
        """Let the database refuse each message whose event contains "poison"."""
        table = f"rqfast_5_{self.queue}_messages"
        trigger = (
            f"CREATE TRIGGER IF NOT EXISTS {table}_poison BEFORE INSERT ON {table} WHEN NEW.event LIKE '%poison%' "
            "BEGIN SELECT raise(ABORT,'poisoned'); END"
        )
        rqfast.Database(self.observer).execute(trigger)

    def events(self, group):
        return [message.event for message in self.observer.peek(group, 10_000)]

    def count(self):
        return self.observer.stats().messages


class Caller:
    """One thread or task. Its methods are those of the queue, and they block."""

    def __init__(self, queue):
        self.queue = queue

    def __getattr__(self, name):
        return lambda *args, **kwargs: self.start(name, *args, **kwargs).result(CALL_SECONDS)

    def start(self, name, *args, **kwargs):
        """Begin a call and return a future of its result."""
        return self.submit(lambda: getattr(self.queue, name)(*args, **kwargs))


class ThreadCaller(Caller):
    def __init__(self, queue):
        super().__init__(queue)
        self._thread = ThreadPoolExecutor(1)
        self.submit, self.end = self._thread.submit, self._thread.shutdown

    def wait_for(self, future):
        return self.submit(future.result).result(CALL_SECONDS)


class TaskCaller(Caller):
    def __init__(self, queue):
        super().__init__(queue)
        self._work = asyncio.Queue()
        self._task = run_async(self._start())

    async def _start(self):
        return asyncio.create_task(self._serve())

    async def _serve(self):
        while item := await self._work.get():
            call, future = item
            try:
                result = call()
                future.set_result(await result if inspect.isawaitable(result) else result)
            except BaseException as error:
                future.set_exception(error)

    def submit(self, call):
        future = Future()
        self._task.get_loop().call_soon_threadsafe(self._work.put_nowait, (call, future))
        return future

    def wait_for(self, future):
        return self.submit(lambda: future).result(CALL_SECONDS)

    def end(self):
        self._task.get_loop().call_soon_threadsafe(self._work.put_nowait, None)
