"""The README's section on speed, computed from the rows of a run."""

from __future__ import annotations

from .harness.cells import LONE, LONG_PROGRAMS, SHARED, SHORT_ROUNDS, WORKER, length_of, places_of, rounded, table
from .harness.report import Row, digits

# The programs in the README's table, and their titles there.
README_ROWS = {
    LONE: "`publish`, one call at a time",
    SHARED: "`publish_many`, with shared commits",
    "`claim` and `ack` in a blocking loop": "`claim` and `ack`, one call at a time",
    WORKER: "a worker, with shared commits",
}


def headline(programs: list[Row], long: list[Row], peers: list[Row]) -> str:
    """Return the README's sentences and its table: a few ordinary programs, and the worst loss."""
    places = places_of(programs + long)
    lines = []
    for what, title in README_ROWS.items():
        if found := [row for row in (long if what in LONG_PROGRAMS else programs) if row.what == what]:
            rates = {row.server: rounded(row.ours) for row in found}
            length = f", for {length_of(found[0])}" if what in LONG_PROGRAMS else ""
            lines.append([title + length, *(rates.get(place, "") for place in places)])
    if losses := worst_losses([row for row in programs + peers if row.server in places]):
        # Of several rows for one place, the last one has the lowest ratio.
        cells = {row.server: f"{name_of(row)} is {times(1 / (row.ratio or 1))} as fast" for row in losses[::-1]}
        lines.append([f"where it loses most: {losses[0].what}", *(cells.get(place, "") for place in places)])
    text = "[The benchmarks](docs/benchmarks.md) use nested JSON events of 300 bytes, and sync each commit to disk."
    gains = {row.what: row.ratio for row in programs if row.server == "1 node"}
    if (lone := gains.get(LONE)) and (shared := gains.get(SHARED)):
        text += (
            "\nAgainst the [pure-Python transport](docs/guides/moving-over.md) that it replaces, rqfast publishes on "
            f"one node {times(lone)} as fast\none call at a time, and {times(shared)} as fast with shared commits. "
            f"Both ratios are from {SHORT_ROUNDS}, and a long import can gain less."
        )
    return f"{text}\n\n{table(['messages a second', *places], lines)}"


def times(ratio: float) -> str:
    """Return a ratio in words, with two digits."""
    return f"{digits(float(f'{ratio:.2g}'))} times"


def worst_losses(rows: list[Row]) -> list[Row]:
    """Return the losses at the kind of work with the lowest ratio, the worst first."""
    losses = sorted((row for row in rows if row.loses), key=lambda row: row.ratio or 0)
    return [row for row in losses if (row.group, row.what) == (losses[0].group, losses[0].what)]


def name_of(row: Row) -> str:
    """Return the other side's name in a sentence, without the details in brackets."""
    return row.against.partition(" (")[0] if row.group == "peers" else f"the {row.against}"
