"""In a file, a wrong wall clock ends no lease or delay early, also on a system that tells no boot id (rule 7).

With a right wall clock, the queue's times agree with it.
"""

import itertools
import sys
import threading
import time
from datetime import UTC, datetime
from functools import partial

import pytest

import rqfast

HOUR = 3600.0
THIS_SYSTEM, NO_BOOT_ID = "this system", "no boot id"


@pytest.fixture(params=[THIS_SYSTEM, NO_BOOT_ID])
def system(request):
    return request.param


def connect(path, system, *, ahead=0.0):
    """Open a file on a system whose wall clock is ahead by these seconds at that moment."""
    real = time.time
    with pytest.MonkeyPatch.context() as patch:
        if system == NO_BOOT_ID and sys.platform == "win32":
            patch.delattr("ctypes.WinDLL")  # Another platform would need fcntl.
        elif system == NO_BOOT_ID:
            patch.setattr(sys, "platform", "freebsd14")
        patch.setattr(time, "time", lambda: real() + ahead)
        return rqfast.connect(path)


@pytest.mark.parametrize("ahead", [50.0, HOUR, 48 * HOUR])
def test_a_connection_that_opens_a_new_file_with_a_clock_ahead_takes_no_lease(tmp_path, system, ahead):
    with connect(tmp_path / "q.db", system) as first, connect(tmp_path / "q.db", system, ahead=ahead) as second:
        first.publish("g", 1)
        lease = first.claim("first", 45)
        assert second.claim("second") is None
        first.ack(lease)


@pytest.mark.parametrize("ahead", [50.0, HOUR, 48 * HOUR])
def test_a_clock_that_is_ahead_ends_nothing_while_the_holder_is_silent_or_closed(tmp_path, system, ahead):
    with connect(tmp_path / "q.db", system) as first:
        first.publish("later", 1, delay=45)
        first.publish("g", 1)
        assert first.claim("first", 45).group_id == "g"
        with connect(tmp_path / "q.db", system, ahead=ahead) as second:
            assert second.claim("second") is None
    with connect(tmp_path / "q.db", system, ahead=ahead) as third:
        assert third.claim("third") is None


def shift_uptime(monkeypatch, seconds):
    real = time.monotonic
    monkeypatch.setattr(time, "monotonic", lambda: real() + seconds)


def test_without_a_boot_id_the_time_of_a_reboot_counts(tmp_path, monkeypatch):
    with connect(tmp_path / "q.db", NO_BOOT_ID) as before:
        before.publish("g", 1, delay=HOUR)
    shift_uptime(monkeypatch, -HOUR)
    with connect(tmp_path / "q.db", NO_BOOT_ID, ahead=2 * HOUR) as after:
        assert after.claim("w").event == 1


def test_without_a_boot_id_the_uptime_of_another_machine_does_not_count(tmp_path, monkeypatch):
    with connect(tmp_path / "q.db", NO_BOOT_ID) as here:
        here.publish("g", 1, delay=HOUR)
    shift_uptime(monkeypatch, 2 * HOUR)
    monkeypatch.setattr("socket.gethostname", lambda: "another")
    with connect(tmp_path / "q.db", NO_BOOT_ID) as there:
        assert there.claim("w") is None


class BusyMachine:
    """Lets five seconds pass on all clocks just before one of this thread's readings."""

    def __init__(self, patch, readings_before):
        self.left, self.paused = readings_before, 0.0
        self._thread = threading.get_ident()
        for name in ("time", "monotonic", "clock_gettime"):
            if hasattr(time, name):
                patch.setattr(time, name, partial(self._read, getattr(time, name)))

    def _read(self, real, *arguments):
        if threading.get_ident() == self._thread:
            self.left -= 1
            if self.left == -1:
                self.paused = 5.0
        return real(*arguments) + self.paused


def replayed_from_its_own_period(queue, margin):
    queue.keep_history(HOUR)
    since = datetime.fromtimestamp(time.time() - margin, UTC)
    queue.publish("g", 1)
    queue.ack(queue.claim())
    return queue.replay(since=since, until=datetime.fromtimestamp(time.time() + margin, UTC))


# A test cannot move the boot clock of Windows.
@pytest.mark.slow
@pytest.mark.parametrize("system", [NO_BOOT_ID] if sys.platform == "win32" else [THIS_SYSTEM, NO_BOOT_ID])
@pytest.mark.parametrize("past", ["new", "used", "idle without an anchor", "rebooted"])
def test_a_pause_at_any_point_of_connecting_does_not_shift_the_clock(tmp_path, system, past):
    for readings in itertools.count():
        path = tmp_path / f"{readings}.db"
        if past == "idle without an anchor":
            with rqfast.connect(path, clock=lambda: time.time() - HOUR) as earlier:
                earlier.publish("g", 0)
        elif past == "rebooted":
            with pytest.MonkeyPatch.context() as patch:
                patch.setattr("socket.gethostname", lambda: "another")
                connect(path, NO_BOOT_ID).close()
        elif past == "used":
            connect(path, system).close()
        with pytest.MonkeyPatch.context() as patch:
            machine = BusyMachine(patch, readings)
            with connect(path, system) as queue:
                machine.left = -1
                assert replayed_from_its_own_period(queue, margin=0.1) == 1, f"paused after {readings} readings"
        if not machine.paused:
            break
    assert readings > 2


@pytest.mark.skipif(sys.platform == "win32", reason="its clocks move in steps of 16 ms")
def test_a_period_needs_no_margin(tmp_path):
    with rqfast.connect(tmp_path / "q.db") as queue:
        assert replayed_from_its_own_period(queue, margin=0) == 1
