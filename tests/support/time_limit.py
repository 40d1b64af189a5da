"""A test clock that limits how long a call may wait, however busy the machine is."""

import math
import threading
import time
from contextlib import contextmanager

import pytest

TICK = 0.005
# A block that still runs this long after the clock has stopped is waiting for a later time.
STUCK_SECONDS = 30.0


@contextmanager
def within(seconds):
    """Fail if the block needs the monotonic clock to advance by more than this.

    The clock of this process moves in ticks, so a stall does not count, and it stops at the limit. A block that is only
    slow still ends. One that waits for a later timeout or retry does not.
    """
    now = time.monotonic()
    limit, has_ended, is_stuck = now + seconds, threading.Event(), threading.Event()

    def tick():
        nonlocal now
        while now < limit and not has_ended.wait(TICK):
            now = min(now + TICK, real())
        if not has_ended.wait(STUCK_SECONDS):
            is_stuck.set()

    real, ticking = time.monotonic, threading.Thread(target=tick, daemon=True)
    with pytest.MonkeyPatch.context() as patch:
        # Code may keep a reference to this function beyond the block.
        patch.setattr(time, "monotonic", lambda: real() if has_ended.is_set() or is_stuck.is_set() else now)
        ticking.start()
        try:
            yield
        finally:
            has_ended.set()
            ticking.join()
    assert not is_stuck.is_set(), f"it waited for more than {seconds:g} s on the test clock"


@contextmanager
def steady_clock():
    """Keep stalls of this process out of its timeouts and sleeps. Unlike virtual time, this works with threads."""

    def sleep(seconds):
        end = time.monotonic() + seconds
        real_sleep(seconds)
        while (left := end - time.monotonic()) > TICK:
            real_sleep(left)

    real_sleep = time.sleep
    with within(math.inf), pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "sleep", sleep)
        yield
