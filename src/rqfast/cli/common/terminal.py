"""Read keys and lines from a terminal, and handle Ctrl-C between two steps."""

from __future__ import annotations

import io
import os
import re
import select
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, Self

if sys.platform == "win32":
    import msvcrt
else:
    import termios
    import tty

UP, DOWN, ESCAPE, ENTER = "up", "down", "escape", "enter"

_NAMES = {b"\x1b[A": UP, b"\x1bOA": UP, b"\x1b[B": DOWN, b"\x1bOB": DOWN, b"\x1b": ESCAPE, b"\r": ENTER, b"\n": ENTER}
# A control sequence such as an arrow key, an ASCII character, or a UTF-8 character.
_KEY = re.compile(rb"\x1b\[[0-9;]*[@-~]|\x1bO[A-Z]|[\x00-\x7f]|[\xc0-\xff][\x80-\xbf]+|[\x80-\xff]")
# Characters that follow an escape within this time belong to the same key, in seconds.
ESCAPE_TIMEOUT = 0.03
# The second character that Windows sends for an arrow key.
_WINDOWS = {"H": UP, "P": DOWN}


class Keys:
    """Reads keys one by one without showing them. At the end of the `with` block, the terminal is restored."""

    def __init__(self) -> None:
        self._file = sys.stdin.fileno()
        self._read = b""

    def __enter__(self) -> Self:
        if sys.platform != "win32":
            self._before = termios.tcgetattr(self._file)
            tty.setcbreak(self._file)
        return self

    def __exit__(self, *_: object) -> None:
        if sys.platform != "win32":
            termios.tcsetattr(self._file, termios.TCSADRAIN, self._before)

    def get(self, seconds: float) -> str | None:
        """Return the next key, as its character or its name. Return None if no key is pressed in time.

        Raises:
            EOFError: The terminal was closed.
        """
        if sys.platform == "win32":
            return _windows_key(seconds)
        if not self._read:
            self._fill(seconds)
        if self._read == b"\x1b":
            self._fill(ESCAPE_TIMEOUT)
        match = _KEY.match(self._read)
        if match is None:
            return None
        self._read = self._read[match.end() :]
        key = match[0]
        return _NAMES.get(key) or (None if key.startswith(b"\x1b") else key.decode("utf-8", "replace"))

    def _fill(self, seconds: float) -> None:
        if select.select([self._file], [], [], seconds)[0]:
            data = os.read(self._file, 1024)
            if not data:
                raise EOFError
            self._read += data


def _windows_key(seconds: float) -> str | None:
    if sys.platform == "win32":
        until = time.monotonic() + seconds
        while not msvcrt.kbhit():
            if time.monotonic() >= until:
                return None
            time.sleep(0.02)
        letter = msvcrt.getwch()
        if letter in "\0\xe0":
            return _WINDOWS.get(msvcrt.getwch())
        return _NAMES.get(letter.encode(), letter)
    return None


def read_line() -> str:
    """Read a line from the terminal.

    A Ctrl-C that comes just before a read does not interrupt it. So wait in short steps, and Python can raise it.
    """
    # `select` refuses a stdin without a descriptor, and on Windows any stdin.
    with suppress(io.UnsupportedOperation):
        while sys.platform != "win32" and not select.select([sys.stdin], [], [], 0.2)[0]:
            pass
    return sys.stdin.readline()


SIGNALS = (signal.SIGINT, signal.SIGTERM)


class DeferredInterrupts:
    """Raises KeyboardInterrupt on SIGINT and SIGTERM, but not inside `uninterrupted` blocks.

    So the command can tell exactly what is done. A second signal interrupts such a block, too.

    Args:
        on_deferred: Is called for a signal that has to wait.

    Attributes:
        torn: Whether a second signal interrupted a block.
    """

    def __init__(self, on_deferred: Callable[[], object] = bool) -> None:
        self.torn = False
        self._on_deferred = on_deferred
        self._before: dict[int, Any] = {}
        self._is_inside = False
        self._is_pending = False

    def __enter__(self) -> Self:
        if threading.current_thread() is threading.main_thread():
            self._before = {number: signal.signal(number, self._handle) for number in SIGNALS}
        return self

    def __exit__(self, *_: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, signal.SIG_DFL if handler is None else handler)

    @contextmanager
    def uninterrupted(self) -> Iterator[None]:
        """Defer the first signal to the end of the block.

        Raises:
            KeyboardInterrupt: There was a signal.
        """
        self._is_inside = True
        try:
            yield
        finally:
            self._is_inside = False
        if self._is_pending:
            raise KeyboardInterrupt

    def _handle(self, _number: int, _frame: FrameType | None) -> None:
        if self._is_inside and not self._is_pending:
            self._is_pending = True
            self._on_deferred()
            return
        self.torn = self.torn or self._is_inside
        raise KeyboardInterrupt
