"""Cron schedules follow a clock that is corrected while the queue is open. Leases and intervals do not."""

import time
from datetime import datetime, timedelta

import pytest

import rqfast

pytest.importorskip("cronsim")


def test_a_clock_that_is_set_forward_and_back(monkeypatch, caplog):
    def set_clock(text):
        offset = datetime.fromisoformat(f"2031-05-{text}Z").timestamp() - time.monotonic()
        monkeypatch.setattr(time, "time", lambda: offset + time.monotonic())

    def runs_at(text):
        set_clock(text)
        leases = [lease for _ in range(3) for lease in queue.claim_many(limit=10)]
        queue.ack_many(leases)
        return {lease.group_id: lease.headers["run_at"][8:16] for lease in leases}

    set_clock("10T04:10")
    with rqfast.connect(":memory:") as queue:
        queue.publish("held", 1)
        held = queue.claim(visibility=600)
        for name, when in {"nightly": "0 2 * * *", "hourly": "@hourly", "interval": timedelta(hours=1)}.items():
            queue.schedule(name, when, name)
        assert runs_at("10T01:10") == {}
        assert "the time of day has moved by -108" in caplog.text
        assert runs_at("10T03:10") == {"nightly": "10T02:00", "hourly": "10T03:00"}
        assert runs_at("10T01:10") == {}
        assert runs_at("10T02:10") == {"hourly": "10T02:00"}
        assert runs_at("01T01:10") == {}
        assert runs_at("01T02:10") == {"nightly": "01T02:00", "hourly": "01T02:00"}
        queue.ack(held)
