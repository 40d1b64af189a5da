"""Write docs/benchmarks.md and the README's table: `python -m bench.render RESULTS.json`.

A quick run, or one of only some benchmarks, writes both to build/preview instead.
"""

from __future__ import annotations

import argparse
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from statistics import median

from .harness import charts
from .harness.compare import PER_SECOND
from .harness.measure import Spread
from .harness.report import Row, digits, spread_text
from .harness.results import Results

ROOT = Path(__file__).parents[1]
START, END = "<!-- make bench writes this table -->", "<!-- end of the table -->"
NOT_MEASURED = "This run did not measure them."
PLACES = ("SQLite file", "1 node", "3 nodes", "dev server")
# The programs in the README's table, and their titles there.
README_ROWS = {
    "`publish_many`": "`publish_many`",
    "`await publish` in 64 tasks": "`await publish` in 64 tasks",
    "the README's worker": "a worker with default options",
    "`claim` and `ack` in 64 tasks": "`claim` and `ack` in 64 tasks",
    "`publish` in a blocking loop": "`publish`, one call at a time",
}
# If rqfast loses at this work, the README shows it. Most first programs make one call at a time.
USUAL_LOSS = "publish, one by one"
# The heading of each group. Groups with the same heading share a table.
GROUPS = {
    "peers": "Other queues",
    "fleet": "Many processes",
    "subscriptions": "Workers",
    "runs": "Workers",
    "producers": "Publishing a lot",
    "import": "Publishing a lot",
    "tables": "Publishing a lot",
    "own statements": "Calls with your own SQL",
    "new groups": "A new group for each message",
    "limits": "Prefixes and limits in a large queue",
    "scale": "Prefixes and limits in a large queue",
    "looking": "Looking at a large queue, and many tenants",
    "embedded": "Against bare SQL",
    "latency": "Against bare SQL",
    "idle": "Waiting for messages",
    "sizing": "Disk, memory and failover",
    "core": "Client CPU",
    "harel": "harel on rqfast",
    "depth": "Depth of the queue",
    "parked": "Behind groups that cannot be claimed",
}
# The first table lacks the programs of these groups, so their rows show a rate. Other comparisons of rates repeat an
# ordinary program with another load, and show only their ratio.
OWN_RATES = ("runs", "import", "tables", "own statements", "harel")
# The time of a call repeats the rate of a loop of such calls.
ONLY_RATIOS = ("latency",)
NOTES = {
    "peers": "Each figure is rqfast's rate divided by that of the other queue. Below 1x, rqfast is slower. Every queue "
    "syncs a message\nto disk before it confirms it. The other servers always run alone, also against three nodes.\n"
    "On all sides, an event also has the name of its group.\n"
    "Each column measures both sides again, so its ratios do not give another queue's rate from the first table. "
    "[The run](#the-run) lists\ntheir versions and settings, and what they lack.",
    "import": "The time of `rqfast publish` begins when the queue is open. Frames and tables are in memory before the "
    "time begins.",
    "new groups": "The other groups each have one message that is not due. Rows are sorted by group, within the time "
    "of `publish_many`.\nThe worker handles such an import afterwards.",
    "scale": "The worker's rates in this table begin with its first message.",
    "embedded": "The *bare INSERT* writes to a table without an index, with the same commits.",
    "latency": "The *bare POST* (`bench/sides/bare.py`) sends rqfast's statements over aiohttp. "
    "That row compares times.",
    "core": "The *floor* is what the event loop needs to await a future. The *coalescer* (`bench/sides/coalescer.py`) "
    "batches publishes,\nwithout checks, retries or timeouts.",
}
# The runs of bench/disk.py take as long as all others together, so their results are kept as text.
NODE_DISK = Path(__file__).with_name("disk.md").read_text(encoding="utf-8").strip()
# The axes of each kind of chart, and the factor for its values.
CHARTS = {
    "claim_seconds": ("messages in the queue", "median time of a claim, ms", 1e3),
}


def write(results: Results, root: Path) -> None:
    """Write the page, its charts and the README below `root`."""
    folder = root / "docs" / "benchmarks"
    folder.mkdir(parents=True, exist_ok=True)
    for old in folder.glob("*.svg"):
        old.unlink()
    # Only the terminal shows comparisons with an older commit.
    rows = [row for row in results.rows() if row.group != "older"]
    programs = [row for row in rows if row.group == "programs"]
    chart = ""
    if programs:
        charts.programs(folder / "programs.svg", programs, places_of(programs))
        chart = f"![{charts.TITLE}]({folder.name}/programs.svg)"
    template = Path(__file__).with_name("page.md").read_text(encoding="utf-8")
    distant, live, sized = ([row for row in rows if row.group == group] for group in ("distance", "live", "size"))
    rows = [row for row in rows if row not in distant + live + sized]
    rates = by_round_trip("program, 10,000 groups", distant)
    if distant:
        charts.distance(folder / "distance.svg", distant)
        rates = f"![{charts.DISTANCE_TITLE}]({folder.name}/distance.svg)\n\n{rates}"
    page = template.format(
        chart=chart,
        size=by_size(sized, folder),
        distance=rates,
        live=by_round_trip("load", live),
        programs=by_place(["program"], programs, lambda row: rounded(row.ours) + in_brackets(row)),
        sections="\n\n".join(filter(None, sections(results, rows, folder))),
        run=the_run(results),
    )
    folder.with_suffix(".md").write_text(page, encoding="utf-8")
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    readme = f"{readme[: readme.index(START)]}{START}\n\n{headline(rows)}\n\n{readme[readme.index(END) :]}"
    (root / "README.md").write_text(readme, encoding="utf-8")


def places_of(rows: list[Row]) -> list[str]:
    """Return the places of some rows, in the order of the columns."""
    return [place for place in PLACES if any(row.server == place for row in rows)]


def rounded(rounds: list[float]) -> str:
    """Return the median, rounded to three digits."""
    return digits(float(f"{median(rounds):.3g}"))


def in_brackets(row: Row) -> str:
    """Return the ratio for the end of a cell, or nothing if there is none."""
    return f" ({row.ratio_text})" if row.ratio_text else ""


def figure(row: Row) -> str:
    """Return a cell of a later table. It never has the other side's figure, which often is an ordinary program's."""
    repeats = row.group in ONLY_RATIOS or (row.unit == PER_SECOND and row.group not in OWN_RATES)
    if repeats and row.ratio is not None:
        return row.ratio_text
    return spread_text(row.ours, row.unit) + in_brackets(row)


def by_place(heading: list[str], rows: list[Row], cell: Callable[[Row], str]) -> str:
    """Return a table with a column for each place. A second heading adds a column that names the other side."""
    places = places_of(rows)
    lines: dict[tuple[str, ...], dict[str, str]] = {}
    for row in rows:
        lines.setdefault((row.what, row.against)[: len(heading)], {})[row.server] = cell(row)
    return table([*heading, *places], ([*key, *(of.get(place, "") for place in places)] for key, of in lines.items()))


def by_round_trip(heading: str, rows: list[Row]) -> str:
    """Return a table with a column for each round trip, and the figures of both sides in each cell."""
    places = dict.fromkeys(row.server for row in sorted(rows, key=charts.round_trip))
    lines: dict[str, dict[str, str]] = {}
    for row in rows:
        figures = " / ".join(rounded(side) for side in (row.ours, row.theirs) if side)
        lines.setdefault(row.what, {})[row.server] = figures + in_brackets(row)
    cells = ([what, *(of.get(place, "") for place in places)] for what, of in lines.items())
    return table([heading, *(f"at {place}" for place in places)], cells) if rows else NOT_MEASURED


def by_size(rows: list[Row], folder: Path) -> str:
    """Draw the rates against the size of events. Return the chart's Markdown and a table."""
    if not rows:
        return NOT_MEASURED
    charts.size(folder / "size.svg", rows, places_of(rows))
    rates = by_place(["program, event"], rows, lambda row: f"{rounded(row.ours)} ±{Spread.of(row.ours).half:.0%}")
    return f"![{charts.SIZE_TITLE}]({folder.name}/size.svg)\n\n{rates}"


def headline(rows: list[Row]) -> str:
    """Return the README's table: a few ordinary programs, and a comparison that rqfast loses."""
    programs = [row for row in rows if row.group == "programs"]
    places = places_of(programs)
    lines = []
    for what, title in README_ROWS.items():
        if rates := {row.server: rounded(row.ours) + in_brackets(row) for row in programs if row.what == what}:
            lines.append([title, *(rates.get(place, "") for place in places)])
    text = "Messages per second, in a file and on rqlite, with nested events of about 300 bytes."
    if any(row.ratio for row in programs):
        text += " In brackets is the ratio to the\n[pure-Python transport](docs/guides/moving-over.md)."
    if weakest := weakest_of([row for row in rows if row.server in places]):
        label = "**rqfast loses:**" if weakest[0].loses else "**Its lowest ratio:**"
        # Of several rows for one place, the last one has the lowest ratio.
        cells = {row.server: f"{row.ratio_text} as fast as {name_of(row)}" for row in weakest[::-1]}
        lines.append([f"{label} {weakest[0].what}", *(cells.get(place, "") for place in places)])
        if weakest[0].group == "peers":
            text += " Each cell of the last row is from its own run, in which both\n"
            text += "sides were measured again. So its ratio does not apply to the rates above. "
            text += "The other queues also sync each message to\ndisk, but keep only one copy."
    if any("x [" in cell for line in lines for cell in line):
        text += "\nSquare brackets hold the 90% confidence interval of a noisy ratio."
    return f"{text}\n\n{table(['program', *places], lines)}"


def weakest_of(rows: list[Row]) -> list[Row]:
    """Return the losses at one kind of work, the worst first. Without a loss, return the row with the lowest ratio."""
    compared = [row for row in rows if row.group in ("peers", "programs") and row.ratio]
    compared.sort(key=lambda row: row.ratio or 0)
    losses = [row for row in compared if row.loses]
    if not losses:
        return compared[:1]
    chosen = next((row for row in losses if row.what == USUAL_LOSS), losses[0])
    return [row for row in losses if (row.group, row.what) == (chosen.group, chosen.what)]


def name_of(row: Row) -> str:
    """Return the other side's name in a sentence."""
    return row.against if row.group == "peers" else f"the {row.against}"


def sections(results: Results, rows: list[Row], folder: Path) -> Iterator[str]:
    """Yield the headings, paragraphs and tables after the ordinary programs."""
    groups_of: dict[str, list[str]] = {}
    measured = dict.fromkeys(row.group for row in rows if row.group != "programs")
    for group in dict.fromkeys([*GROUPS, *measured]):
        if group in measured:
            groups_of.setdefault(GROUPS.get(group, group.capitalize()), []).append(group)
    for heading, groups in groups_of.items():
        shown = [row for group in groups for row in rows if row.group == group]
        yield f"## {heading}"
        yield "\n".join(NOTES[group] for group in groups if group in NOTES)
        yield by_place(["work", "against"] if any(row.against for row in shown) else ["work"], shown, figure)
        for group in groups:
            yield from draw(results, group, folder)
        if "sizing" in groups:
            yield NODE_DISK
    yield from costs([row for row in rows if row.group == "programs" and row.server == "1 node"])


def the_run(results: Results) -> str:
    """Return the table of the machine, the versions, and the benchmarks that did not pass."""
    missing = [[f"`{name}`", data["outcome"]] for name, data in results.benchmarks.items() if not results.has(name)]
    # Without "::", the tests of the docs do not look for these names in tests/.
    return table(["", ""], [*map(list, results.machine.items()), *missing]).replace("::", " ")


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
