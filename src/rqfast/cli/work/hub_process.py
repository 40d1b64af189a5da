"""The hub that `rqfast work` starts for its processes."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager

from ...backends.hub.address import HUB_VARIABLE
from ...database_url import URL_VARIABLE
from ..common.log import Level
from ..common.supervised import rqfast_command

# How long `rqfast work` waits for its hub. Without it, the workers use the database.
START_SECONDS = 5.0


@contextmanager
def hub_for_processes(url: str | None, processes: int, log_level: Level) -> Iterator[str | None]:
    """Run a hub for the processes of a worker, and yield its address.

    There is none for a single process, without `url`, if RQFAST_HUB names one, and on systems without Unix sockets.
    """
    if processes == 1 or not url or HUB_VARIABLE in os.environ or not hasattr(socket, "AF_UNIX"):
        yield None
        return
    folder = tempfile.mkdtemp(prefix="rqfast-")
    address = f"unix:{folder}/hub.sock"
    environment = os.environ | {URL_VARIABLE: url}
    command = [*rqfast_command(), "hub", "--listen", address, "--log-level", log_level, "--supervised"]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, env=environment, start_new_session=True)
    try:
        end = time.monotonic() + START_SECONDS
        while process.poll() is None and not os.path.exists(f"{folder}/hub.sock") and time.monotonic() < end:
            time.sleep(0.02)
        yield address
    finally:
        process.terminate()
        process.wait()
        shutil.rmtree(folder, ignore_errors=True)
