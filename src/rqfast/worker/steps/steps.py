"""Runs the steps and sleeps of one call of a handler, and ends them together with it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Iterator, Sequence
from contextlib import contextmanager, suppress
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from inspect import CORO_CREATED, getcoroutinestate, isawaitable, iscoroutinefunction
from threading import Lock, RLock
from typing import Any

from ..._core import check_id
from ...errors import RqfastError
from ...texts.text import describe_for_log
from ..call.threads import current_task, run_on_loop
from ..delivery import Delivery
from ..outcomes import HandlerAsleep, Sleep
from .effects import RunningSteps, StepEffects, enter_handler
from .saved_steps import save_step, saved_results

log: logging.Logger = logging.getLogger("rqfast.worker")

# The end of a step takes some iterations of the loop to pass through nested tasks. If no step starts within this many,
# the handler has nothing to do but to sleep.
QUIET_ITERATIONS = 30


@dataclass(slots=True, eq=False, kw_only=True)
class StepCall(StepEffects):
    """One call of `Context.step` or `Context.sleep`.

    Attributes:
        function: the function with its arguments. None for a sleep.
        task: the task that waits for the step, for as long as it does.
        is_repeatable: whether the handler may use the name again, because it tries again after an error.
        errors_before: how many steps had raised an exception when this one began.
    """

    delivery: Delivery
    function: partial[Any] | None
    task: asyncio.Task[Any] | None = None
    is_repeatable: bool = False
    errors_before: int = 0

    def does_the_same(self, other: StepCall) -> bool:
        mine, theirs = (call and (call.func, call.args, call.keywords) for call in (self.function, other.function))
        try:
            return mine is not None and mine == theirs
        except Exception:
            return False  # Arrays, for example, cannot be compared like this.


class HandlerCall:
    """One call of a handler. Most have no steps, so it creates `steps` on first use. Any thread may use it.

    Attributes:
        task: the task that runs the handler's coroutine, if it has one.
    """

    __slots__ = ("_deliveries", "_is_over", "_steps", "loop", "task")

    # Two threads of a handler may start their first steps at once.
    _lock = Lock()

    def __init__(self, loop: asyncio.AbstractEventLoop, deliveries: Sequence[Delivery]) -> None:
        self.loop = loop
        self._deliveries = deliveries
        self.task: asyncio.Task[Any] | None = None
        self._steps: Steps | None = None
        self._is_over = False

    def enter(self) -> None:
        enter_handler(self)

    @property
    def steps(self) -> Steps:
        if self._steps is None:
            return self._create_steps()
        return self._steps

    def _create_steps(self) -> Steps:
        with self._lock:
            self._steps = self._steps or Steps(self)
            if self._is_over:
                self._steps.cancel()
            return self._steps

    def end_if_unused(self) -> bool:
        """Return True if it has no steps. Then it refuses later ones."""
        with self._lock:
            self._is_over = self._steps is None
        return self._is_over


class Steps(RunningSteps):
    """The steps and sleeps of one call of a handler. Any thread and any event loop may start them.

    A step is open while its caller waits for it, and while its thread runs or its result is being saved. A caller that
    is cancelled does not interrupt the latter.

    Attributes:
        asleep: the sleep that has ended the handler.
    """

    def __init__(self, call: HandlerCall) -> None:
        super().__init__(call)
        self._handler = call
        self.asleep: Sleep | None = None
        self._loop = call.loop
        self._open_lock = RLock()
        self._open: dict[StepCall, int] = {}
        self._calls: dict[tuple[Delivery, str], StepCall] = {}
        self._coroutines: list[Coroutine[Any, Any, Any]] = []
        self._errors: list[BaseException] = []
        # When each waiting sleep ends, on the queue's clock.
        self._sleeps: dict[StepCall, float] = {}
        self._longer_sleeps: dict[StepCall, float] = {}
        self._next_change: asyncio.Event | None = None
        self._is_closed = False
        self._has_forgotten = False

    def call(self, delivery: Delivery, name: str, function: partial[Any] | None = None) -> StepCall:
        return StepCall(check_id(name, "name"), self.current, delivery=delivery, function=function)

    def must_await(self, coroutine: Coroutine[Any, Any, Any]) -> Coroutine[Any, Any, Any]:
        """Remember a coroutine, to find out whether the handler forgets it."""
        self._coroutines.append(coroutine)
        return coroutine

    # -- open steps ---------------------------------------------------------------------------------------

    @contextmanager
    def _opened(self, step: StepCall) -> Iterator[StepCall | None]:
        """Keep a step open for its caller. Yield the earlier call of the step in this attempt, if there is one."""
        with self._open_lock:
            if not self._may_begin(step):
                raise self._interruption()
            earlier = self._calls.get((step.delivery, step.name))
            if earlier is not None and not self._is_retry(step, earlier):
                raise RqfastError(
                    f"the handler uses the name {step.name!r} twice in one attempt; give each step and each sleep its "
                    "own name, because the next attempt finds it by that"
                )
            self._calls[step.delivery, step.name] = step
            step.task, step.errors_before = current_task(), len(self._errors)
            step.delivery.progress.steps.setdefault(step.name, None)
            self._hold(step, 1)
        try:
            yield earlier
        except BaseException as error:
            self._on_error(step, error)
            raise
        finally:
            step.task = None
            self._hold(step, -1)

    def _may_begin(self, step: StepCall) -> bool:
        """Return whether a step may start. After the attempt is over, only one inside an open step may.

        If the worker interrupts the handler, the next attempt continues it. So a step in `finally` must wait for that.
        """
        if self.asleep is not None:
            return False
        if step.delivery.task.cancelling():
            task = current_task()
            return step.outer in self._open and (task is None or not task.cancelling())
        return not self._is_closed or step.outer in self._open

    def _is_retry(self, step: StepCall, earlier: StepCall) -> bool:
        if earlier.is_repeatable or any(isinstance(one, StepCall) and one.is_repeatable for one in earlier.outers()):
            return True
        return len(self._errors) > earlier.errors_before and step.does_the_same(earlier)

    def _on_error(self, step: StepCall, error: BaseException) -> None:
        step.is_repeatable = True
        self._errors.append(error)
        is_sleeping = step.function is None and self.asleep is not None
        if not is_sleeping and step.name not in (step.delivery.progress.saved or ()):
            step.delivery.progress.steps.pop(step.name, None)
        if self._is_closed and isinstance(error, Exception):
            _log_unnoticed(step, error)

    def _hold(self, step: StepCall, change: int) -> None:
        with self._open_lock:
            if holders := self._open.pop(step, 0) + change:
                self._open[step] = holders
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._notify)

    @property
    def _changed(self) -> asyncio.Event:
        """The event for the next change. Most handlers have no steps and need none."""
        if self._next_change is None:
            self._next_change = asyncio.Event()
        return self._next_change

    def _notify(self) -> None:
        if self._next_change is not None:
            self._next_change.set()
            self._next_change = None

    async def _until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._changed.wait()

    def _interruption(self) -> BaseException:
        """Return the exception for code that must not continue, because the attempt is over."""
        task = current_task()
        is_other_task = task is not None and task.get_loop() is self._loop and task is not self._handler.task
        return asyncio.CancelledError() if self.asleep is None or is_other_task else HandlerAsleep(self.asleep)

    # -- steps --------------------------------------------------------------------------------------------

    def run_plain(self, step: StepCall) -> Any:
        """Run a step in this thread, which has no event loop."""
        with self._opened(step) as earlier:
            if not run_on_loop(self._loop, self._is_saved(step, earlier)):
                result = self._call_function(step)
                if isawaitable(result):
                    result = run_on_loop(self._loop, self._await_function(step, result))
                run_on_loop(self._loop, save_step(step.delivery, step, result))
            return _result(step)

    async def run(self, step: StepCall) -> Any:
        """Run a step. An async function runs in this task, and a plain one in a thread."""
        with self._opened(step) as earlier:
            if earlier is None:
                is_saved = await run_on_loop(self._loop, self._is_saved(step, None))
            else:
                # A third call waits only for this one. So this one stays open for as long as the earlier one.
                is_saved = await self._shielded(step, self._is_saved(step, earlier))
            if not is_saved:
                if iscoroutinefunction(step.function):
                    rest = self._call_function(step)
                else:
                    rest = await self._shielded(step, self._run_in_thread(step))
                if rest is not None:
                    result = await self._await_function(step, rest)
                    await self._shielded(step, save_step(step.delivery, step, result))
            return _result(step)

    async def _is_saved(self, step: StepCall, earlier: StepCall | None) -> bool:
        await self._until(lambda: earlier not in self._open)
        return step.name in await saved_results(step.delivery)

    def _call_function(self, step: StepCall) -> Any:
        assert step.function is not None
        in_use = step.delivery.threads.in_use
        in_use[step] = self._handler._deliveries
        try:
            with self.collecting(step):
                return step.function()
        finally:
            del in_use[step]

    async def _await_function(self, step: StepCall, awaitable: Any) -> Any:
        with self.collecting(step):
            return await awaitable

    async def _run_in_thread(self, step: StepCall) -> Any:
        """Call a plain function and save its result. If that is an awaitable, return it instead."""
        threads = step.delivery.threads
        if not threads.is_free():
            # The handler's timeout does not count this wait.
            with step.delivery.progress.waiting_for_queue():
                await threads.wait(lambda: step.task is not None)
            if step.task is None:
                return None  # The caller was cancelled.
        result = await threads.run(partial(self._call_function, step))
        if not isawaitable(result):
            await save_step(step.delivery, step, result)
            return None
        if step.task is None and asyncio.iscoroutine(result):
            result.close()
        return result

    async def _shielded(self, step: StepCall, work: Coroutine[Any, Any, Any]) -> Any:
        """Run a part of a step on the worker's loop. It continues if the caller is cancelled."""

        async def run() -> tuple[Any, BaseException | None]:
            try:
                return await work, None
            except BaseException as error:
                # In a task, SystemExit would end the loop.
                if step.task is None and isinstance(error, Exception):
                    _log_unnoticed(step, error)
                return None, error
            finally:
                self._hold(step, -1)

        self._hold(step, 1)
        result, error = await asyncio.shield(run_on_loop(self._loop, run()))
        if error is not None:
            raise error
        return result

    # -- sleeps -------------------------------------------------------------------------------------------

    def sleep_plain(self, step: StepCall, seconds: float) -> None:
        """Sleep in this thread, which has no event loop."""
        with self._opened(step):
            if not run_on_loop(self._loop, self._is_over(step, seconds)):
                raise self._interruption()

    async def sleep(self, step: StepCall, seconds: float) -> None:
        with self._opened(step):
            if not await run_on_loop(self._loop, self._is_over(step, seconds)):
                raise self._interruption()

    async def _is_over(self, step: StepCall, seconds: float) -> bool:
        """Return True if a sleep is over. Otherwise, end the handler as soon as its other steps have ended."""
        saved, now = await saved_results(step.delivery), step.delivery.source.now
        if step.name in saved:
            # Without an end, the message has waited for this sleep, or an operator has released it.
            begun = saved[step.name]
            seconds = begun["until"] - now() if isinstance(begun, dict) and "until" in begun else 0.0
        if seconds <= 0:
            return True
        end = self._sleeps[step] = now() + seconds
        self._notify()
        try:
            while not await self._is_quiet() and not self._is_closed:
                if any(one.function is not None for one in self._busy()):
                    with suppress(TimeoutError):
                        async with asyncio.timeout(seconds):
                            await self._changed.wait()
                    if (seconds := end - now()) <= 0:
                        break
                elif self._busy():
                    await self._changed.wait()
            if seconds > 0 and not self._is_closed:
                first = min(self._sleeps, key=self._sleeps.__getitem__)
                self._fall_asleep(first, seconds if first is step else max(0.0, self._sleeps[first] - now()))
        finally:
            del self._sleeps[step]
        if self._is_closed:
            return False
        await save_step(step.delivery, step, None)
        return True

    def _busy(self) -> list[StepCall]:
        """Return the open steps that do not wait for a sleep."""
        waiting = {one for sleep in self._sleeps for one in (sleep, *sleep.outers())}
        return [step for step in self._open.copy() if step not in waiting]

    async def _is_quiet(self) -> bool:
        changed = self._changed
        if self._busy():
            return False
        for _ in range(QUIET_ITERATIONS):
            await asyncio.sleep(0)
        return not changed.is_set() and not self._busy()

    def _fall_asleep(self, first: StepCall, seconds: float) -> None:
        self.asleep = Sleep(first.name, seconds)
        self._longer_sleeps = {step: end for step, end in self._sleeps.items() if step is not first}
        self._close()
        handler = self._handler.task
        if handler is not None and all(step.task is not handler for step in self._sleeps):
            # asyncio.wait() and gather(return_exceptions=True) would not pass an exception on to the handler.
            handler.cancel()

    # -- the end ------------------------------------------------------------------------------------------

    def _close(self) -> None:
        """Refuse further steps, except for those inside of open ones."""
        with self._open_lock:
            self._is_closed = True
        self._notify()

    def cancel(self) -> None:
        """Cancel the tasks that still wait for steps after the handler has ended."""
        self._close()
        for task in {step.task for step in self._open.copy()}:
            if task is not None:
                with suppress(RuntimeError):  # Its loop is closed.
                    task.get_loop().call_soon_threadsafe(task.cancel)

    @property
    def were_used(self) -> bool:
        return bool(self._calls or self._coroutines)

    async def finish_unawaited(self) -> None:
        """Finish the steps and sleeps that a successful handler has left to tasks, and raise their first error."""
        if any(isinstance(error, Exception) for error in self._errors):
            return  # The handler has dealt with a failure. What is left is the rest of a gather().
        if self._open or self._forgotten():
            while not await self._is_quiet() or self._open:
                await self._until(lambda: not self._open)
        for error in self._errors:
            if isinstance(error, Exception):
                raise error

    def check_awaited(self) -> None:
        if self._has_forgotten:
            raise RqfastError("the handler ended before its steps did; write `await` before ctx.step and ctx.sleep")

    def _forgotten(self) -> list[Coroutine[Any, Any, Any]]:
        return [one for one in self._coroutines if getcoroutinestate(one) == CORO_CREATED]

    async def finish(self) -> None:
        """Wait until all open steps have ended and were saved."""
        self._close()
        if self._forgotten():
            await asyncio.sleep(0)  # Their tasks may not have started yet.
        await self._until(lambda: not self._open)
        for coroutine in self._forgotten():
            self._has_forgotten = True
            coroutine.close()
        # The message wakes when its first sleep ends. The others must not start over then.
        longer, self._longer_sleeps = self._longer_sleeps, {}
        new = [step for step in longer if step.name not in (step.delivery.progress.saved or ())]
        await asyncio.gather(*(save_step(step.delivery, step, {"until": longer[step]}) for step in new))


def _result(step: StepCall) -> Any:
    """Return a copy of the saved result, because the handler may change it and then repeat the step."""
    assert step.delivery.progress.saved is not None
    result = step.delivery.progress.steps[step.name] = step.delivery.progress.saved[step.name]
    return deepcopy(result)


def _log_unnoticed(step: StepCall, error: BaseException) -> None:
    log.warning(
        "step %r of %s failed when the handler no longer waited for it: %s",
        step.name, step.delivery, describe_for_log(error), extra=step.delivery.log_fields,
    )  # fmt: skip
