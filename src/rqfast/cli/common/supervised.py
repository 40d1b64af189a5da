"""Both ends of the link between a supervisor and one of its processes.

The supervisor asks for a stop through a pipe. A signal would count twice if the platform also sends one to each
process. The link leaves nothing in the environment or on stdin, which the programs of a handler inherit.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress

LINK_VARIABLE = "RQFAST_SUPERVISOR"


class Child(subprocess.Popen[bytes]):
    """A process of `rqfast work`, with the interpreter options and the import path of this one."""

    def __init__(self, arguments: Sequence[str], hub: str | None) -> None:
        command = [*rqfast_command(), "work", *arguments, "--supervised"]
        reading, writing = os.pipe()
        self._pipe = os.fdopen(writing, "wb", buffering=0)
        # Windows passes on only the standard streams.
        on_stdin = sys.platform == "win32"
        link = {"pipe": 0 if on_stdin else reading, "hub": hub, "path": list(map(str, sys.path))}
        try:
            super().__init__(
                command,
                env=os.environ | {LINK_VARIABLE: json.dumps(link)},
                stdin=reading if on_stdin else None,
                pass_fds=() if on_stdin else (reading,),
            )
        except OSError:
            self.close()
            raise
        finally:
            os.close(reading)

    def ask_to_stop(self) -> None:
        """Ask for an orderly stop. A second call stops the handlers at once."""
        with suppress(OSError):  # The process has just ended.
            self._pipe.write(b".")

    def close(self) -> None:
        """Close the pipe."""
        self._pipe.close()


def rqfast_command() -> list[str]:
    """Return the command line of `rqfast` with the interpreter options of this process."""
    # multiprocessing uses this function for the same purpose. It leaves out -u.
    options: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    if getattr(sys.__stdout__, "write_through", False):
        options.append("-u")
    if "" not in sys.path and os.getcwd() not in sys.path:
        # With -m, a file such as email.py in the working folder would hide a module that rqfast needs.
        options.append("-P")
    return [sys.executable, *options, "-m", "rqfast.cli"]


class Parent:
    """The process that started this one. If it is gone, this one gets SIGTERM.

    Attributes:
        hub: The address of the hub that the supervisor runs, or None.
        is_linked: Whether it started this process as a `Child`. Other parents only hold stdin open.
    """

    def __init__(self) -> None:
        link = json.loads(os.environ.pop(LINK_VARIABLE, "{}"))
        self.is_linked = bool(link)
        self.hub: str | None = link.get("hub")
        sys.path[:] = link.get("path", sys.path)
        self._pipe: int = link.get("pipe") or _take_stdin()
        os.set_inheritable(self._pipe, False)
        self._requests = self._raised = self._signals = self._stops = 0
        threading.Thread(target=self._listen, daemon=True).start()

    @property
    def was_signalled(self) -> bool:
        """Whether a signal or the parent has stopped this process."""
        return self._signals > 0

    def on_signal(self, stop: Callable[[], None]) -> None:
        """Call `stop` for a signal, unless the same request has already come by the other way."""
        self._signals += 1
        while self._stops < max(self._requests, self._signals - self._raised):
            self._stops += 1
            stop()

    def _listen(self) -> None:
        while os.read(self._pipe, 1):
            self._request_stop()
        if not self._requests:
            self._request_stop()

    def _request_stop(self) -> None:
        self._requests += 1
        if self._requests > self._stops:
            self._raised += 1
            # Unlike `worker.stop()`, a signal also ends a process whose worker has not started.
            signal.raise_signal(signal.SIGTERM)


def _take_stdin() -> int:
    """Move stdin to another file descriptor, and return that."""
    moved = os.dup(0)
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    return moved
