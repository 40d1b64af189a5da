"""Pause each process that runs tests for 0.7 s of every second: `pytest -p tests.support.stalls -n 2`.

Servers and child processes keep running. Without `-n`, a shell would take the first pause for Ctrl-Z.
"""

import os
import random
import signal
import subprocess
import sys
import time
from contextlib import suppress

PAUSED_SECONDS = 0.7


def pytest_collection_finish(session):
    pausing = subprocess.Popen([sys.executable, "-I", __file__, str(os.getpid())], start_new_session=True)
    session.config.add_cleanup(pausing.wait)
    session.config.add_cleanup(pausing.terminate)


def pause_repeatedly(parent):
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    # Each process keeps its own place in the second. With fixed sleeps, all would soon pause together on idle cores.
    phase = random.random()
    while os.getppid() == parent:
        time.sleep((phase - time.monotonic()) % 1)
        try:
            os.kill(parent, signal.SIGSTOP)
            time.sleep(PAUSED_SECONDS)
        finally:
            os.kill(parent, signal.SIGCONT)


if __name__ == "__main__":
    with suppress(ProcessLookupError):
        pause_repeatedly(int(sys.argv[1]))
