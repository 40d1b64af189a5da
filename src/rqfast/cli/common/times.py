"""The options --since and --until."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime, timedelta

from ...texts.units import parse_duration
from .exit_codes import InvalidUsage

FORMS = "such as '2027-01-31 14:05', which is UTC, or 2027-01-31T15:05+01:00"


def parse_time(text: str, option: str, *, may_be_relative: bool = False) -> datetime:
    """Return the time of an option. Without a zone it is UTC, like the times that commands show.

    Those times have no fractions, so an --until that ends with its seconds includes that whole second.

    Args:
        may_be_relative: Also accept a time of today, and a duration before now.
    """
    given, now = text.strip().removesuffix("UTC").rstrip(), datetime.now(UTC)
    if may_be_relative and re.match(r"\d\d:", given):
        given = f"{now.date()} {given}"
    with suppress(ValueError):
        # Python would also read some numbers of seconds as dates.
        if re.match(r"\d{4}-", given):
            moment = datetime.fromisoformat(given)
            if option == "--until" and re.search(r"[T ]\d\d:\d\d:\d\d(?![.,])", given):
                moment = moment.replace(microsecond=999_990)
            return moment if moment.tzinfo else moment.replace(tzinfo=UTC)
    if may_be_relative and given[-1:].isalpha():
        with suppress(ValueError, OverflowError):
            return now - timedelta(seconds=parse_duration(given))
    more = ", or an age such as 2h" if may_be_relative else ", so that a repetition means the same period"
    raise InvalidUsage(f"{option} must be a date and time {FORMS}{more}, got {text!r}")


def check_order(since: datetime | None, until: datetime | None) -> None:
    if since is not None and until is not None and since >= until:
        raise InvalidUsage(f"--since must be before --until, got {since} and {until}")
