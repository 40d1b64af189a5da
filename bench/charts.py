"""Draw the SVG charts of docs/benchmarks.md from the extra_info of `pytest bench/`."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import matplotlib

matplotlib.use("svg")
import matplotlib.pyplot as plt

COLOURS = {"rqfast": "#1f5fa8", "bare": "#c77a1e", "httpx": "#7a7a7a"}
MARKS = {"rqfast": "o", "bare": "s", "httpx": "^"}
NAMES = {"rqfast": "rqfast", "bare": "bare aiohttp, one call a request", "httpx": "pure-Python transport (httpx)"}
# Make the same data give the same bytes.
matplotlib.rcParams["svg.hashsalt"] = "rqfast"
METADATA = {"Date": None}

Curve = Mapping[str, float]


def curves(path: Path, title: str, x: str, y: str, data: Mapping[str, Curve], scale: float = 1.0) -> None:
    """Draw a line per side on logarithmic axes."""
    figure, axes = plt.subplots(figsize=(7, 4.2))
    for side, curve in data.items():
        points = sorted((float(at), value * scale) for at, value in curve.items())
        axes.plot(*zip(*points, strict=True), marker=MARKS[side], color=COLOURS[side], label=NAMES[side])
    axes.set(title=title, xlabel=x, ylabel=y, xscale="log", yscale="log")
    axes.grid(True, which="major", alpha=0.3)
    axes.legend(frameon=False)
    save(figure, path)


def save(figure: Any, path: Path) -> None:
    """Write and close it."""
    figure.tight_layout()
    figure.savefig(path, metadata=METADATA)
    plt.close(figure)
