"""A noisy ratio gets more rounds, within a bound. The clock moves only when a side runs."""

import random
from itertools import cycle

import pytest

from bench.harness.claims import blocks_of
from bench.harness.compare import Comparison
from bench.harness.measure import Cost
from bench.harness.ratio import Ratio
from bench.harness.report import Report, Row
from bench.harness.rounds import Pair, Schedule
from bench.harness.servers import FileServer

STEADY, NOISY = [100, 101], [80, 100, 120]


def played(extra_seconds, **sides):
    """Return the results of three planned rounds against the side `base`. Each turn takes a second."""
    values = {name: cycle(side) for name, side in {"base": STEADY, **sides}.items()}
    results = {name: [] for name in values}
    schedule = Schedule(extra_seconds, clock=lambda: sum(map(len, results.values())))
    for name in schedule.turns(3, results, [Pair(name, "base") for name in sides]):
        results[name].append(next(values[name]))
    return results


def shown(ours, theirs):
    return Row("group", "1 node", "work", "other", "/s", ours, theirs, None).cells()[4]


def test_only_the_sides_of_a_noisy_ratio_run_until_it_is_certain():
    base, steady, noisy = played(1000, steady=STEADY, noisy=NOISY).values()
    assert len(steady) == 3 < len(noisy) == len(base)
    assert "[" in shown(noisy[:-1], base[:-1]) and "[" not in shown(noisy, base)


@pytest.mark.parametrize(
    ("extra_seconds", "side", "rounds"),
    [
        pytest.param(0, NOISY, 3, id="no-time"),
        pytest.param(0.3, NOISY, 4, id="a-long-round-is-repeated-too"),
        pytest.param(1, NOISY, 4, id="a-round-is-finished"),
        pytest.param(12, NOISY, 9, id="either-side-could-win"),
        pytest.param(12, [2000, 5000, 9000], 5, id="the-winner-is-clear"),
    ],
)
def test_a_ratio_that_is_noisy_at_the_bound_shows_its_interval(extra_seconds, side, rounds):
    base, ours = played(extra_seconds, ours=side).values()
    assert len(ours) == rounds and "x [" in shown(ours, base)


@pytest.mark.parametrize("rounds", [2, 3, 6, 20])
def test_about_nine_of_ten_intervals_hold_the_true_ratio(rounds):
    dice = random.Random(0)

    def side(middle, spread):
        return [middle * dice.lognormvariate(0, spread) for _ in range(rounds)]

    intervals = [Ratio(side(300, 0.2), side(100, 0.1)).interval for _ in range(500)]
    assert 0.87 < sum(low < 3 < high for low, high in intervals) / len(intervals) < 0.97


@pytest.mark.parametrize(
    ("ours", "theirs", "text"),
    [([1], [2], "0.5x"), ([2, 2], [1, 1], "2x"), ([0, 0], [1, 2], "0x"), ([1, 2], [0, 0], ""), ([1, 2], [], "")],
)
def test_rounds_without_a_spread_have_no_interval(ours, theirs, text):
    assert shown(ours, theirs) == text


def test_more_single_calls_make_more_rounds():
    assert [len(blocks_of([1] * calls)) for calls in (3, 30, 300, 600)] == [3, 5, 5, 10]


def test_a_side_that_fails_loses_only_its_own_rows(tmp_path):
    report = Report({})
    comparison = Comparison(report, FileServer(tmp_path), 2)

    def compare():
        with comparison.of({"ours": lambda: Cost(6, 1), "broken": lambda: 1 / 0, "other": lambda: Cost(3, 1)}):
            for side in ("broken", "other"):
                comparison.add("group", "work", "ours", side, side)

    with pytest.raises(ExceptionGroup):
        compare()
    assert [(row["against"], row["ours"], row["theirs"]) for row in report.data["rows"]] == [("other", [6, 6], [3, 3])]
