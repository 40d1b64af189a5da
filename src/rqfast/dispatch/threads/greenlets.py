"""Keeps an event loop to its own greenlet, in programs whose threads gevent has turned into greenlets.

asyncio has one running loop for each thread of the operating system. So all greenlets would see the loop of a blocking
transport. Django would refuse to use its ORM, and a second transport could not start its loop. A real thread is no way
out, because gevent's locks, which imports use too, can deadlock between real threads.
"""

from __future__ import annotations

import asyncio
import os
import selectors
import sys
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any


class LoopSwitcher:
    """A trace function of greenlet. It exchanges the running loop when the greenlet of a loop begins or ends its turn.

    Attributes:
        hidden: for each such greenlet, its loop while it sleeps, and what the others see while it runs.
    """

    def __init__(self, previous: Any) -> None:
        self._previous = previous
        self.hidden: dict[object, asyncio.AbstractEventLoop | None] = {}

    def __call__(self, event: str, greenlets: tuple[object, object]) -> None:
        for one in greenlets:
            if one in self.hidden:
                self.exchange(one)
        if self._previous is not None:
            self._previous(event, greenlets)

    def exchange(self, greenlet: object) -> None:
        running = asyncio._get_running_loop()
        asyncio._set_running_loop(self.hidden[greenlet])
        self.hidden[greenlet] = running


def _selector_of_this_process() -> selectors.BaseSelector:
    pid = os.getpid()

    # gevent replaces this class, perhaps after the import of this module.
    class Selector(selectors.DefaultSelector):
        def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
            ready = super().select(timeout)
            while pid != os.getpid():
                # Unlike a thread, a greenlet survives a fork. It must not send the parent's calls.
                threading.Event().wait(3600)
            return ready

    return Selector()


@contextmanager
def own_loop() -> Iterator[asyncio.AbstractEventLoop]:
    """Open an event loop for a new thread, which may be a greenlet. Close it after the block."""
    greenlet = sys.modules.get("greenlet")
    if greenlet is None or (current := greenlet.getcurrent()).parent is None:
        with closing(asyncio.new_event_loop()) as loop:
            yield loop
        return
    switcher = greenlet.gettrace()
    if not isinstance(switcher, LoopSwitcher):
        switcher = LoopSwitcher(switcher)
        greenlet.settrace(switcher)
    switcher.hidden[current] = None
    switcher.exchange(current)
    try:
        with closing(asyncio.SelectorEventLoop(_selector_of_this_process())) as loop:
            yield loop
    finally:
        switcher.exchange(current)
        del switcher.hidden[current]
