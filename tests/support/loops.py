"""Event loops and tasks with other internals. `RQFAST_LOOP=uvloop` makes one the default of all tests."""

import asyncio
import sys
from functools import partial

import pytest


class TracedTask(asyncio.Task):
    """A subclass, as tools for tracing make them."""


def _with_factory(factory):
    loop = asyncio.SelectorEventLoop()
    loop.set_task_factory(factory)
    return loop


def _with_tasks(kind):
    return _with_factory(lambda loop, work, **options: kind(work, loop=loop, **options))


LOOPS = {
    "default": asyncio.new_event_loop,
    "uvloop": lambda: pytest.importorskip("uvloop").new_event_loop(),
    "task-subclass": partial(_with_tasks, TracedTask),
}
# From 3.14 on, `asyncio.current_task` does not know these tasks, so even `asyncio.timeout` fails in them.
if sys.version_info < (3, 14):
    LOOPS["python-tasks"] = partial(_with_tasks, asyncio.tasks._PyTask)
if sys.version_info >= (3, 12):
    LOOPS["eager-tasks"] = partial(_with_factory, asyncio.eager_task_factory)


def make_default(name):
    class Policy(asyncio.DefaultEventLoopPolicy):
        new_event_loop = staticmethod(LOOPS[name])

    asyncio.set_event_loop_policy(Policy())
