"""The page of the benchmarks shows what was measured, names what was not, and agrees with the README."""

from dataclasses import asdict

from bench import render
from bench.measure import Cost
from bench.report import Row, costs_of
from bench.results import Results


def program(what, cost, theirs):
    extra = costs_of({what: [cost]})[what]
    return asdict(Row("programs", "1 node", what, "", "/s", [cost.rate], theirs, goal=77, extra=extra))


def test_a_run_with_a_failure_is_written_with_only_its_measured_figures(tmp_path):
    loop = Cost(100, 0.5, cpu=0.01, server_cpu=0.03, entries=100, requests=200)
    results = Results()
    results.expect(["first", "second", "third"])
    results.record("first", "passed", {"rows": [program("loop", loop, [400])]})
    results.record("second", "failed", {"rows": [program("fleet", Cost(12_345, 1.0), [])]})
    results.save(tmp_path / "results.json")

    render.write(Results.load(tmp_path / "results.json"), tmp_path)

    page = (tmp_path / "docs/benchmarks.md").read_text(encoding="utf-8")
    summary = "| program | 1 node |\n|---|---|\n| loop | 200 (0.5x) |\n| fleet | 12,300 |\n"
    assert summary in page and summary in (tmp_path / "README.md").read_text(encoding="utf-8")
    assert "| loop | 1 | 2 | 100 | 300 |" in page and page.count("| fleet |") == 1
    assert "| `second` | failed |\n| `third` | not run |" in page
    assert "77" not in page and "`first`" not in page
