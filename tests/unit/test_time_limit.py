"""The test clock tells a block that waits from one that is slow."""

import asyncio
import time

import pytest

from tests.support import time_limit


def test_a_stall_does_not_count():
    with time_limit.within(0.02):
        start = time.monotonic()
        time.sleep(0.1)
        assert time.monotonic() - start < 0.03


def test_a_wait_beyond_the_limit_fails(monkeypatch):
    monkeypatch.setattr(time_limit, "STUCK_SECONDS", 0.05)
    with pytest.raises(AssertionError, match=r"more than 0\.02 s"), time_limit.within(0.02):
        asyncio.run(asyncio.sleep(0.1))
