"""The page of the benchmarks shows what was measured, names what was not, and agrees with the README."""

import re
from dataclasses import asdict
from pathlib import Path
from xml.etree import ElementTree

import pytest

from bench import headline, render
from bench.harness.cells import SHARED
from bench.harness.measure import Cost
from bench.harness.report import Row, costs_of
from bench.harness.results import Results

LOOP, WORKER = "`publish` in a blocking loop", "the README's worker"
ONE, BATCHES = "publish, one by one", "claim and ack, batches of 500"
PURE = "pure-Python transport"
NO_COSTS = costs_of({LOOP: [Cost(1, 1.0)]})[LOOP]
SVG = "{http://www.w3.org/2000/svg}"


def program(what, cost, theirs, place="1 node"):
    extra = costs_of({what: [cost]})[what]
    return asdict(Row("programs", place, what, "pure-Python transport", "/s", [cost.rate], theirs, 77, extra=extra))


def row(group, what, against, ours, theirs, place="1 node", unit="/s"):
    return asdict(Row(group, place, what, against, unit, ours, theirs, None))


def long_run(what: str, rate: float, place: str = "1 node", rates: tuple[float, ...] = ()) -> dict[str, object]:
    extra = {"seconds": 60.0, "messages": 60 * rate, "rates": list(rates)}
    return row("long", what, "", [rate], [], place) | {"extra": extra}


def written(results, folder):
    """Return both pages as one text, and the text between the README's markers."""
    render.write(results, folder)
    readme = (folder / "README.md").read_text(encoding="utf-8")
    table = readme[readme.index(render.START) : readme.index(render.END)]
    pages = (folder / "docs" / name for name in ("benchmarks.md", "internals/measurements.md"))
    return "".join(page.read_text(encoding="utf-8") for page in pages), table


def run_of(*rows):
    return Results(benchmarks={"all": {"outcome": "passed", "rows": list(rows)}})


def test_a_run_with_a_failure_is_written_with_only_its_measured_figures(tmp_path):
    loop = Cost(100, 0.5, cpu=0.01, server_cpu=0.03, entries=100, requests=200)
    results = Results()
    results.expect(["first", "second", "third"])
    results.record("first", "passed", {"rows": [program(LOOP, loop, [400])]})
    results.record("second", "failed", {"rows": [program("fleet", Cost(12_345, 1.0), [])]})
    results.save(tmp_path / "results.json")

    page, readme = written(Results.load(tmp_path / "results.json"), tmp_path)

    assert f"|---|\n| {LOOP} | short rounds | 200 (0.5x) |\n| fleet | short rounds | 12,300 |\n" in page
    assert "| messages a second | 1 node |\n|---|---|\n| `publish`, one call at a time | 200 |\n" in readme
    assert f"| {LOOP} | 1 | 2 | 100 | 300 |" in page and page.count("| fleet |") == 1
    assert "| `second` | failed |\n| `third` | not run |" in page
    assert "77" not in page and "`first`" not in page


def test_a_run_without_any_figure_is_written(tmp_path):
    results = Results()
    results.expect(["first"])
    page, _ = written(results, tmp_path)
    assert "| `first` | not run |" in page and "![" not in page


def test_the_page_starts_with_a_chart_of_the_programs(tmp_path):
    results = run_of(
        program(LOOP, Cost(2000, 1.0), [], "SQLite file"),
        program(LOOP, Cost(200, 1.0), [400]),
        program("a < b", Cost(100_000, 1.0), [100], "3 nodes"),
    )
    page, _ = written(results, tmp_path)

    (file,) = re.findall(r"!\[.+\]\((.+)\)", page)
    assert page.startswith("# Benchmarks\n\n![")
    chart = ElementTree.parse(tmp_path / "docs" / file).getroot()
    texts = {text.text for text in chart.iter(f"{SVG}text")}
    assert {"publish in a blocking loop", "a < b", "SQLite file", "1 node", "3 nodes", "100", "100k"} <= texts
    # The first two are the legend.
    dots = [(dot.get("class"), int(dot.get("cx"))) for dot in chart.iter(f"{SVG}circle")][2:]
    assert [side for side, x in sorted(dots, key=lambda dot: dot[1])] == ["ours", "ours", "theirs", "theirs", "ours"]
    assert max(x for _, x in dots) < int(chart.get("width"))


@pytest.mark.parametrize("group", [*render.GROUPS, "peers", "a new group"])
def test_a_program_has_one_rate_in_each_place(tmp_path, group):
    """Other benchmarks run an ordinary program again, on either side, and get other rates."""
    what = "another program" if group in render.OWN_RATES else WORKER
    short = program(WORKER, Cost(5130, 1.0), [])
    results = run_of(long_run(WORKER, 3420), short, row(group, what, WORKER, [7482], [3741]))
    page, _ = written(results, tmp_path)

    assert (render.NODE_DISK in page) == (group == "sizing")
    page = page.replace(render.NODE_DISK, "")
    rates = re.findall(r"\d,\d\d\d", "\n".join(line for line in page.splitlines() if line.startswith("|")))
    if what == WORKER:
        assert rates == ["3,420"] and f"| {WORKER} | {WORKER} | 2x |" in page
    else:
        assert rates == ["3,420", "7,482"] and f"| {what} | {WORKER} | 7,482 /s (2x) |" in page


def test_other_figures_have_their_spread_and_a_column_for_each_place(tmp_path):
    results = run_of(
        row("scale", "a claim", "few groups", [9, 11] * 10, [4, 6] * 10, "3 nodes", "ms"),
        row("scale", "a claim", "few groups", [1, 3] * 5, [2, 2], "SQLite file", "ms"),
    )
    page, _ = written(results, tmp_path)
    assert "| a claim | few groups | 2 ms ±50% (1x [0.69 to 1.5]) | 10 ms ±10% (2x) |" in page


def test_rates_and_delays_at_a_distance_stand_next_to_those_of_redis(tmp_path):
    results = run_of(
        row("distance", WORKER, "Redis", [1000], [10_000], "80 ms"),
        row("distance", WORKER, "Redis", [10_000], [100_000], "0 ms"),
        row("distance", WORKER, "", [5000], [], "8 ms"),
        row("live", "median delay", "Redis", [60], [30], "20 ms", "ms"),
    )
    page, _ = written(results, tmp_path)

    assert f"| {WORKER} | 10,000 / 100,000 (0.1x) | 5,000 | 1,000 / 10,000 (0.1x) |" in page
    assert "| at 0 ms | at 8 ms | at 80 ms |" in page and "| median delay | 60 / 30 (2x) |" in page
    (file,) = re.findall(r"!\[.+\]\((.+)\)", page)
    chart = ElementTree.parse(tmp_path / "docs/internals" / file).getroot()
    assert {WORKER, "Redis", "80", "1k", "100k"} <= {text.text for text in chart.iter(f"{SVG}text")}
    lines = {line.get("class"): line.get("points") for line in chart.iter(f"{SVG}polyline")}
    assert lines == {"theirs": "52,92 282,207", "ours": "52,207 75,242 282,322"}


def test_the_sizes_of_events_have_one_table_and_one_chart(tmp_path):
    def sized(what, size, rates, place="1 node"):
        point = {"program": what, "label": f"{size} B", "bytes": size}
        return row("size", f"{what}, {size} B", "", rates, [], place) | {"extra": point}

    results = run_of(
        sized(LOOP, 10, [100_000]),
        sized(LOOP, 100, [9000, 11_000]),
        sized(WORKER, 1000, [1000]),
        sized(LOOP, 100, [1000], "SQLite file"),
    )
    page, _ = written(results, tmp_path)

    assert f"| {LOOP}, 100 B | 1,000 ±0% | 10,000 ±10% |" in page and page.count(", 100 B |") == 1
    (file,) = re.findall(r"!\[.+\]\((.+)\)", page)
    chart = ElementTree.parse(tmp_path / "docs" / file).getroot()
    assert {WORKER, "SQLite file", "1 node", "100 B"} <= {text.text for text in chart.iter(f"{SVG}text")}
    lines = [(line.get("class"), line.get("points")) for line in chart.iter(f"{SVG}polyline")]
    assert lines == [("theirs", ""), ("ours", "167,322"), ("theirs", "564,322"), ("ours", "334,92 449,207")]


def test_the_long_import_has_a_chart_over_time_with_redis_in_each_panel(tmp_path: Path) -> None:
    results = run_of(
        long_run(SHARED, 30_000, rates=(50_000, 10_000)),
        long_run(SHARED, 25_000, "Redis Streams", (25_000, 25_000)),
        long_run(SHARED, 40_000, "SQLite file", (40_000, 40_000)),
    )
    page, readme = written(results, tmp_path)

    assert "| an import of 60 seconds | SQLite file | 1 node | Redis Streams |" in page
    assert "| the same in the slowest 30 seconds | 40,000 | 10,000 | 25,000 |" in page
    assert "| 40,000 | 30,000 |\n" in readme and "25,000" not in readme and "loses" not in readme
    (file,) = re.findall(r"!\[.+\]\((.+)\)", page)
    chart = ElementTree.parse(tmp_path / "docs" / file).getroot()
    assert {"Redis Streams", "0", "50k", "60"} <= {text.text for text in chart.iter(f"{SVG}text")}
    lines = [line.get("points") for line in chart.iter(f"{SVG}polyline")]
    assert lines == ["110,207 224,207", "110,138 224,138", "392,207 506,207", "392,92 506,276"]


def test_an_older_commit_changes_nothing(tmp_path):
    loop = program(LOOP, Cost(200, 1.0), [100])
    assert written(run_of(loop, row("older", LOOP, "60f7fc7", [200], [900])), tmp_path) == written(
        run_of(loop), tmp_path
    )


def test_the_programs_of_the_readme_are_measured():
    source = (render.ROOT / "bench/ordinary.py").read_text(encoding="utf-8")
    assert [what for what in headline.README_ROWS if f'"{what}"' not in source] == []


def worst_losses(folder, *rows):
    _, readme = written(run_of(*rows), folder)
    return re.findall(r"^- (.*)", readme.partition("**Where it loses most,**")[2], re.MULTILINE)


@pytest.mark.parametrize(
    ("rows", "losses"),
    [
        pytest.param(
            [row("peers", ONE, "NATS", [100], [400]), row("peers", BATCHES, "Redis (a detail)", [100], [1234])],
            [f"1 node: Redis is 12 times as fast ({BATCHES})."],
            id="another-queue",
        ),
        pytest.param(
            [row("peers", ONE, "NATS", [100], [900], "3 nodes"), row("peers", BATCHES, "Redis, 500", [100], [200])],
            [f"1 node: Redis is 2 times as fast ({BATCHES}).", f"3 nodes: NATS is 9 times as fast ({ONE})."],
            id="each-place-has-its-own",
        ),
        pytest.param(
            [row("peers", ONE, "NATS", [100], [450]), row("distance", WORKER, "Redis", [100], [630], "0 ms")],
            [f"1 node: Redis is 6.3 times as fast ({WORKER})."],
            id="on-the-other-page",
        ),
        pytest.param(
            [row("distance", WORKER, "Redis", [100], [300], "20 ms")],
            [f"1 node: Redis is 3 times as fast ({WORKER}, with a round trip of 20 ms)."],
            id="at-a-distance",
        ),
        pytest.param(
            [long_run(SHARED, 100, "3 nodes", (100,)), long_run(SHARED, 500, "Redis", (500,))],
            [f"3 nodes: Redis is 5 times as fast ({SHARED} for 60 seconds)."],
            id="the-long-run",
        ),
        pytest.param(
            [program(LOOP, Cost(200, 1.0), [250]), row("one call at a time", "`nack`", PURE, [100], [200])],
            [f"1 node: the {PURE} is 2 times as fast (`nack`)."],
            id="the-pure-python-transport",
        ),
        pytest.param(
            [
                row("live", "median delay", "Redis", [10], [0.5], "0 ms", "ms"),
                row("live", "median delay", "Redis", [40], [30], "20 ms", "ms"),
                row("live", "noisy delay", "Redis", [0.1, 900], [0.01, 20], "0 ms", "ms"),
            ],
            ["From a publish to its handler, on 1 node: 10 ms against 0.5 ms with Redis (median delay)."],
            id="a-delay",
        ),
        pytest.param([row("peers", ONE, "Redis", [100], [90, 160])], [], id="within-the-spread"),
        pytest.param([row("scale", WORKER, "1,000 groups", [100], [900])], [], id="against-itself"),
        pytest.param([program(LOOP, Cost(200, 1.0), [100])], [], id="no-loss"),
        pytest.param([program(LOOP, Cost(200, 1.0), [])], [], id="no-comparison"),
    ],
)
def test_the_readme_has_the_worst_measured_loss_of_all_comparisons(tmp_path, rows, losses):
    assert worst_losses(tmp_path, *rows) == losses


@pytest.mark.parametrize(
    ("ours", "verdict"),
    [
        ([100, 260, 400], "no faster"),
        ([190, 199, 210], "no faster"),
        ([259, 260, 261], "1.3 times as fast"),
        ([207, 208, 209], "1.04 times as fast"),
        ([169, 170, 171], "slower: 0.85 times as fast"),
    ],
)
def test_the_readme_calls_a_ratio_a_gain_only_if_its_interval_is_above_one(tmp_path, ours, verdict):
    _, readme = written(run_of(row("programs", LOOP, PURE, ours, [200, 200]) | {"extra": NO_COSTS}), tmp_path)
    assert f"| `publish`, one call at a time | {verdict} |" in readme
    assert ("is no faster than the pure-Python transport" in readme) == (not verdict[0].isdigit())


def test_the_readme_names_each_call_that_is_no_faster_in_some_comparison(tmp_path):
    def lone(what, rate, place):
        return row("one call at a time", what, PURE, [rate - 1, rate + 1], [99, 101], place)

    results = run_of(
        lone("`publish`", 130, "1 node"),
        lone("`claim` and `ack`", 101, "1 node"),
        lone("`publish`", 88, "3 nodes"),
        lone("`nack`", 71, "3 nodes"),
        lone("`nack`, 64 tasks", 87, "3 nodes"),
    )
    _, readme = written(results, tmp_path)
    worst = "At worst it is 0.71 times as fast (`nack`)"
    assert f"calls:\n\n- 1 node: `claim` and `ack`.\n- 3 nodes: `publish`; `nack`. {worst}.\n" in readme


def test_the_readme_has_the_rates_of_the_long_run_and_the_ratios_of_short_rounds(tmp_path):
    results = run_of(
        program(SHARED, Cost(61_234, 1.0), [200]),
        program(SHARED, Cost(9000, 1.0), [100], "3 nodes"),
        long_run(SHARED, 30_000, rates=(30_000,)),
    )
    page, readme = written(results, tmp_path)
    assert "| `publish_many`, with shared commits | 310 times as fast | 90 times as fast |" in readme
    assert "These ratios are from short rounds" in readme
    assert "| `publish_many`, with shared commits, for 60 seconds | 30,000 |  |" in readme
    assert f"| {SHARED} | 60 seconds | 30,000 |  |" in page
    assert f"| {SHARED} | short rounds | (306x) | (90x) |" in page and "61,200" not in page + readme
