"""Write docs/benchmarks.md and the README's table: `python -m bench.render RESULTS.json`.

A quick run, or one of only some benchmarks, writes both to build/preview instead.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from statistics import median

from .report import Row, digits
from .results import Results

ROOT = Path(__file__).parents[1]
START, END = "<!-- make bench writes this table -->", "<!-- end of the table -->"
PLACES = ("SQLite file", "1 node", "3 nodes", "dev server")
GROUPS = {
    "peers": "Other queues",
    "older": "Against an older commit",
    "fleet": "Many processes",
    "subscriptions": "Workers",
    "runs": "One busy group",
    "own statements": "Calls with your own SQL",
    "limits": "Limits for all workers together",
    "scale": "Prefixes and limits in a large queue",
    "looking": "Looking at a large queue, and many tenants",
    "producers": "Publishing a lot",
    "import": "Publishing a file",
    "tables": "Publishing a table",
    "embedded": "A SQLite file",
    "latency": "Latency of a single call",
    "core": "Client CPU",
    "sizing": "Disk, memory and failover",
    "publish": "Publish against the server's ceiling",
    "claim+ack": "Claim and acknowledge against the server's ceiling",
    "harel": "harel on rqfast",
    "depth": "Depth of the queue",
    "parked": "Behind groups that cannot be claimed",
    "idle": "Idle",
}
NOTES = {
    "peers": "Every queue syncs a message to disk before it confirms it. The other servers always run alone, also "
    "against three nodes.\n[The run](#the-run) lists their versions and settings, and what they lack.",
    "latency": "The *bare* client (`bench/bare.py`) sends rqfast's statements over aiohttp, one call per request.",
    "core": "The *floor* is what the event loop needs to await a future. The *coalescer* (`bench/coalescer.py`) "
    "batches publishes,\nwithout checks, retries or timeouts.",
    "publish": "*raw* (`bench/raw.py`) sends ready-made requests over plain sockets. *httpx* is the pure-Python "
    "transport with tasks.",
}
# The axes of each kind of chart, and the factor for its values.
CHARTS = {
    "throughput": ("calls in flight", "messages per second", 1.0),
    "claim_seconds": ("messages in the queue", "median time of a claim, ms", 1e3),
}


def write(results: Results, root: Path) -> None:
    """Write the page, its charts and the README below `root`."""
    folder = root / "docs" / "benchmarks"
    folder.mkdir(parents=True, exist_ok=True)
    for old in folder.glob("*.svg"):
        old.unlink()
    first = summary([row for row in results.rows() if row.group == "programs"])
    template = Path(__file__).with_name("page.md").read_text(encoding="utf-8")
    page = template.format(summary=first, sections="\n\n".join(filter(None, sections(results, folder))))
    folder.with_suffix(".md").write_text(page, encoding="utf-8")
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    readme = f"{readme[: readme.index(START)]}{START}\n\n{first}\n\n{readme[readme.index(END) :]}"
    (root / "README.md").write_text(readme, encoding="utf-8")


def summary(rows: list[Row]) -> str:
    """Return the table of ordinary programs, with a column for each place."""
    places = [place for place in PLACES if any(row.server == place for row in rows)]
    cells: dict[str, dict[str, str]] = {}
    for row in rows:
        ratio = "" if row.ratio is None else f" ({digits(row.ratio)}x)"
        cells.setdefault(row.what, {})[row.server] = digits(float(f"{median(row.ours):.3g}")) + ratio
    return (
        "Messages per second, in a file and on rqlite. In brackets is the ratio to the pure-Python transport that "
        "rqfast replaces,\non the same nodes. Below 1x, rqfast is slower.\n\n"
    ) + table(["program", *places], ([what, *(of.get(place, "") for place in places)] for what, of in cells.items()))


def sections(results: Results, folder: Path) -> Iterator[str]:
    """Yield the headings, paragraphs and tables after the summary."""
    rows = results.rows()
    for group in dict.fromkeys([*GROUPS, *(row.group for row in rows if row.group != "programs")]):
        if cells := [[row.server, *row.cells()[:5]] for row in rows if row.group == group]:
            yield f"## {GROUPS.get(group, group.capitalize())}"
            yield NOTES.get(group, "")
            yield table(["on", "work", "against", "rqfast", "other side", "ratio"], cells)
            yield from draw(results, group, folder)
    yield from costs([row for row in rows if row.group == "programs" and row.server == "1 node"])
    yield "## The run"
    missing = [[f"`{name}`", data["outcome"]] for name, data in results.benchmarks.items() if not results.has(name)]
    # Without "::", the tests of the docs do not look for these names in tests/.
    yield table(["", ""], [*map(list, results.machine.items()), *missing]).replace("::", " ")


def costs(rows: list[Row]) -> Iterator[str]:
    """Yield the costs of the programs for which all of them were measured."""
    columns = {
        "raft_entries_a_message": "Raft entries",
        "requests_a_message": "requests",
        "client_cpu_us_a_message": "client CPU, µs",
        "server_cpu_us_a_message": "server CPU, µs",
    }
    if measured := [row for row in rows if all(row.extra[key] is not None for key in columns)]:
        yield "## What a message costs on one node"
        cells = ([row.what, *(digits(row.extra[key]) for key in columns)] for row in measured)
        yield table(["program", *columns.values()], cells)


def table(heading: list[str], rows: Iterable[list[str]]) -> str:
    """Return a Markdown table."""
    first, *rest = ("| " + " | ".join(cell.replace("|", "\\|") for cell in row) + " |" for row in (heading, *rows))
    return "\n".join([first, "|" + "---|" * len(heading), *rest])


def draw(results: Results, group: str, folder: Path) -> Iterator[str]:
    """Draw a group's charts and yield their Markdown. Only the sweeps of `--full` have any."""
    for data in results.benchmarks.values():
        for key, (x, y, scale) in CHARTS.items():
            if key in data and data["rows"][0]["group"] == group:
                from . import charts

                place = data["rows"][0]["server"]
                title, file = f"{group}, {place}", re.sub(r"\W+", "-", f"{group} {place}") + ".svg"
                charts.curves(folder / file, title, x, y, data[key], scale)
                yield f"![{title}]({folder.name}/{file})"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path)
    loaded = Results.load(parser.parse_args().results)
    target = ROOT if loaded.whole else ROOT / "build" / "preview"
    write(loaded, target)
    print(f"Wrote docs/benchmarks.md and README.md in {target}.")
