"""Closes open queues at the end of a program, after all its exit hooks.

Python runs the newest hook first. Older ones may still publish, such as that of `logging`, which flushes its handlers.
"""

from __future__ import annotations

import atexit
import sys
from collections.abc import Callable


class ExitHook:
    """A hook with a second part, which runs when Python frees it.

    Python frees the hooks when the last one has returned. It stops threads and clears modules only after that (CPython
    3.11 to 3.14, Modules/atexitmodule.c, `atexit_callfuncs`).
    """

    def __init__(self, in_turn: Callable[[], None], last: Callable[[], None]) -> None:
        self._in_turn, self._last = in_turn, last
        self._has_begun = self._has_ended = False

    def __call__(self) -> None:
        self._has_begun = True
        self._in_turn()
        self._has_ended = True

    def __del__(self) -> None:
        # A hook never runs if another hook has imported rqfast. Then no Python code is the caller here. That tells it
        # from `atexit._clear()`, which a forked child may call at its start.
        is_late = not self._has_begun and sys._getframe().f_back is None
        if self._has_ended or is_late:
            self._last()


def at_exit(in_turn: Callable[[], None], last: Callable[[], None]) -> None:
    """Call `in_turn` as `atexit` would, and `last` after all hooks. Ctrl-C during the first skips the second."""
    atexit.register(ExitHook(in_turn, last))
