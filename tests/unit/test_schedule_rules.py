"""When the runs of a schedule are due."""

from __future__ import annotations

import sys
from datetime import UTC, datetime, timedelta, timezone
from zoneinfo import ZoneInfo

import pytest

from rqfast import ConfigError, InvalidMessage
from rqfast.arguments.schedules import MAX_RUNS, Rule
from rqfast.dispatch.claims.timers import DueTimers
from rqfast.sql import Statements

MADRID = ZoneInfo("Europe/Madrid")
DAY = 86400


def at(text: str) -> int:
    """Return a time in Madrid, in seconds since 1970. With "+" at the end, it is the second one of a repeated hour."""
    return int(
        datetime.fromisoformat(text.removesuffix("+")).replace(tzinfo=MADRID, fold=text.endswith("+")).timestamp()
    )


def runs(when: str, start: str, count: int) -> list[str]:
    """Return the next runs, each found from the one before it."""
    pytest.importorskip("cronsim")
    rule, now, found = Rule.of(when, "Europe/Madrid"), at(start), []
    for _ in range(count):
        now = rule.next_after(now)
        found.append(datetime.fromtimestamp(now, MADRID).isoformat()[5:])
    return found


def test_a_time_that_does_not_exist_is_moved() -> None:
    assert runs("30 2 * * *", "2026-03-28T03:00", 2) == ["03-29T03:00:00+02:00", "03-30T02:30:00+02:00"]


@pytest.mark.parametrize("start", ["2026-10-24T03:00", "2026-10-25T02:29"])
def test_a_time_that_comes_twice_runs_once(start: str) -> None:
    assert runs("30 2 * * *", start, 2) == ["10-25T02:30:00+02:00", "10-26T02:30:00+01:00"]


def test_nothing_runs_again_in_the_repeated_hour() -> None:
    assert runs("45 2 * * *", "2026-10-25T02:40+", 1) == ["10-26T02:45:00+01:00"]


def test_what_runs_each_half_hour_also_runs_in_the_repeated_hour() -> None:
    found = runs("*/30 * * * *", "2026-10-25T02:00", 4)
    assert found == [
        f"10-25T{time}" for time in ("02:30:00+02:00", "02:00:00+01:00", "02:30:00+01:00", "03:00:00+01:00")
    ]


def test_a_field_for_seconds_changes_nothing_about_daylight_saving() -> None:
    assert runs("0 30 2 * * *", "2026-03-28T03:00", 2) == ["03-29T03:00:00+02:00", "03-30T02:30:00+02:00"]
    assert runs("10,40 30 2 * * *", "2026-10-25T02:00", 3) == [
        "10-25T02:30:10+02:00", "10-25T02:30:40+02:00", "10-26T02:30:10+01:00",
    ]  # fmt: skip
    assert runs("*/30 * * * * *", "2026-10-25T02:59", 2) == ["10-25T02:59:30+02:00", "10-25T02:00:00+01:00"]


def test_nicknames_of_cron() -> None:
    first = {"@hourly": "06-10T13", " @Daily": "06-11T00", "@midnight": "06-11T00", "@weekly": "06-14T00"}
    first |= {"@monthly": "07-01T00", "@yearly": "01-01T00", "@annually": "01-01T00"}
    assert {name: runs(name, "2026-06-10T12:30", 1)[0][:8] for name in first} == first
    with pytest.raises(InvalidMessage, match="one of @hourly"):
        Rule.of("@reboot")


def test_time_zones_as_people_write_them() -> None:
    pytest.importorskip("cronsim")
    assert {str(Rule.of("@daily", tz)) for tz in ("utc", "UTC", UTC, ZoneInfo("UTC"))} == {"0 0 * * * UTC"}
    assert {Rule.of("@daily", tz).tz for tz in (MADRID, "europe/madrid")} == {"Europe/Madrid"}
    with pytest.raises(InvalidMessage, match="with a name"):
        Rule.of("@daily", timezone(timedelta(hours=1)))


def test_the_last_run_before_a_long_pause_is_found() -> None:
    pytest.importorskip("cronsim")
    first = int(datetime(2020, 1, 1, tzinfo=UTC).timestamp())
    now = first + 2000 * DAY + 61.5
    for when, last in (("* * * * *", 60), ("0 0 * * *", 0), ("0 0 1 1 *", -173 * DAY)):
        times, following = Rule.of(when).due(first, now)
        assert times == [first + 2000 * DAY + last] and following > now


def test_a_request_publishes_a_limited_number_of_runs() -> None:
    times, following = Rule.of(timedelta(seconds=1), catch_up="all").due(0, 1e6)
    assert (len(times), following) == (MAX_RUNS, MAX_RUNS)


def test_a_process_without_the_package_leaves_a_schedule_to_others(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setitem(sys.modules, "cronsim", None)
    with pytest.raises(ConfigError, match=r'rqfast\[schedules\] with: pip install "cronsim'):
        Rule.of("0 2 * * *")
    timers = DueTimers(Statements(None))
    query = timers.query(10.0)
    for _ in range(2):
        nightly, often = (Rule(when, None, "last").encode() for when in ("0 2 * * *", 5))
        due = query.answer([[[5, 10.0]], [["nightly", 5, nightly], ["often", 5, often]]])
        # It runs the one that it understands.
        assert due is not None and due.group is not None and [row[0] for row in due.group] == ["often"]
    assert timers.are_ignored
    assert [record.levelname for record in caplog.records] == ["ERROR"]
