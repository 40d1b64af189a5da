"""Run one side of a group of pytest-benchmark: the size of its rounds, their set-up and their checks."""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import Awaitable, Callable, Iterable
from contextlib import AsyncExitStack, ExitStack
from typing import Any

from pytest_benchmark.fixture import BenchmarkFixture

from rqfast.sql.names import table_names

from ..sides.transports import PurePython
from .sizes import Sizes
from .target import Target

TASKS = 64
MIN_MESSAGES = 5
# About the time of a lone write without any delay, in milliseconds.
WRITE_TIME = 2


class Entry:
    """One side on its scratch tables. `stack` closes what it opens."""

    def __init__(
        self, benchmark: BenchmarkFixture, target: Target, sizes: Sizes, rounds: int, side: type, stack: ExitStack
    ) -> None:
        self._benchmark, self._target, self._sizes, self._rounds, self._stack = benchmark, target, sizes, rounds, stack
        self._queue = stack.enter_context(target.scratch_queue())
        # The numbers of tasks from which this side may choose. A blocking loop has none.
        self._choices: tuple[int, ...] = ()
        self._tasks = 1
        self.side = side(target, self._queue, stack)

    def in_tasks(self, call: Callable[[Any, Any], Awaitable[object]]) -> Callable[[Iterable[Any]], None]:
        """Return work in which tasks share the items. Each awaits `call(transport, item)` for one after another."""
        runner = self._stack.enter_context(asyncio.Runner())
        connections = AsyncExitStack()
        self._stack.callback(lambda: runner.run(connections.aclose()))
        self._choices = self._sizes.plain_callers if isinstance(self.side, PurePython) else (TASKS,)
        self._tasks = max(self._choices)
        transports = runner.run(self.side.connect_async(self._tasks, connections))

        async def task(transport: Any, items: Iterable[Any]) -> None:
            for item in items:
                await call(transport, item)

        async def work(items: Iterable[Any]) -> None:
            async with asyncio.TaskGroup() as tasks:
                for transport in transports[: self._tasks]:
                    tasks.create_task(task(transport, items))

        return lambda items: runner.run(work(iter(items)))

    def measure(
        self,
        title: str,
        messages: int,
        prepare: Callable[[int], list[Any]],
        work: Callable[[list[Any]], object],
        check: Callable[[list[Any]], None],
    ) -> None:
        """Time `work` on the items that `prepare` returns for a number of messages, and `check` each round."""
        count, benchmark = self._scaled(messages, TASKS if self._choices else 1), self._benchmark
        benchmark.group = f"{title}, {count} messages, {self._target.name}"
        benchmark.extra_info.update(work=title, messages=count)

        def rate_with(tasks: int) -> float:
            self._tasks, items = tasks, prepare(self._scaled(messages // 2, tasks))
            start = time.perf_counter()
            work(items)
            seconds = time.perf_counter() - start
            check(items)
            return len(items) / seconds

        if self._choices:
            # The long comparisons also take the fastest of these numbers, in a trial with half of the messages.
            self._tasks = benchmark.extra_info["tasks"] = max(self._choices, key=rate_with)
        # A small first round opens the connections.
        items = prepare(max(MIN_MESSAGES, self._tasks))
        work(items)

        def setup() -> tuple[tuple[list[Any]], dict[str, Any]]:
            nonlocal items
            # The plugin's teardown would not run with --benchmark-disable.
            check(items)
            items = prepare(count)
            assert len(items) == count
            gc.collect()
            return (items,), {}

        benchmark.pedantic(work, setup=setup, rounds=self._rounds)
        check(items)

    def stored(self) -> list[tuple[str, int, bool]]:
        """Return each message in the order of publishing: its group, its number, and whether it is claimed."""
        table, token = ("messages", "locked_by") if isinstance(self.side, PurePython) else ("queued", "token")
        columns = f"group_id, event->>'number', {token} IS NOT NULL"
        found = self._target.query(f'SELECT {columns} FROM "{table_names(self._queue)[table]}" ORDER BY seq')
        return [(group, number, bool(is_claimed)) for group, number, is_claimed in found]

    def _scaled(self, messages: int, tasks: int) -> int:
        """Return fewer messages where calls are slower, so that a run takes about as long. Tasks get equal shares."""
        slowness = (2 if self._target.nodes > 1 else 1) + self._target.round_trip / WRITE_TIME / tasks
        share = round(messages * self._sizes.factor / slowness / tasks)
        return max(MIN_MESSAGES, max(1, share) * tasks)
