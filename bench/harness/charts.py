"""Draw the SVG charts of docs/benchmarks.md from the results of `pytest bench/`."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from html import escape
from math import ceil, floor, log10
from pathlib import Path
from statistics import median

from .report import Row

TITLE = "Messages per second of the ordinary programs in short rounds, on a logarithmic scale"
DISTANCE_TITLE = "Messages per second in short rounds against the round-trip time, on a logarithmic scale"
SIZE_TITLE = "Messages per second in short rounds against the size of events, on logarithmic scales"
LONG_TITLE = "Messages per second during one long import"
# The chart has its own white card, so that it looks the same on a light and on a dark page.
STYLE = """
  text { font: 13px "DejaVu Sans", Verdana, Arial, sans-serif; fill: #1f2533 }
  .head { font-weight: bold }
  .tick { font-size: 11px; fill: #4a5266; text-anchor: middle }
  .card { fill: #ffffff; stroke: #d5d9e0 }
  .stripe { fill: #f3f5fa }
  .grid { stroke: #d5d9e0 }
  .gap { stroke: #8a94a8; stroke-width: 1.5 }
  .axis { font-size: 11px; fill: #4a5266; text-anchor: end }
  polyline.ours { fill: none; stroke: #1f5fa8; stroke-width: 2 }
  .ours { fill: #1f5fa8 }
  .theirs { fill: none; stroke: #c2660a; stroke-width: 2 }
"""
# In pixels: the margin, the width of a letter, the width of a place and the gap before it, and the height of a row.
MARGIN, LETTER, PANEL, GAP, LINE = 16, 7, 170, 36, 24
TOP = 92
# The width and height of a panel with lines, and the room for the labels of its axis.
PLOT, AXIS = 230, 52
SIDES = ("ours", "theirs")

# The rates of all rounds at each position, for the line with dots ("ours") and for that with rings ("theirs").
Panel = Mapping[str, Mapping[float, Sequence[float]]]


def programs(path: Path, rows: Sequence[Row], places: Sequence[str]) -> None:
    """Draw a line per program and a panel per place, with a dot for rqfast and a ring for the other side."""
    titles = list(dict.fromkeys(row.what for row in rows))
    low, high = _powers(rows)
    left = MARGIN + LETTER * max(len(title.replace("`", "")) for title in titles)
    width, bottom = max(left + len(places) * (GAP + PANEL) + 2 * MARGIN, 640), TOP + LINE * len(titles)
    height = bottom + 2 * MARGIN

    def x_of(place: str, power: float) -> int:
        return round(left + GAP + places.index(place) * (GAP + PANEL) + (power - low) / (high - low) * PANEL)

    def y_of(title: str) -> int:
        return TOP + LINE * titles.index(title) + LINE // 2

    parts = _card(width, height, TITLE, "rqfast", "pure-Python transport, which needs rqlite")
    for title in titles[::2]:
        parts.append(f'<rect class="stripe" x="1" y="{y_of(title) - LINE // 2}" width="{width - 2}" height="{LINE}"/>')
    parts += [_text(MARGIN, y_of(title) + 4, title.replace("`", "")) for title in titles]
    for place in places:
        parts.append(_text(x_of(place, low), TOP - 10, place, "head"))
        for power in range(low, high + 1):
            x = x_of(place, power)
            parts.append(f'<path class="grid" d="M{x} {TOP}V{bottom}"/>' + _text(x, bottom + 16, _label(power), "tick"))
    for row in rows:
        x, y = x_of(row.server, log10(median(row.ours))), y_of(row.what)
        if row.theirs:
            other = x_of(row.server, log10(median(row.theirs)))
            parts.append(f'<path class="gap" d="M{other} {y}H{x}"/>' + _dot(other, y, "theirs"))
        parts.append(_dot(x, y, "ours"))
    path.write_text("\n".join([*parts, "</svg>\n"]), encoding="utf-8")


def distance(path: Path, rows: Sequence[Row]) -> None:
    """Draw a panel per program, with a line for each side. The place of a row is its round trip, such as "20 ms"."""
    panels = {
        title: {side: {round_trip(row): getattr(row, side) for row in rows if row.what == title} for side in SIDES}
        for title in dict.fromkeys(row.what for row in rows)
    }
    ticks = {round_trip(row): str(round_trip(row)) for row in rows}
    legend = "rqfast", max(row.against for row in rows)
    _lines(path, DISTANCE_TITLE, legend, panels, "round trip, ms", ticks, _decades(rows))


def size(path: Path, rows: Sequence[Row], places: Sequence[str]) -> None:
    """Draw a panel per place, with a line for each of two programs."""
    legend = [*dict.fromkeys(row.extra["program"] for row in rows), ""][:2]
    panels: dict[str, dict[str, dict[float, list[float]]]] = {place: {side: {} for side in SIDES} for place in places}
    ticks = {}
    for row in rows:
        position = log10(row.extra["bytes"])
        ticks[position] = row.extra["label"]
        panels[row.server][SIDES[legend.index(row.extra["program"])]][position] = row.ours
    _lines(path, SIZE_TITLE, legend, panels, "size of an event", ticks, _decades(rows))


def over_time(path: Path, rows: Sequence[Row], other: Row | None) -> None:
    """Draw a panel per place, with the rate in each part of its import. Each also has the line of the other queue."""
    seconds = rows[0].extra["seconds"]

    def line(row: Row | None) -> dict[float, list[float]]:
        rates = row.extra["rates"] if row else []
        return {(part + 0.5) * seconds / len(rates): [rate] for part, rate in enumerate(rates)}

    panels = {row.server: {"ours": line(row), "theirs": line(other)} for row in rows}
    highest = max(rate for row in (*rows, other) if row for rate in row.extra["rates"])
    step = next(step for power in range(9) for digit in (1, 2, 5) if 6 * (step := digit * 10**power) >= highest)
    levels = {rate: f"{rate / 1000:g}k" if rate else "0" for rate in range(0, ceil(highest) + step, step)}
    ticks = {seconds * quarter / 4: f"{seconds * quarter / 4:g}" for quarter in range(5)}
    _lines(path, LONG_TITLE, ("rqfast", other.server if other else ""), panels, "seconds", ticks, levels, float)


def _lines(
    path: Path,
    heading: str,
    legend: Sequence[str],
    panels: Mapping[str, Panel],
    axis: str,
    ticks: Mapping[float, str],
    levels: Mapping[int, str],
    scale: Callable[[float], float] = log10,
) -> None:
    """Draw panels next to each other, with the same axes. `scale` turns a rate into a level of the vertical one."""
    low, high = min(levels), max(levels)
    bottom = TOP + PLOT
    width = max(len(panels) * (AXIS + PLOT) + 2 * MARGIN, 640)

    def x_of(left: int, position: float) -> int:
        return round(left + (position - min(ticks)) / (max(ticks) - min(ticks) or 1) * PLOT)

    def y_of(level: float) -> int:
        return round(bottom - (level - low) / (high - low) * PLOT)

    parts = _card(width, bottom + 3 * MARGIN, heading, *(name.replace("`", "") for name in legend))
    for number, (title, panel) in enumerate(panels.items()):
        left = AXIS + number * (AXIS + PLOT)
        parts.append(_text(left, TOP - 12, title.replace("`", ""), "head"))
        parts.append(_text(left + PLOT // 2, bottom + 34, axis, "tick"))
        for level, label in levels.items():
            y = y_of(level)
            parts.append(f'<path class="grid" d="M{left} {y}h{PLOT}"/>' + _text(left - 9, y + 4, label, "axis"))
        for position, label in sorted(ticks.items()):
            x = x_of(left, position)
            parts.append(f'<path class="grid" d="M{x} {TOP}V{bottom}"/>' + _text(x, bottom + 18, label, "tick"))
        for side in reversed(SIDES):
            rates = sorted(panel[side].items())
            points = [(x_of(left, position), y_of(scale(median(rounds)))) for position, rounds in rates if rounds]
            line = " ".join(f"{x},{y}" for x, y in points)
            parts += [f'<polyline class="{side}" points="{line}"/>', *(_dot(x, y, side) for x, y in points)]
    path.write_text("\n".join([*parts, "</svg>\n"]), encoding="utf-8")


def round_trip(row: Row) -> int:
    """Return the milliseconds in the name of a row's place."""
    return int(row.server.removesuffix(" ms"))


def _powers(rows: Sequence[Row]) -> tuple[int, int]:
    """Return the powers of ten below and above all rates."""
    powers = [log10(median(side)) for row in rows for side in (row.ours, row.theirs) if side]
    low = floor(min(powers))
    return low, max(ceil(max(powers)), low + 1)


def _decades(rows: Sequence[Row]) -> dict[int, str]:
    """Return the labels of a logarithmic axis, by their powers of ten."""
    low, high = _powers(rows)
    return {power: _label(power) for power in range(low, high + 1)}


def _label(power: int) -> str:
    return f"{10 ** (power % 3)}{' kM'[power // 3]}".strip() if power >= 0 else ""


def _card(width: int, height: int, title: str, ours: str, other: str) -> list[str]:
    """Return the start of a chart, with its title and legend."""
    second = MARGIN + 48 + LETTER * len(ours)
    return [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" width="{width}" height="{height}">',
        f"<title>{title}</title>\n<style>{STYLE}</style>",
        f'<rect class="card" x="0.5" y="0.5" width="{width - 1}" height="{height - 1}" rx="8"/>',
        _text(MARGIN, 28, title, "head"),
        _dot(MARGIN + 6, 48, "ours") + _text(MARGIN + 18, 52, ours),
        other and _dot(second, 48, "theirs") + _text(second + 12, 52, other),
    ]


def _text(x: int, y: int, text: str, kind: str = "label") -> str:
    return f'<text class="{kind}" x="{x}" y="{y}">{escape(text)}</text>'


def _dot(x: int, y: int, side: str) -> str:
    # The ring is larger, so that both show when the rates are equal.
    return f'<circle class="{side}" cx="{x}" cy="{y}" r="{4.5 if side == "ours" else 6}"/>'
