"""Both ends of the link between a supervisor and one of its processes.

The supervisor asks for a stop through a pipe. A signal would count twice if the platform also sends one to each
process. Through a second pipe, the process reports its worker's id when that has started. The link leaves nothing
in the environment or on stdin, which the programs of a handler inherit.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from importlib.machinery import ModuleSpec
from itertools import pairwise
from typing import IO, Any

from .. import LINK_VARIABLE

if sys.platform == "win32":
    import msvcrt

# In an archive of shiv or pex, rqfast can only be imported with the path that the archive has set up. Until then, a
# file such as json.py in the working folder must not hide the module of Python.
_START = (
    "import sys; sys.path[:] = filter(None, sys.path); import json, os; "
    f"sys.path[:] = json.loads(os.environ[{LINK_VARIABLE!r}])['path']; "
    "from rqfast.cli import main; sys.exit(main())"
)
# How long the report of a process that has ended may take to arrive, in seconds.
REPORT_TIMEOUT = 1.0
# A report is written and read at once. It is a dot and a worker id, which has at most 1,024 bytes.
MAX_REPORT = 2048


class Child(subprocess.Popen[bytes]):
    """A process that runs a command of rqfast, and looks like this one to the user's code.

    Args:
        arguments: The command and its arguments.
        hub: The address of a hub for its worker.
        options: Further arguments of `Popen`.

    Attributes:
        worker_id: The id of its worker. It is empty before the start, and if other processes may have the same id.
    """

    def __init__(self, arguments: Sequence[str], hub: str | None = None, **options: Any) -> None:
        arguments = [*arguments, "--supervised"]
        self._has_started = False
        self.worker_id = ""
        with ExitStack() as theirs, ExitStack() as ours:
            stops, self._pipe = _pipe(theirs, ours)
            reports, report = _pipe(ours, theirs)
            link: dict[str, Any] = {"arguments": arguments, "hub": hub, **_describe_program()}
            if sys.platform == "win32":
                # Windows passes on no file descriptors but the standard streams.
                handle = msvcrt.get_osfhandle(report.fileno())
                os.set_handle_inheritable(handle, True)
                link |= {"pipe": 0, "report": handle}
                options |= {
                    "stdin": stops,
                    "startupinfo": subprocess.STARTUPINFO(lpAttributeList={"handle_list": [handle]}),
                }
            else:
                link |= {"pipe": stops.fileno(), "report": report.fileno()}
                options["pass_fds"] = (stops.fileno(), report.fileno())
            options["env"] = {**options.get("env", os.environ), LINK_VARIABLE: json.dumps(link)}
            super().__init__(_command_line(arguments), **options)
            ours.pop_all()
        self._listening = threading.Thread(target=self._listen, args=(reports,), daemon=True)
        try:
            self._listening.start()
        except RuntimeError:  # The machine has no threads left. The process itself may still work.
            reports.close()
            self._has_started = True

    @property
    def has_started(self) -> bool:
        """Whether its worker has begun to claim messages."""
        if self.returncode is not None and not self._has_started:
            self._listening.join(REPORT_TIMEOUT)
        return self._has_started

    def _listen(self, reports: IO[bytes]) -> None:
        with reports:
            report = reports.read(MAX_REPORT)
        self.worker_id, self._has_started = report[1:].decode(errors="replace"), bool(report)

    def ask_to_stop(self) -> None:
        """Ask for an orderly stop. A second call stops the handlers at once."""
        with suppress(OSError):  # The process has just ended.
            self._pipe.write(b".")

    def close(self) -> None:
        """Close the pipe."""
        self._pipe.close()


def _pipe(reader: ExitStack, writer: ExitStack) -> tuple[IO[bytes], IO[bytes]]:
    """Return the ends of a new pipe. Each stack closes its end."""
    reading, writing = os.pipe()
    return reader.enter_context(os.fdopen(reading, "rb", 0)), writer.enter_context(os.fdopen(writing, "wb", 0))


def _command_line(arguments: Sequence[str]) -> list[str]:
    """Return the command line of a child. `main` takes the arguments from the link, so these are only for `ps`."""
    if getattr(sys, "frozen", False) or any(one.startswith("__main__:") for one in arguments):
        # A frozen program has no interpreter, and only a script itself can declare the worker in its `__main__`.
        return [sys.executable, *_without_passwords(sys.orig_argv[1:], arguments)]
    # multiprocessing uses this function for the same purpose. It leaves out -u and some options of -X.
    options: list[str] = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
    options += [f"-X{name}" if value is True else f"-X{name}={value}" for name, value in sys._xoptions.items()]
    if getattr(sys.__stdout__, "write_through", False):
        options.append("-u")
    return [sys.executable, *options, "-c", _START, *_without_passwords(arguments, arguments)]


def _without_passwords(shown: Sequence[str], arguments: Sequence[str]) -> list[str]:
    """Hide the credentials of URLs, because every user of a machine can read the arguments of its processes."""
    for option, url in pairwise(arguments):
        if option == "--url" and "@" in url:
            shown = [one.replace(url, "***@" + url.rpartition("@")[2]) for one in shown]
    # A script can have URLs among its own arguments. An argument with spaces may be the code for `python -c`.
    return [re.sub(r"^(\S*?://)\S*@(?=\S*$)", r"\1***@", one) for one in shown]


def _describe_program() -> dict[str, Any]:
    """Return what the user's code can see of how this process was started."""
    main = sys.modules["__main__"]
    return {
        "path": list(map(str, sys.path)),
        "argv": list(map(str, sys.argv)),
        "orig_argv": sys.orig_argv,
        "file": getattr(main, "__file__", None),
        "module": getattr(getattr(main, "__spec__", None), "name", None),
    }


def _adopt_program(link: dict[str, Any]) -> None:
    """Let the user's code see what `_describe_program` has returned in the parent."""
    for name in ("path", "argv", "orig_argv"):
        getattr(sys, name)[:] = link.get(name, getattr(sys, name))
    main = sys.modules["__main__"]
    # Libraries such as python-dotenv take a `__main__` without a file for an interactive prompt.
    if link.get("file") and not hasattr(main, "__file__"):
        main.__file__ = link["file"]
        # Without the name, a new process of multiprocessing would run the file of a package as a script.
        if link["module"]:
            main.__spec__ = ModuleSpec(link["module"], None, origin=link["file"])
            main.__package__ = main.__spec__.parent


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
        _adopt_program(link)
        self._report: int | None = link.get("report")
        if self._report is not None:
            if sys.platform == "win32":
                self._report = msvcrt.open_osfhandle(self._report, os.O_WRONLY)
            os.set_inheritable(self._report, False)
        self._pipe: int = link.get("pipe") or _take_stdin()
        os.set_inheritable(self._pipe, False)
        self._requests = self._raised = self._signals = self._stops = 0
        threading.Thread(target=self._listen, daemon=True).start()

    @property
    def was_signalled(self) -> bool:
        """Whether a signal or the parent has stopped this process."""
        return self._signals > 0

    def report_start(self, worker_id: str) -> None:
        """Report that the worker has started."""
        report, self._report = self._report, None
        if report is not None:
            with suppress(OSError), os.fdopen(report, "wb", 0) as pipe:  # The parent may be gone.
                pipe.write(f".{worker_id}".encode())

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
