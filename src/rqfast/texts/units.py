"""Parse durations and rates as people type them."""

from __future__ import annotations

import math
import re

UNITS = {
    name: seconds
    for seconds, names in (
        (0.001, "ms millisecond milliseconds"),
        (1, "s sec secs second seconds"),
        (60, "m min mins minute minutes"),
        (3600, "h hr hrs hour hours"),
        (86400, "d day days"),
        (604800, "w week weeks"),
    )
    for name in names.split()
}
PART = r"(\d+(?:\.\d+)?|\.\d+)\s*([a-zA-Z]+)\s*"


def parse_duration(text: str) -> float:
    """Return the seconds of a text such as "90", "5m", "1.5 hours" or "1h30m".

    Raises:
        ValueError: The text is not a duration. The caller puts the name of its option before the message.
    """
    try:
        seconds = float(text)
    except ValueError:
        seconds = math.nan
        if re.fullmatch(f"(?:{PART})+", text.strip()):
            seconds = sum(float(number) * _unit(name) for number, name in re.findall(PART, text))
    if not 0 <= seconds < math.inf:
        raise ValueError(f"must be a number of seconds or a time such as 90s, 5m, 1h30m, 7d or 1w, got {text!r}")
    return seconds


def parse_rate(text: str) -> tuple[int, float]:
    """Return the count and the seconds of a text such as "100/m", "100/5m" or "100/60".

    Raises:
        ValueError: The text is not a rate. The caller puts the name of its option before the message.
    """
    number, _, period = (part.strip() for part in text.partition("/"))
    try:
        count, seconds = int(number), parse_duration(f"1{period}" if period.isalpha() else period)
    except ValueError:
        count, seconds = 0, 0
    if not 0 < count < 1 << 63 or not seconds:
        raise ValueError(f"must be a whole number per time such as 10/s, 100/m or 500/15m, got {text!r}")
    return count, seconds


def _unit(name: str) -> float:
    # Many programs read "M" as months.
    return math.nan if name == "M" else UNITS.get(name.lower(), math.nan)
