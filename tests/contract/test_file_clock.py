"""In a file, a wrong wall clock ends no lease or delay early, also on a system that tells no boot id (rule 7)."""

import sys
import time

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
