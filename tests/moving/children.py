"""What child processes do. They import this module much faster than a test module, which needs pytest."""

from __future__ import annotations

import signal
import threading

from tests.support.views import Address, open_address


def open_and_hang(address: Address) -> None:
    """Open the queue and wait to be killed."""
    open_address(address)
    threading.Event().wait(100)


def open_until_killed(address: Address, most: int) -> None:
    """Open the queue. The kernel kills this process when it writes a file beyond `most` bytes."""
    import resource

    signal.signal(signal.SIGXFSZ, signal.SIG_DFL)
    resource.setrlimit(resource.RLIMIT_FSIZE, (most, most))
    open_address(address)
