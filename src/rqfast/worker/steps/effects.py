"""Decides whether `Context.publish` and `Context.execute` commit with a step or with the Ack."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from threading import Lock
from typing import Any

from ...errors import RqfastError
from ...messages import PublishItem

# The call of a handler and the step that the current code belongs to. Tasks and the worker's threads inherit it.
_current: ContextVar[tuple[object, StepEffects | None]] = ContextVar("rqfast_step", default=(None, None))


def enter_handler(call: object) -> None:
    """Note that the current context belongs to this call of a handler, outside of any step."""
    _current.set((call, None))


@dataclass(slots=True, eq=False)
class StepEffects:
    """The messages and statements that the function of a step has collected.

    Attributes:
        outer: the step whose function has started this one.
    """

    name: str
    outer: StepEffects | None = None
    publish: list[PublishItem] = field(default_factory=list)
    statements: list[Any] = field(default_factory=list)

    def outers(self) -> Iterator[StepEffects]:
        """Yield the steps around this one, from the inside."""
        step = self.outer
        while step is not None:
            yield step
            step = step.outer


class RunningSteps:
    """The steps whose functions are running in one call of a handler. Any thread may use it."""

    __slots__ = ("_call", "_lock", "_steps")

    def __init__(self, call: object) -> None:
        self._call = call
        self._lock = Lock()
        self._steps: set[StepEffects] = set()

    @property
    def current(self) -> StepEffects | None:
        """The step that the caller belongs to."""
        owner, step = _current.get()
        return step if owner is self._call else None

    @contextmanager
    def collecting(self, step: StepEffects) -> Iterator[None]:
        """Let a step collect the effects of this block."""
        before = _current.get()
        _current.set((self._call, step))
        with self._lock:
            self._steps.add(step)
        try:
            yield
        finally:
            with self._lock:
                self._steps.remove(step)
            # `reset` would raise if the garbage collector closes the coroutine in another context.
            if self.current is step:
                _current.set(before)

    def collect(self, publish: Sequence[PublishItem], statements: Sequence[Any]) -> bool:
        """Add effects to the caller's step. Return False if the caller is in no step.

        Raises:
            RqfastError: that step has ended, or it is unknown which one it is.
        """
        owner, step = _current.get()
        with self._lock:
            if owner is not self._call:
                step = self._only_step()
            if step is None:
                return False
            if step not in self._steps:
                raise RqfastError(
                    f"step {step.name!r} has ended, so ctx.publish() and ctx.execute() cannot commit with it; its "
                    "function must wait for the tasks and threads that it starts"
                )
            step.publish += publish
            step.statements += statements
            return True

    def _only_step(self) -> StepEffects | None:
        """Return the step for a thread of the user, which inherits no context."""
        innermost = self._steps - {step.outer for step in self._steps}
        if len(innermost) > 1:
            raise RqfastError(
                "several steps are running, and it is unknown which of them this thread belongs to; start it with "
                "asyncio.to_thread() or contextvars.copy_context().run() to use ctx.publish() and ctx.execute()"
            )
        return next(iter(innermost), None)
