"""What a worker logs while its database is unavailable."""

from __future__ import annotations

import logging

import pytest

from rqfast import Unavailable
from rqfast.worker.outages import LOG_INTERVAL, OutageLog


def test_an_outage_is_logged_from_time_to_time(caplog: pytest.LogCaptureFixture) -> None:
    now = 1000.0
    away = OutageLog("crm", lambda: now)
    error = Unavailable("no leader", ())
    with caplog.at_level(logging.WARNING, "rqfast.worker"):
        away.log_recovery()
        for second in range(int(2 * LOG_INTERVAL) + 5):
            now = 1000.0 + second
            away.log_failure(error)
            assert away.is_down
        away.log_recovery()
        away.log_recovery()
        assert not away.is_down
        now += 1
        away.log_failure(error)
    told = [one.getMessage() for one in caplog.records]
    seconds = (0, LOG_INTERVAL, 2 * LOG_INTERVAL)
    lines = [f"crm: cannot claim messages{f' for {n:.0f} s' if n else ''}, retrying: no leader" for n in seconds]
    assert told == [*lines, f"crm: can claim messages again after {2 * LOG_INTERVAL + 4:.0f} s", lines[0]]
