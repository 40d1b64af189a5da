"""Write the two pages of figures and those of the README: `python -m bench.render RESULTS.json`.

A quick run, or one of only some benchmarks, writes them to build/preview instead.
"""

from __future__ import annotations

import argparse
from collections.abc import Callable, Iterator
from operator import attrgetter
from pathlib import Path

from .harness import charts
from .harness.cells import LONG_PROGRAMS, PLACES, SHARED, length_of, places_of, rounded, table
from .harness.compare import PER_SECOND
from .harness.measure import Spread
from .harness.report import Row, digits, spread_text
from .harness.results import Results
from .headline import headline

ROOT = Path(__file__).parents[1]
START, END = "<!-- make bench writes these figures -->", "<!-- end of the figures -->"
NOT_MEASURED = "This run did not measure them."
PAGES = Path(__file__).with_name("pages")
# The heading of each group. Groups with the same heading share a table.
GROUPS = {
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
}
# The first table lacks the programs of these groups, so their rows show a rate. Other comparisons of rates repeat an
# ordinary program with another load, and show only their ratio.
OWN_RATES = ("runs", "import", "tables", "own statements")
# The time of a call repeats the rate of a loop of such calls.
ONLY_RATIOS = ("latency",)
NOTES = {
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
NODE_DISK = (PAGES / "disk.md").read_text(encoding="utf-8").strip()


def write(results: Results, root: Path) -> None:
    """Write the pages, their charts and the README below `root`."""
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
    own_tables = ("distance", "live", "size", "peers", "long", "used", "one call at a time")
    distant, live, sized, peers, long, used, lone = ([row for row in rows if row.group == one] for one in own_tables)
    ours = [row for row in long if row.server in PLACES]
    rates = by_round_trip("program, 10,000 groups", distant)
    if distant:
        charts.distance(folder / "distance.svg", distant)
        rates = f"![{charts.DISTANCE_TITLE}](../{folder.name}/distance.svg)\n\n{rates}"
    fill(
        root / "docs" / "benchmarks.md",
        chart=chart,
        programs=by_place(["program", "run"], ours + programs, program_figure, length_of),
        long=over_time([row for row in long if row.what == SHARED], folder),
        used=by_place(["afterwards", "against"], used, figure) if used else NOT_MEASURED,
        lone=by_place(["work"], lone, figure) if lone else NOT_MEASURED,
        size=by_size(sized, folder),
        peers=by_place(["work", "against"], peers, figure) if peers else NOT_MEASURED,
        run=the_run(results),
    )
    others = [row for row in rows if row.group not in own_tables]
    fill(
        root / "docs" / "internals" / "measurements.md",
        distance=rates,
        live=by_round_trip("load", live),
        sections="\n\n".join(filter(None, sections(others))),
    )
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    readme = f"{readme[: readme.index(START)]}{START}\n\n{headline(rows)}\n\n{readme[readme.index(END) :]}"
    (root / "README.md").write_text(readme, encoding="utf-8")


def fill(page: Path, **parts: str) -> None:
    """Write a page from the template of the same name."""
    page.parent.mkdir(exist_ok=True)
    page.write_text((PAGES / page.name).read_text(encoding="utf-8").format(**parts), encoding="utf-8")


def in_brackets(row: Row) -> str:
    """Return the ratio for the end of a cell, or nothing if there is none."""
    return f" ({row.ratio_text})" if row.ratio_text else ""


def figure(row: Row) -> str:
    """Return a cell of a later table. It never has the other side's figure, which often is an ordinary program's."""
    repeats = row.group in ONLY_RATIOS or (row.unit == PER_SECOND and row.group not in OWN_RATES)
    if repeats and row.ratio is not None:
        return row.ratio_text
    return spread_text(row.ours, row.unit) + in_brackets(row)


def program_figure(row: Row) -> str:
    """Return a cell of the first table."""
    if row.group == "programs" and row.what in LONG_PROGRAMS:
        return in_brackets(row).strip()
    return rounded(row.ours) + in_brackets(row)


def by_place(
    heading: list[str],
    rows: list[Row],
    cell: Callable[[Row], str],
    detail: Callable[[Row], str] = attrgetter("against"),
) -> str:
    """Return a table with a column for each place. A second heading adds a column, by default with the other side."""
    places = places_of(rows)
    lines: dict[tuple[str, ...], dict[str, str]] = {}
    for row in rows:
        lines.setdefault((row.what, detail(row))[: len(heading)], {})[row.server] = cell(row)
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


def over_time(imports: list[Row], folder: Path) -> str:
    """Draw the rates during the long imports. Return the chart's Markdown and a table."""
    ours = [row for place in PLACES for row in imports if row.server == place]
    if not ours:
        return NOT_MEASURED
    other = next((row for row in imports if row.server not in PLACES), None)
    charts.over_time(folder / "long.svg", ours, other)
    rows = [*ours, other] if other else ours
    part = ours[0].extra["seconds"] / len(ours[0].extra["rates"])
    lines = [
        ["messages", *(rounded([row.extra["messages"]]) for row in rows)],
        ["messages a second", *(rounded(row.ours) for row in rows)],
        [f"the same in the slowest {part:.2g} seconds", *(rounded([min(row.extra["rates"])]) for row in rows)],
    ]
    figures = table([f"an import of {length_of(ours[0])}", *(row.server for row in rows)], lines)
    return f"![{charts.LONG_TITLE}]({folder.name}/long.svg)\n\n{figures}"


def sections(rows: list[Row]) -> Iterator[str]:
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


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("results", type=Path)
    loaded = Results.load(parser.parse_args().results)
    target = ROOT if loaded.whole else ROOT / "build" / "preview"
    write(loaded, target)
    print(f"Wrote docs/benchmarks.md, docs/internals/measurements.md and README.md in {target}.")
