"""The README's section on speed, computed from the rows of a run."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import replace

from .harness.cells import LONE, LONG_PROGRAMS, PLACES, SHARED, WORKER, length_of, places_of, rounded, table
from .harness.compare import PER_SECOND
from .harness.report import Row, digits

# The programs in the README's tables, and their titles there.
README_ROWS = {
    LONE: "`publish`, one call at a time",
    SHARED: "`publish_many`, with shared commits",
    "`claim` and `ack` in a blocking loop": "`claim` and `ack`, one call at a time",
    WORKER: "a worker, with shared commits",
}
# The other side of these groups is the pure-Python transport. That of the groups in `OTHER_QUEUES` is another product.
PURE_PYTHON = ("programs", "one call at a time")
OTHER_QUEUES = ("peers", "distance", "live", "long")
# The calls with which the title of a comparison begins, such as "`claim` and `ack`".
CALLS = re.compile(r"`[^`]+`(?:(?:,| and) `[^`]+`)*")
NO_DISTANCE = "0 ms"


def headline(rows: list[Row]) -> str:
    """Return the rates, the comparison with the pure-Python transport, and the worst losses."""
    compared = [row for row in comparisons(rows) if row.ratio]
    pure_python = [row for row in compared if row.group in PURE_PYTHON]
    return "\n\n".join([*rates(rows), *gains(pure_python), *no_gains(pure_python), *worst_losses(compared)])


def comparisons(rows: list[Row]) -> Iterator[Row]:
    """Yield all comparisons with another queue or transport, each with one of `PLACES`."""
    others = [row for row in rows if row.group == "long" and row.server not in PLACES]
    for row in rows:
        if row.group in ("distance", "live"):
            distance = "" if row.server == NO_DISTANCE else f", with a round trip of {row.server}"
            yield replace(row, server="1 node", what=row.what + distance)
        elif row.group == "long" and row.server in PLACES:
            for other in others:
                if other.what == row.what:
                    yield replace(row, what=f"{row.what} for {length_of(row)}", against=other.server, theirs=other.ours)
        elif row.group in PURE_PYTHON + OTHER_QUEUES:
            yield row


def rates(rows: list[Row]) -> Iterator[str]:
    """Yield the table of a few ordinary programs. Those that share commits have the rate of their long run."""
    ours = [row for row in rows if row.group in ("programs", "long") and row.server in PLACES]
    places, lines = places_of(ours), []
    for what, title in README_ROWS.items():
        group = "long" if what in LONG_PROGRAMS else "programs"
        if found := [row for row in ours if (row.group, row.what) == (group, what)]:
            cells = {row.server: rounded(row.ours) for row in found}
            length = f", for {length_of(found[0])}" if group == "long" else ""
            lines.append([title + length, *(cells.get(place, "") for place in places)])
    yield table(["messages a second", *places], lines)


def gains(pure_python: list[Row]) -> Iterator[str]:
    """Yield the same programs against the pure-Python transport."""
    shown = [row for row in pure_python if row.group == "programs" and row.what in README_ROWS]
    places, lines = places_of(shown), []
    for what, title in README_ROWS.items():
        if cells := {row.server: verdict(row) for row in shown if row.what == what}:
            lines.append([title, *(cells.get(place, "") for place in places)])
    if lines:
        yield table(["against the pure-Python transport", *places], lines)
        yield (
            "These ratios are from short rounds, and a long import can gain less. "
            "*No faster* means that the ratio's 90% confidence interval includes 1."
        )


def verdict(row: Row) -> str:
    """Return a ratio in words. It is a gain only if its whole interval is above 1."""
    if row.gains:
        return f"{times(row.ratio or 1)} as fast"
    return f"slower: {times(row.ratio or 1)} as fast" if row.loses else "no faster"


def no_gains(pure_python: list[Row]) -> Iterator[str]:
    """Yield the calls that did not beat the pure-Python transport in one of their comparisons."""
    rows = [row for row in pure_python if not row.gains]
    lines = []
    for place in places_of(rows):
        here = [row for row in rows if row.server == place]
        calls = dict.fromkeys(found[0] if (found := CALLS.search(row.what)) else row.what for row in here)
        worst = min(here, key=lambda row: row.ratio or 0)
        loss = f". At worst it is {times(worst.ratio or 1)} as fast ({worst.what})" if worst.loses else ""
        lines.append(f"- {place}: {'; '.join(calls)}{loss}.")
    if lines:
        yield "**rqfast is no faster than the pure-Python transport** in at least one comparison of these calls:"
        yield "\n".join(lines)


def worst_losses(compared: list[Row]) -> Iterator[str]:
    """Yield the worst loss of rate in each place, and the worst delay."""
    lines = []
    losses = [row for row in compared if row.loses]
    for place in places_of(losses):
        row = min((row for row in losses if row.server == place), key=lambda row: row.ratio or 0)
        lines.append(f"- {place}: {name_of(row)} is {times(1 / (row.ratio or 1))} as fast ({row.what}).")
    # A longer delay is a loss, so these rows change sides.
    delays = [row for row in compared if row.group == "live"]
    if late := [row for row in delays if replace(row, unit=PER_SECOND, ours=row.theirs, theirs=row.ours).loses]:
        row = max(late, key=lambda row: row.ratio or 0)
        lines.append(
            f"- From a publish to its handler, on {row.server}: {rounded(row.ours)} {row.unit} against "
            f"{rounded(row.theirs)} {row.unit} with {name_of(row)} ({row.what})."
        )
    if lines:
        yield "**Where it loses most,** in all comparisons with other queues and with that transport:"
        yield "\n".join(lines)


def times(ratio: float) -> str:
    """Return a ratio in words, with two digits. Next to 1, it has three."""
    short = float(f"{ratio:.2g}")
    return f"{digits(ratio if short == 1 else short)} times"


def name_of(row: Row) -> str:
    """Return the other side's name in a sentence, without its details."""
    name = re.split(r" \(|, ", row.against)[0]
    return f"the {name}" if row.group in PURE_PYTHON else name
