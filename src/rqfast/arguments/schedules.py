"""Says when the runs of a schedule are due."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import cache
from typing import Any
from zoneinfo import ZoneInfo, available_timezones

import orjson

from ..errors import ConfigError, InvalidMessage
from ..interrupts import raise_interrupt
from ..texts.extras import how_to_install
from . import validation

CATCH_UP = ("last", "none", "all")
# With catch_up="none", a run that is later than this counts as missed, in seconds.
MAX_LATE = 60
# With catch_up="all", one request publishes at most this many runs of a schedule.
MAX_RUNS = 100
# A clock that is set back by this many seconds had the wrong date, so the runs of that time do not count.
MAX_REPEATED = 86400
NICKNAMES = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


@dataclass(frozen=True, slots=True)
class Rule:
    """When a schedule runs.

    Attributes:
        when: a cron expression, or the number of seconds between two runs.
        tz: the time zone of the cron expression. None means UTC.
        catch_up: what happens to missed runs, one of `CATCH_UP`.
        worker: the name of the worker that declares it, or None.
        priority, expires: each run gets these options of `Transport.publish`. They need `catch_up="last"`.
    """

    when: str | int
    tz: str | None
    catch_up: str
    worker: str | None = None
    priority: int = 0
    expires: float | None = None

    @classmethod
    def of(cls, when: Any, tz: Any = None, catch_up: Any = "last", worker: str | None = None) -> Rule:
        """Check the arguments of `Transport.schedule`.

        Raises:
            ConfigError: the package for cron expressions is missing.
            InvalidMessage, TypeError: an argument is wrong.
        """
        validation.validate_choice(catch_up, CATCH_UP, "catch_up")
        if isinstance(when, timedelta):
            if tz is not None:
                raise InvalidMessage("tz= is only for cron expressions, not for a timedelta", "tz")
            if when < timedelta(seconds=1) or when.microseconds:
                raise InvalidMessage(f"the time between two runs must be whole seconds, got {when}", "when")
            return cls(int(when.total_seconds()), None, catch_up, worker)
        if not isinstance(when, str):
            raise TypeError(f"when must be a cron expression or a timedelta, got {type(when).__name__}")
        expression = " ".join(when.split())
        if expression.startswith("@") and expression.lower() not in NICKNAMES:
            raise InvalidMessage(
                f"when must be a cron expression, a timedelta or one of {', '.join(NICKNAMES)}, got {when!r}", "when"
            )
        rule = cls(NICKNAMES.get(expression.lower(), expression), _zone_name(tz), catch_up, worker)
        rule.next_after(0)
        return rule

    @classmethod
    def decode(cls, text: str) -> Rule:
        """Return the rule that `encode` has stored."""
        return cls(**orjson.loads(text))

    def encode(self) -> str:
        """Return the rule as a JSON object. The statements of schedules and timers read its keys."""
        return orjson.dumps(self).decode()

    def next_after(self, time: int) -> int:
        """Return the time of the first run after `time`, in seconds since 1970."""
        if isinstance(self.when, int):
            return time + self.when
        for run in _cron(self.when, time, self._zone()):
            # When clocks are turned back, this can begin with runs of the hour that is repeated.
            if run > time:
                return run
        raise InvalidMessage(
            f"when must be a cron expression with a run in the next 50 years, got {self.when!r}", "when"
        )

    def due(self, first: int, now: float) -> tuple[list[int], int]:
        """Return the times of the runs to publish now, and that of the next run.

        Args:
            first: when the next run was due. It is not after `now`.
        """
        if self.catch_up == "all":
            runs = [first]
            while (following := self.next_after(runs[-1])) <= now and len(runs) < MAX_RUNS:
                runs.append(following)
            return runs, following
        last = self._last(first, now)
        is_missed = self.catch_up == "none" and now - last > MAX_LATE
        return [] if is_missed else [last], self.next_after(last)

    def _last(self, first: int, now: float) -> int:
        """Return the last run up to `now`."""
        if isinstance(self.when, int):
            return first + int(now - first) // self.when * self.when
        last = first
        # Large steps first, because there can be many runs in a long pause.
        for step in (366 * 86400, 86400, 3600, 60, 0):
            while (later := self.next_after(last + step)) <= now:
                last = later
        return last

    def next_after_step_back(self, planned: int, now: int, step: int, has_run: bool) -> int:
        """Return the next run of a cron expression after the clock was set back by `step` seconds.

        As with daylight saving, a job with a fixed time does not run again in the hours that are repeated.
        """
        is_fixed = not any(field.startswith("*") for field in str(self.when).split()[-5:-3])
        if has_run and step < (MAX_REPEATED if is_fixed else MAX_LATE):
            return planned
        return min(planned, self.next_after(now))

    def run(self, name: str, time: int, offset: int = 0) -> tuple[str, int]:
        """Return the headers of a run as JSON, and its time on the queue's clock, which is `offset` seconds behind."""
        return orjson.dumps({"schedule": name, "run_at": self.format(time)}).decode(), time - offset

    def format(self, time: int) -> str:
        """Return a time in the rule's zone, as ISO 8601."""
        return datetime.fromtimestamp(time, self._zone()).isoformat()

    def _zone(self) -> tzinfo:
        if self.tz is None:
            return UTC
        try:
            return ZoneInfo(self.tz)
        except (KeyError, OSError, ValueError) as error:
            raise_interrupt(error)
            raise InvalidMessage(
                f"tz must be the name of a time zone, got {self.tz!r}; if it is right, install the package tzdata", "tz"
            ) from None

    def __str__(self) -> str:
        if isinstance(self.when, int):
            return f"every {timedelta(seconds=self.when)}"
        return f"{self.when} {self.tz or 'UTC'}"


def run_now(name: str, now: float, time_of_day: float | None = None) -> tuple[str, int]:
    """Return the headers of a run that an operator starts, and its time on the queue's clock."""
    run_at = datetime.fromtimestamp(int(time_of_day or now), UTC).isoformat()
    return orjson.dumps({"schedule": name, "run_at": run_at, "manual": True}).decode(), int(now)


def _zone_name(tz: Any) -> str | None:
    """Return the name under which every machine finds a time zone. UTC is None, because it needs no database."""
    if tz is None or tz == UTC:
        return None
    if isinstance(tz, tzinfo):
        # zoneinfo calls the name `key`, and pytz calls it `zone`.
        name = getattr(tz, "key", None) or getattr(tz, "zone", None)
        if name is None:
            raise InvalidMessage(f"tz must be a time zone with a name such as 'Europe/Madrid', got {tz!r}", "tz")
        tz = name
    if not isinstance(tz, str):
        raise TypeError(f"tz must be a ZoneInfo or the name of a time zone, got {type(tz).__name__}")
    lowered = tz.strip().lower()
    return None if lowered in ("utc", "z") else _zone_names().get(lowered, tz)


@cache
def _zone_names() -> dict[str, str]:
    return {name.lower(): name for name in available_timezones()}


def _cron(expression: str, time: int, zone: tzinfo) -> Iterator[int]:
    """Yield the runs of a cron expression from the minute of `time` on, in seconds since 1970."""
    try:
        from cronsim import CronSim, CronSimError
    except ImportError:
        raise ConfigError(f"cron expressions need cronsim; {how_to_install('schedules')}") from None
    # cronsim handles daylight saving only for five fields. So it finds the minutes, and the seconds are added here.
    fields = expression.split()
    second = fields.pop(0) if len(fields) == 6 else "0"
    start = datetime.fromtimestamp(max(0, time - 60), zone)
    try:
        try:
            seconds = sorted(CronSim(f"{second} * * * *", start).minutes)
        except CronSimError:
            raise CronSimError("Bad second") from None
        for minute in CronSim(" ".join(fields), start):
            yield from (int(minute.timestamp()) + one for one in seconds)
    except CronSimError as error:
        raise InvalidMessage(
            f"when must be a cron expression such as '0 2 * * *', got {expression!r}: {error}", "when"
        ) from None
