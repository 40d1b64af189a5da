"""The places, programs and Markdown tables that the pages and the README share."""

from __future__ import annotations

from collections.abc import Iterable
from statistics import median

from .report import Row, digits

PLACES = ("SQLite file", "1 node", "3 nodes", "dev server")
LONE, SHARED, WORKER = "`publish` in a blocking loop", "`publish_many`", "the README's worker"
# The rates of these programs come only from the long run. Their short rounds give only ratios.
LONG_PROGRAMS = (SHARED, WORKER)


def places_of(rows: list[Row]) -> list[str]:
    """Return the places of some rows, in the order of the columns."""
    return [place for place in PLACES if any(row.server == place for row in rows)]


def rounded(rounds: list[float]) -> str:
    """Return the median, rounded to three digits."""
    return digits(float(f"{median(rounds):.3g}"))


def length_of(row: Row) -> str:
    """Return the kind of run that a row of the first table comes from."""
    return f"{row.extra['seconds']:g} seconds" if row.group == "long" else "short rounds"


def table(heading: list[str], rows: Iterable[list[str]]) -> str:
    """Return a Markdown table."""
    first, *rest = ("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in (heading, *rows))
    return "\n".join([first, "|" + "---|" * len(heading), *rest])
