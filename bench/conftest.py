"""Options, fixtures and the final report of the benchmarks."""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.cluster import find_rqlited

from .harness.best import Best
from .harness.compare import Comparison
from .harness.machine import describe, pin_clients, syncs_per_second
from .harness.older import Older, build
from .harness.report import Report
from .harness.results import Results
from .harness.servers import CurrentServer, Server
from .harness.sizes import FULL, NORMAL, QUICK, Sizes

# The places by their number of nodes, in the order in which they run.
NAMES = {1: "1-node", 3: "3-nodes", 0: "file"}
MARKS = (
    "full(*nodes): runs only with --full. With numbers of nodes, this holds only there. 0 is the SQLite file",
    "only(*nodes): never runs in other places",
    "against: runs only with --against",
    "own_server: gets a new server that nobody uses afterwards, and runs at the end",
)

_report = Report()
_results = Results()
_server = CurrentServer()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Options of `pytest bench/`."""
    group = parser.getgroup("rqfast bench")
    group.addoption("--full", action="store_true", help="add the long sweeps, and use more messages and rounds")
    group.addoption("--quick", action="store_true", help="tiny sizes: shows that the suite works, measures nothing")
    group.addoption("--nodes", default="1,3", choices=["1", "3", "1,3"], help="sizes of the clusters to measure on")
    group.addoption("--rounds", type=int, default=0, help="rounds of each comparison (default: 3 on 1 node, else 2)")
    group.addoption("--against", metavar="COMMIT", help="also run the main programs on this commit, in turns")
    group.addoption("--results", type=Path, metavar="FILE", help="save the results after each benchmark")
    group.addoption("--resume", action="store_true", help="run only what is missing or has failed in --results")


def pytest_configure(config: pytest.Config) -> None:
    """Pin this process. Its threads and child processes inherit that."""
    for mark in MARKS:
        config.addinivalue_line("markers", mark)
    # These would send the programs to a hub or a queue of the user.
    for name in ("RQFAST_HUB", "RQFAST_QUEUE"):
        os.environ.pop(name, None)
    option = config.option
    # The table of pytest-benchmark would time whole rounds with their set-up.
    option.benchmark_quiet = not option.full
    if option.against:
        build(option.against)
    _results.machine = describe(find_rqlited())
    everything = [Path(name).resolve() for name in config.args] == [Path(__file__).parent.resolve()]
    _results.whole = everything and not (option.quick or option.keyword or option.markexpr) and bool(find_rqlited())
    if option.resume:
        if option.results is None or not option.results.exists():
            raise pytest.UsageError("--resume needs the file of an earlier run in --results")
        _results.resume(option.results, quick=option.quick)
    _report.machine = _results.machine
    pin_clients()


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run tests with a server on each cluster size."""
    if "server" in metafunc.fixturenames:
        nodes = [int(size) for size in metafunc.config.getoption("nodes").split(",")]
        if find_rqlited() is None:
            nodes = [1]
        if getattr(metafunc.module, "ON_FILES_TOO", False):
            nodes.append(0)
        metafunc.parametrize("server", nodes, ids=[NAMES[n] for n in nodes], indirect=True)


def nodes_of(item: Any) -> int:
    """Return the number of nodes that a benchmark runs on."""
    return int(item.callspec.params.get("server", 0)) if hasattr(item, "callspec") else 0


def has_older_side(item: pytest.Item) -> bool:
    """Return whether `--against` applies. A whole normal run compares the commit only on rqlite."""
    option = item.config.option
    return bool(option.against and (nodes_of(item) or option.full or not _results.whole))


def is_wanted(item: pytest.Item) -> bool:
    """Return whether its marks and the options let a benchmark run."""
    nodes = nodes_of(item)
    if _results.has(item.nodeid) or any(nodes not in mark.args for mark in item.iter_markers("only")):
        return False
    if item.get_closest_marker("against") and not has_older_side(item):
        return False
    return item.config.option.full or all(mark.args and nodes not in mark.args for mark in item.iter_markers("full"))


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Sort by place, so that each server starts once. The ordinary programs get it first, while it is new."""

    def order(item: pytest.Item) -> tuple[bool, int, bool]:
        last = item.get_closest_marker("own_server") is not None
        return last, list(NAMES).index(nodes_of(item)), item.path.name != "test_programs.py"

    config.hook.pytest_deselected(items=[item for item in items if not is_wanted(item)])
    items[:] = sorted(filter(is_wanted, items), key=order)
    _results.expect(item.nodeid for item in items)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Save the results so far. After a failure, replace the server, because it may be the cause."""
    result = yield
    if result.when == "call" or (result.when == "setup" and not result.passed):
        benchmark = getattr(item, "funcargs", {}).get("benchmark")
        _results.record(item.nodeid, result.outcome, {} if benchmark is None else benchmark.extra_info)
        if item.config.option.results:
            _results.save(item.config.option.results)
    if result.failed:
        _server.close()
    return result


@pytest.fixture(scope="session")
def current_server() -> Iterator[CurrentServer]:
    """The one server that runs at a time."""
    with closing(_server):
        yield _server


@pytest.fixture
def server(request: pytest.FixtureRequest, current_server: CurrentServer) -> Server:
    """An empty database."""
    if request.node.get_closest_marker("own_server"):
        current_server.close()
    server = current_server.with_nodes(request.param)
    server.drop(None)
    if "disk" not in _report.machine:
        _report.machine["disk"] = f"{syncs_per_second(server.folder):,.0f} fdatasync/s of 4 KiB"
    return server


@pytest.fixture
def sizes(request: pytest.FixtureRequest) -> Sizes:
    """The amount of work."""
    if request.config.getoption("quick"):
        return QUICK
    return FULL if request.config.getoption("full") else NORMAL


@pytest.fixture
def rounds(request: pytest.FixtureRequest, sizes: Sizes) -> int:
    """The number of rounds."""
    return int(request.config.getoption("rounds")) or sizes.rounds[nodes_of(request.node) != 1]


@pytest.fixture
def older(request: pytest.FixtureRequest) -> Older | None:
    """The commit of `--against`. A benchmark with the mark `against` always gets one."""
    return build(request.config.option.against) if has_older_side(request.node) else None


@pytest.fixture
def report() -> Report:
    """The shared report."""
    return _report


@pytest.fixture
def comparison(benchmark: Any, server: Server, rounds: int) -> Comparison:
    """A comparison on this server."""
    return Comparison(benchmark, _report, server, rounds)


@pytest.fixture(scope="session")
def best() -> Best:
    """The fastest setting of each other side."""
    return Best()


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Drop a benchmark that Ctrl-C has interrupted. pytest-benchmark could not finish with it."""
    found = getattr(session.config, "_benchmarksession", None)
    if found is not None:
        found.benchmarks = [benchmark for benchmark in found.benchmarks if benchmark]


def pytest_report_header(config: pytest.Config) -> str:
    """Show the server and the cores."""
    return f"bench: {_report.machine['server']}; {_report.machine['pinning']}"


def pytest_terminal_summary() -> None:
    """Print the report."""
    if rows := _results.rows():
        _report.print(rows)
