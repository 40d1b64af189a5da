"""Event loops and tasks with other internals. `RQFAST_LOOP=uvloop` makes one the default of all tests."""

import asyncio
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
    "eager-tasks": partial(_with_factory, asyncio.eager_task_factory),
}


def make_default(name):
    asyncio.new_event_loop = asyncio.events.new_event_loop = LOOPS[name]
