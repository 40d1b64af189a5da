"""Small charts. The template draws them as SVG."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise

from .data import Point

WIDTH, HEIGHT = 300, 48
# The legend has the mean rate of this many seconds. A slow queue has no message between most two points.
MEAN_SECONDS = 30


@dataclass(frozen=True, slots=True)
class Line:
    """A line of a chart, with its recent value and the points of the SVG line."""

    name: str
    last: float
    points: str


@dataclass(frozen=True, slots=True)
class Chart:
    """Lines with a common scale. `seconds` is the time from the left to the right."""

    title: str
    unit: str
    highest: float
    seconds: float
    lines: list[Line]


def make_charts(points: Sequence[Point]) -> list[Chart]:
    """Draw the rates and the depth of a queue. Return nothing before there are two points."""
    if len(points) < 2:
        return []

    def published(a: Point, b: Point) -> float:
        return max(0, b.last_seq - a.last_seq) / max(b.at - a.at, 1e-3)

    def done(a: Point, b: Point) -> float:
        left = (b.last_seq - a.last_seq) - (b.messages - a.messages) - (b.dead - a.dead)
        return max(0, left) / max(b.at - a.at, 1e-3)

    def depth(a: Point, b: Point) -> float:
        return b.messages

    return [
        _chart("Messages per second", "/s", points, {"published": published, "done": done}),
        _chart("Messages in the queue", "", points, {"messages": depth}),
    ]


def _chart(title: str, unit: str, points: Sequence[Point], series: dict[str, Callable[[Point, Point], float]]) -> Chart:
    values = {name: [value(a, b) for a, b in pairwise(points)] for name, value in series.items()}
    highest = max(max(line) for line in values.values())
    start, seconds = points[0].at, max(points[-1].at - points[0].at, 1e-3)

    def place(point: Point, value: float) -> str:
        return f"{(point.at - start) / seconds * WIDTH:.1f},{HEIGHT - value / (highest or 1) * (HEIGHT - 2) - 1:.1f}"

    recent = next((point for point in points[:-1] if point.at >= points[-1].at - MEAN_SECONDS), points[-2])
    lines = []
    for name, line in values.items():
        drawn = [place(points[0], line[0]), *map(place, points[1:], line)]
        lines.append(Line(name, series[name](recent, points[-1]), " ".join(drawn)))
    return Chart(title, unit, highest, seconds, lines)
