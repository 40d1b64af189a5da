"""Options, fixtures and the final report of the benchmarks."""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

from rqfast.arguments.database_url import parse_nodes
from tests.support.cluster import find_rqlited
from tests.support.link import Delays, milliseconds
from tests.support.older import Older, build

from .harness import selection
from .harness.compare import Comparison
from .harness.machine import describe, pin_clients, syncs_per_second
from .harness.report import Report, print_tables
from .harness.results import Results
from .harness.rounds import schedule
from .harness.selection import MARKS, NAMES, SHORT, nodes_of
from .harness.servers import CurrentServer, Server
from .harness.sizes import FULL, NORMAL, QUICK, Sizes
from .harness.summary import NO_SERVER, Summary
from .harness.target import Target, users_cluster

USERS_CLUSTER = pytest.StashKey[Target]()

_results = Results()
_server = CurrentServer()
_summary = Summary()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Options of `pytest bench/`."""
    group = parser.getgroup("rqfast bench")
    group.addoption("--full", action="store_true", help="the long comparisons and sweeps, with more messages")
    group.addoption("--quick", action="store_true", help="tiny sizes: shows that the suite works, measures nothing")
    group.addoption("--nodes", choices=["1", "3", "1,3"], help="sizes of the clusters (default: 1,3; for the plugin 1)")
    group.addoption("--url", help="compare the transports on this rqlite cluster, in scratch tables")
    group.addoption("--rtt", type=milliseconds, default=0, metavar="MS", help="round trip between client and node")
    group.addoption("--node-rtt", type=milliseconds, default=0, metavar="MS", help="round trip between three nodes")
    group.addoption("--rounds", type=int, help="rounds of each comparison")
    group.addoption("--extra-seconds", type=int, metavar="S", help="time for more rounds of each noisy comparison")
    group.addoption("--against", metavar="COMMIT", help="also run the main programs on this commit, in turns")
    group.addoption("--results", type=Path, metavar="FILE", help="run the long comparisons, and save their results")
    group.addoption("--resume", action="store_true", help="run only what is missing or has failed in --results")


def pytest_configure(config: pytest.Config) -> None:
    """Pin this process. Its threads and child processes inherit that."""
    for mark in MARKS:
        config.addinivalue_line("markers", mark)
    # These would send the programs to a hub or a queue of the user.
    for name in ("RQFAST_HUB", "RQFAST_QUEUE"):
        os.environ.pop(name, None)
    option = config.option
    # This turns pytest-xdist off. Benchmarks that run side by side would slow each other down.
    option.dist, option.tx, option.numprocesses = "no", [], 0
    selection.check_options(config)
    schedule.extra_seconds = sizes_of(config).extra_seconds if option.extra_seconds is None else option.extra_seconds
    if option.against:
        build(option.against)
    _server.delays = delays = Delays(option.rtt, option.node_rtt)
    _results.machine = describe(find_rqlited())
    if any(delays):
        _results.machine["round trips"] = f"{delays.client:g} ms added to the node, {delays.nodes:g} ms between nodes"
    if option.url is not None:
        stack = ExitStack()
        config.add_cleanup(stack.close)
        config.stash[USERS_CLUSTER] = stack.enter_context(users_cluster(option.url, delays))
        _results.machine |= {
            "server": ",".join(parse_nodes(option.url)[0]),
            "pinning": "clients on all cores",
            "command": "pytest --url",
        }
        return
    _results.machine["extra time"] = f"{schedule.extra_seconds} s for each noisy comparison"
    everything = selection.named_paths(config) == {SHORT.parent} and not (option.keyword or option.markexpr)
    _results.whole = everything and not (option.quick or any(delays)) and bool(find_rqlited())
    if option.resume:
        if option.results is None or not option.results.exists():
            raise pytest.UsageError("--resume needs the file of an earlier run in --results")
        _results.resume(option.results, quick=option.quick)
    pin_clients()


def sizes_of(config: pytest.Config) -> Sizes:
    """Return the amount of work that the options ask for."""
    if config.option.quick:
        return QUICK
    return FULL if config.option.full else NORMAL


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Do not import the long comparisons for a short run. They need more packages."""
    is_long = collection_path.name.startswith("test_") and collection_path.resolve() not in {
        SHORT,
        *selection.named_paths(config),
    }
    return True if is_long and not (selection.is_long_run(config) or config.option.keyword) else None


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run tests with a server on each cluster size."""
    config = metafunc.config
    if "server" in metafunc.fixturenames:
        nodes = selection.cluster_sizes(config, "1,3")
        if getattr(metafunc.module, "ON_FILES_TOO", False) and not any(_server.delays):
            nodes.append(0)
        metafunc.parametrize("server", nodes, ids=[NAMES[n] + _server.delays.suffix for n in nodes], indirect=True)
    elif "target" in metafunc.fixturenames and USERS_CLUSTER in config.stash:
        metafunc.parametrize("target", [0], ids=[config.stash[USERS_CLUSTER].name], indirect=True)
    elif "target" in metafunc.fixturenames:
        metafunc.parametrize("target", selection.cluster_sizes(config, "1"), ids=name_of_target, indirect=True)


def name_of_target(nodes: int) -> str:
    """Return the name of a place. The plugin compares only entries of the same name."""
    return (NAMES[nodes] if find_rqlited() else "dev-server") + _server.delays.suffix


def place_of(item: pytest.Item) -> str:
    """Return where an entry of the short comparison runs."""
    if USERS_CLUSTER in item.config.stash and "target" in getattr(item, "fixturenames", ()):
        return item.config.stash[USERS_CLUSTER].name
    return name_of_target(nodes) if (nodes := nodes_of(item)) else NO_SERVER


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep the benchmarks that the command line asks for."""
    wanted = [item for item in selection.select(config, items, _results.whole) if not _results.has(item.nodeid)]
    config.hook.pytest_deselected(items=[item for item in items if item not in wanted])
    items[:] = wanted
    selection.check_saved_run(config, items)
    _results.expect(item.nodeid for item in items)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Save the results so far. After a failure, replace the server, because it may be the cause."""
    result = yield
    if result.when == "call" or (result.when == "setup" and not result.passed):
        report = getattr(item, "funcargs", {}).get("report")
        _results.record(item.nodeid, result.outcome, {} if report is None else report.data)
        if item.config.option.results:
            _results.save(item.config.option.results)
    if item.path.resolve() == SHORT:
        _summary.record(item, result, place_of(item))
    if result.failed:
        _server.close()
    return result


@pytest.fixture(scope="session")
def current_server() -> Iterator[CurrentServer]:
    """The one server that runs at a time."""
    with closing(_server):
        yield _server


@pytest.fixture
def server(request: pytest.FixtureRequest, current_server: CurrentServer) -> Iterator[Server]:
    """A new database. On a used node, a figure would depend on the benchmarks before it."""
    current_server.close()
    server = current_server.with_nodes(request.param)
    if "disk" not in _results.machine:
        _results.machine["disk"] = f"{syncs_per_second(server.folder):,.0f} fdatasync/s of 4 KiB"
    yield server
    current_server.close()


@pytest.fixture
def target(request: pytest.FixtureRequest, current_server: CurrentServer) -> Target:
    """The node on which the transports are compared. It may have the user's data."""
    if USERS_CLUSTER in request.config.stash:
        return request.config.stash[USERS_CLUSTER]
    server = current_server.with_nodes(request.param)
    return Target(name_of_target(server.nodes), server.leader_url, server.nodes, sum(current_server.delays))


@pytest.fixture
def sizes(request: pytest.FixtureRequest) -> Sizes:
    """The amount of work."""
    return sizes_of(request.config)


@pytest.fixture
def rounds(request: pytest.FixtureRequest, sizes: Sizes) -> int:
    """The planned number of rounds."""
    return request.config.option.rounds or sizes.rounds[nodes_of(request.node) != 1]


@pytest.fixture
def older(request: pytest.FixtureRequest) -> Older | None:
    """The commit of `--against`. A benchmark with the mark `against` always gets one, by default HEAD."""
    is_needed = selection.has_older_side(request.node, _results.whole) or request.node.get_closest_marker("against")
    return build(request.config.option.against or "HEAD") if is_needed else None


@pytest.fixture
def report() -> Report:
    """The results of this comparison."""
    return Report(_results.machine)


@pytest.fixture
def comparison(report: Report, server: Server, rounds: int) -> Comparison:
    """A comparison on this server."""
    return Comparison(report, server, rounds)


@pytest.hookimpl(tryfirst=True)
def pytest_sessionfinish(session: pytest.Session) -> None:
    """Drop a benchmark that Ctrl-C has interrupted. pytest-benchmark could not finish with it."""
    found = getattr(session.config, "_benchmarksession", None)
    if found is not None:
        found.benchmarks = [benchmark for benchmark in found.benchmarks if benchmark]


def pytest_benchmark_update_json(output_json: dict[str, Any]) -> None:
    """Save the server and the versions with the plugin's results."""
    output_json["rqfast"] = _results.machine


def pytest_report_header(config: pytest.Config) -> str:
    """Show the server and the cores."""
    return f"bench: {_results.machine['server']}; {_results.machine['pinning']}"


def doubts_of(config: pytest.Config) -> Iterator[str]:
    """Yield each reason why the figures of this run mean little."""
    if config.option.quick:
        yield "--quick uses tiny sizes"
    if config.option.url is None and find_rqlited() is None:
        yield "rqlited is missing and the development server replaces it"


@pytest.hookimpl(wrapper=True)
def pytest_terminal_summary(terminalreporter: Any, config: pytest.Config) -> Iterator[None]:
    """Print the long comparisons before the plugin's tables, and the summary after them."""
    if rows := _results.rows():
        print_tables(_results.machine, rows)
    try:
        return (yield)
    finally:
        # The plugin raises an error if an entry is slower than in the compared run.
        if lines := _summary.lines(list(doubts_of(config))):
            terminalreporter.write_line("")
            terminalreporter.write_line(" messages a second ".center(max(map(len, lines)), "-"), bold=True)
            for line in lines:
                terminalreporter.write_line(line)
