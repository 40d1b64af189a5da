"""The bulk producers of a soak. They use `publish_soon`, `publish_many` of a generator, and `resume=`.

A process has two connections, one of them with a short timeout. Four producers share each connection, as threads or as
tasks. Each producer has its own groups, and publishes in rounds. `bulk_rules.py` checks their calls.

- Two call `publish_soon` and then `flush`. After an error, they flush and continue with new messages.
- One calls `publish_many` with a generator and dedup ids. It continues at `error.index` with the same ids.
- One calls `publish_many(resume=)` with a growing input and no dedup ids. It repeats the call, also after a kill.

Blocking and async processes alternate. The short timeout is shorter than most outages. While the backlog is full, the
producers only slow down, so that each outage hits them. Each has one group for each 100 of `--groups`, and at least
two.
"""

from __future__ import annotations

import asyncio
import random
import threading
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, suppress
from itertools import count
from queue import SimpleQueue
from typing import Any

import orjson

from ..errors import OutcomeUnknown, PublishIncomplete, Unavailable
from ..messages import Message
from ..transport.connect import connect, connect_async
from .journal import DONE, FLUSH, IMPORT, PUBLISH_SOON, REFUSED, Call, Journal, RunFolder
from .plan import Plan
from .recorder import Item, add_result, add_rows_result, message_of, sent_of

SHORT_TIMEOUT = 1.0
# With these limits, a round needs several requests, and can fill the buffer.
LIMITS: dict[str, Any] = {"max_batch": 4, "max_in_flight": 16}
MAX_ROUND = 30
# An import ends after this many rows, and the next one gets a new name.
IMPORT_ROWS = 90
# A producer pauses before one message in six. Its pauses are longer while the backlog is full.
PAUSE_SHARE, MAX_PAUSE, SLOW_FACTOR = 1 / 6, 1.2, 3
RETRY_SECONDS = 0.1

Work = Coroutine[Any, Any, None]
OptionsFor = Callable[[float], dict[str, Any]]
"""Returns the options of a transport with this timeout."""
Rows = Iterable[tuple[float, Message]]
"""Messages, each with the pause before it in seconds."""


class AsyncCalls:
    """The calls of a producer that runs as a task."""

    def __init__(self, transport: Any) -> None:
        self._transport = transport

    async def sleep(self, seconds: float) -> None:
        if seconds:
            await asyncio.sleep(seconds)

    async def call(self, name: str, *arguments: Any, **options: Any) -> Any:
        return await getattr(self._transport, name)(*arguments, **options)

    async def generate(self, rows: Rows) -> AsyncIterator[Message]:
        for pause, message in rows:
            await self.sleep(pause)
            yield message


class BlockingCalls:
    """The calls of a producer that runs as a thread. Its coroutines block, so they need no event loop."""

    def __init__(self, transport: Any) -> None:
        self._transport = transport

    async def sleep(self, seconds: float) -> None:
        if seconds:
            time.sleep(seconds)  # noqa: ASYNC251

    async def call(self, name: str, *arguments: Any, **options: Any) -> Any:
        return getattr(self._transport, name)(*arguments, **options)

    def generate(self, rows: Rows) -> Iterator[Message]:
        for pause, message in rows:
            time.sleep(pause)
            yield message


class _Producer:
    """A thread or task that publishes until the signal "drain". Its name stays the same after a kill."""

    def __init__(self, plan: Plan, name: str, calls: AsyncCalls | BlockingCalls, journal: Journal) -> None:
        self._name = name
        self._calls = calls
        self._journal = journal
        self._folder = RunFolder(plan.folder)
        self._groups = max(2, plan.groups // 100)
        self._random = random.Random(f"{plan.seed} {journal.who} {name}")
        self._numbers = count()

    @property
    def _is_draining(self) -> bool:
        return self._folder.has_signal("drain")

    def _item(self, series: str, number: int) -> Item:
        """Return a message. Two groups take turns, so that each request has messages of both."""
        group = (number // MAX_ROUND + number % 2) % self._groups
        name = f"{series}#{number}"
        return Item(name, f"{self._name}/{group}", orjson.dumps({"id": name}))

    def _round(self) -> list[Item]:
        series = f"{self._journal.who}/{self._name}"
        return [self._item(series, next(self._numbers)) for _ in range(self._random.randint(1, MAX_ROUND))]

    def _pause(self) -> float:
        if self._random.random() >= PAUSE_SHARE or self._is_draining:
            return 0.0
        return self._random.uniform(0.0, MAX_PAUSE) * (SLOW_FACTOR if self._folder.has_signal("slow") else 1)

    async def _call(self, name: str, *arguments: Any, **options: Any) -> tuple[Any, Exception | None]:
        try:
            return await self._calls.call(name, *arguments, **options), None
        except (Unavailable, OutcomeUnknown, PublishIncomplete) as error:
            return None, error

    async def publish_soon(self) -> None:
        """Call `publish_soon` in a loop, and `flush` at the end of each round or after the first error."""
        while not self._is_draining:
            started: list[tuple[Call, Any]] = []
            for item in self._round():
                await self._calls.sleep(self._pause())
                call = self._journal.begin(PUBLISH_SOON, sent=sent_of([item], 1), producer=self._name)
                headers = message_of(item, 1, dedup=False).headers
                future, error = await self._call("publish_soon", item.group, item.event, headers=headers)
                if error is not None:
                    # The error may be that of an earlier message. This one was not sent in any case.
                    call.ended, call.result = time.monotonic_ns(), REFUSED
                    call.sent = [sent._replace(result=REFUSED) for sent in call.sent]
                    self._journal.write(call)
                    break
                started.append((call, future))
            await self._flush(started)

    async def _flush(self, started: Sequence[tuple[Call, Any]]) -> None:
        flush = self._journal.begin(FLUSH, producer=self._name)
        _, error = await self._call("flush")
        for call, future in started:
            if future.done():
                failure = future.exception()
                if failure is not None and not isinstance(failure, Unavailable | OutcomeUnknown):
                    raise failure
                add_result(call, None if failure else [future.result()], failure)
                self._journal.write(call)
        # The end of the flush comes last. So a call without an end before it had a pending future.
        add_result(flush, None, error)
        self._journal.write(flush)
        await self._calls.sleep(RETRY_SECONDS if error else 0)

    async def publish_many(self) -> None:
        """Publish generators. After an error, continue at its `index` with the same dedup ids."""
        while not self._is_draining:
            items, trial = self._round(), 1
            while items and not self._is_draining:
                rows = ((self._pause() if trial == 1 else 0, message_of(one, trial, dedup=True)) for one in items)
                call = self._journal.begin("publish_many", sent=sent_of(items, trial), producer=self._name)
                await self._publish_rows(call, rows)
                items, trial = items[call.count :], trial + 1

    async def resume(self) -> None:
        """Import a growing input without dedup ids. After an error or a kill, make the same call again."""
        # The file has one byte for each row of all imports so far, so it outlasts a kill.
        with (self._folder.path / f"{self._name}.rows").open("ab", buffering=0) as file:
            total = file.tell()
            is_stored = total == 0
            while not self._is_draining:
                new = min(self._random.randint(1, MAX_ROUND), IMPORT_ROWS - total % IMPORT_ROWS) if is_stored else 0
                total += file.write(b"." * new)
                number, last = divmod(total - 1, IMPORT_ROWS)
                name = f"{self._name}-{number}"
                items = [self._item(name, row) for row in range(last + 1)]
                rows = (
                    (self._pause() if row > last - new else 0, message_of(item, 1, dedup=False))
                    for row, item in enumerate(items)
                )
                call = self._journal.begin(IMPORT, sent=sent_of(items, 1), producer=name)
                await self._publish_rows(call, rows, resume=name)
                is_stored = call.result == DONE

    async def _publish_rows(self, call: Call, rows: Rows, **options: Any) -> None:
        seqs, error = await self._call("publish_many", self._calls.generate(rows), **options)
        add_rows_result(call, seqs, error)
        self._journal.write(call)
        await self._calls.sleep(RETRY_SECONDS if error else 0)


def run_bulk_producers(plan: Plan, journal: Journal, options_for: OptionsFor) -> None:
    """Run the producers of a process. They are blocking in b1, b3 and so on, and async in the others."""
    slot = journal.who.partition("-")[0]
    if int(slot[1:]) % 2:
        _run_blocking(_run_all(plan, slot, journal, options_for, is_async=False))
    else:
        asyncio.run(_run_all(plan, slot, journal, options_for, is_async=True))


async def _run_all(plan: Plan, slot: str, journal: Journal, options_for: OptionsFor, *, is_async: bool) -> None:
    folder = RunFolder(plan.folder)
    calls_of = AsyncCalls if is_async else BlockingCalls
    works: list[Callable[[], Work]] = []
    async with AsyncExitStack() as stack:
        for label, timeout in (("long", plan.timeout), ("short", min(SHORT_TIMEOUT, plan.timeout))):
            options = {"queue": plan.queue, "create": False, **LIMITS, **options_for(timeout)}
            transport: Any = None
            while transport is None:
                if folder.has_signal("drain"):
                    return
                try:
                    if is_async:
                        transport = await stack.enter_async_context(await connect_async(plan.url, **options))
                    else:
                        transport = stack.enter_context(connect(plan.url, **options))
                except Unavailable, OutcomeUnknown:
                    await calls_of(None).sleep(RETRY_SECONDS)
            soon, other, many, resumed = (
                _Producer(plan, f"{slot}-{label}-{kind}", calls_of(transport), journal)
                for kind in ("soon1", "soon2", "many", "import")
            )
            works += [soon.publish_soon, other.publish_soon, many.publish_many, resumed.resume]
        journal.write({"event": "ready"})
        if is_async:
            await asyncio.gather(*(work() for work in works))
        else:
            _run_threads(works)


def _run_blocking(work: Work) -> None:
    with suppress(StopIteration):
        work.send(None)


def _run_threads(works: Sequence[Callable[[], Work]]) -> None:
    """Run each producer in a thread. Raise the first error at once."""
    ends: SimpleQueue[Exception | None] = SimpleQueue()

    def run(work: Callable[[], Work]) -> None:
        try:
            _run_blocking(work())
        except Exception as error:
            ends.put(error)
        else:
            ends.put(None)

    for work in works:
        threading.Thread(target=run, args=(work,), daemon=True).start()
    for _ in works:
        if error := ends.get():
            raise error
