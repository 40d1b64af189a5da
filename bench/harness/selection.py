"""Decide which benchmarks a command line runs, and in which order."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.cluster import find_rqlited

# A bare `pytest bench/` runs this file. All others have long comparisons.
SHORT = Path(__file__).resolve().parents[1] / "test_transports.py"
# The places by their number of nodes, in the order in which they run.
NAMES = {1: "1-node", 3: "3-nodes", 0: "file"}
MARKS = (
    "full(*nodes): runs only with --full. With numbers of nodes, this holds only there. 0 is the SQLite file",
    "only(*nodes): never runs in other places",
    "against: runs only with --against",
)
# With more, a benchmark could reach its timeout.
MAX_EXTRA_SECONDS = 120
ONLY_SHORT = "--url works only for a plain `pytest bench/`, because the long comparisons empty their database"


def check_options(config: pytest.Config) -> None:
    """Raise UsageError if the options contradict each other."""
    option = config.option
    if option.rounds is not None and option.rounds < 1:
        raise pytest.UsageError(f"--rounds must be 1 or more, got {option.rounds}")
    if not 0 <= (extra := option.extra_seconds or 0) <= MAX_EXTRA_SECONDS:
        raise pytest.UsageError(f"--extra-seconds must be between 0 and {MAX_EXTRA_SECONDS}, got {extra}")
    if option.url is not None and (option.nodes or option.node_rtt):
        raise pytest.UsageError("--nodes and --node-rtt start their own nodes; pass either them or --url")
    if option.url is not None and is_long_run(config):
        raise pytest.UsageError(ONLY_SHORT)
    if option.node_rtt and option.nodes not in (None, "3"):
        raise pytest.UsageError("--node-rtt needs three nodes; leave out --nodes")
    if (option.node_rtt or option.nodes == "3") and find_rqlited() is None:
        raise pytest.UsageError("three nodes need rqlited; put it on PATH, or name it in RQFAST_RQLITED")


def check_saved_run(config: Any, items: list[pytest.Item]) -> None:
    """Raise UsageError if `--benchmark-compare-fail` would pass only because the saved run has other entries."""
    saved = {name for run in config._benchmarksession.compared_mapping.values() for name in run}
    names = [item.nodeid for item in items if "target" in getattr(item, "fixturenames", ())]
    if config.option.benchmark_compare_fail and names and saved.isdisjoint(names):
        raise pytest.UsageError(f"the compared run has no entry like {names[0]}; save one with the same options first")


def is_long_run(config: pytest.Config) -> bool:
    """Return whether an option asks for the long comparisons."""
    return bool(config.option.results or config.option.resume or config.option.full or config.option.against)


def named_paths(config: pytest.Config, containing: str = "") -> set[Path]:
    """Return the files and folders on the command line."""
    return {Path(name.partition("::")[0]).resolve() for name in config.args if containing in name}


def cluster_sizes(config: pytest.Config, default: str) -> list[int]:
    """Return the numbers of nodes to measure on."""
    if find_rqlited() is None:
        return [1]
    return [3] if config.option.node_rtt else [int(size) for size in (config.option.nodes or default).split(",")]


def nodes_of(item: Any) -> int:
    """Return the number of nodes that a benchmark starts."""
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return int(parameters.get("server", parameters.get("target", 0)))


def has_older_side(item: pytest.Item, is_whole: bool) -> bool:
    """Return whether `--against` applies. A whole normal run compares the commit only on rqlite."""
    option = item.config.option
    return bool(option.against and (nodes_of(item) or option.full or not is_whole))


def select(config: pytest.Config, items: list[pytest.Item], is_whole: bool) -> list[pytest.Item]:
    """Return the benchmarks to run, in their order."""
    files: dict[Path, list[pytest.Item]] = {}
    for item in items:
        if all(nodes_of(item) in mark.args for mark in item.iter_markers("only")):
            files.setdefault(item.path.resolve(), []).append(item)
    named, short = named_paths(config), files.pop(SHORT, [])
    if config.option.url is not None or (config.option.rtt and find_rqlited() is None):
        # These need the default queue, and nodes that advertise the address of their relay.
        short = [item for item in short if "server" not in getattr(item, "fixturenames", ())]
    long: list[pytest.Item] = []
    for path, found in files.items():
        usual = [item for item in found if _marks_allow(item, is_whole)]
        if path in named_paths(config, "::") or (path in named and not usual):
            long += found
        elif path in named or is_long_run(config) or not short:
            long += usual
    if long and config.option.url is not None:
        raise pytest.UsageError(ONLY_SHORT)
    if long and config.option.rtt and find_rqlited() is None:
        raise pytest.UsageError("--rtt needs rqlited on PATH for the long comparisons")
    if is_long_run(config) and SHORT not in named:
        # The pages show the lone calls, but no entry of the plugin.
        short = [item for item in short if "report" in getattr(item, "fixturenames", ())]
    return sorted(short + long, key=_order)


def _marks_allow(item: pytest.Item, is_whole: bool) -> bool:
    if item.get_closest_marker("against") and not has_older_side(item, is_whole):
        return False
    nodes = nodes_of(item)
    return item.config.option.full or all(mark.args and nodes not in mark.args for mark in item.iter_markers("full"))


def _order(item: pytest.Item) -> tuple[int, bool]:
    """Sort by place, so that the short entries can share a server. The ordinary programs head the tables."""
    return list(NAMES).index(nodes_of(item)), item.path.name != "test_programs.py"
