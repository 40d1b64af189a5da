"""Make a call in a thread while the test causes a fault."""

from __future__ import annotations

import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from typing import Any


def in_thread(step: Callable[[], Any]) -> Future[Any]:
    """Start `step` in a daemon thread."""
    future: Future[Any] = Future()

    def run() -> None:
        try:
            future.set_result(step())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def joined(call: Future[Any], what: str, timeout: float = 30) -> Any:
    """Return the result or raise the error."""
    wait([call], timeout)
    assert call.done(), f"waited {timeout:g} s for {what}"
    return call.result()
