"""The hub that `rqfast work` starts for its processes. It only makes them faster, so they also run without it."""

from __future__ import annotations

import logging
import os
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager

from ...arguments.database_url import URL_VARIABLE
from ...backends.hub.address import HUB_VARIABLE
from ..common.log import Level
from ..common.supervised import Child

log = logging.getLogger("rqfast.work")

# How long `rqfast work` waits for its hub to start, and to stop. Without it, the workers use the database.
WAIT_SECONDS = 5.0


@contextmanager
def hub_for_processes(url: str | None, processes: int, log_level: Level) -> Iterator[str | None]:
    """Run a hub for the processes of a worker, and yield its address.

    There is none for a single process, without `url`, if RQFAST_HUB names one, and on systems without Unix sockets.
    """
    with ExitStack() as stack:
        address = None
        if processes > 1 and url and HUB_VARIABLE not in os.environ and hasattr(socket, "AF_UNIX"):
            try:
                address = _start(url, log_level, stack)
            except OSError as error:
                log.warning("cannot start a hub (%s), so each process talks to the database itself", error)
        yield address


def _start(url: str, log_level: Level, stack: ExitStack) -> str:
    folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="rqfast-", ignore_cleanup_errors=True))
    path = os.path.abspath(f"{folder}/hub.sock")
    arguments = ["hub", "--listen", f"unix:{path}", "--log-level", log_level]
    child = Child(arguments, env=os.environ | {URL_VARIABLE: url}, stdin=subprocess.DEVNULL, start_new_session=True)
    stack.callback(_stop, child)
    end = time.monotonic() + WAIT_SECONDS
    while not os.path.exists(path) and time.monotonic() < end:
        if child.poll() is not None:
            raise ChildProcessError(f"exit code {child.returncode}")
        time.sleep(0.02)
    return f"unix:{path}"


def _stop(child: Child) -> None:
    with closing(child):
        child.terminate()
        try:
            child.wait(WAIT_SECONDS)
        except subprocess.TimeoutExpired:
            child.kill()
            child.wait()
