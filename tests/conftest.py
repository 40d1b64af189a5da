"""Servers that a whole test session shares. Each starts when the first test asks for it."""

from __future__ import annotations

import gc
import os
import signal
import sys
from collections.abc import Iterator
from contextlib import nullcontext

import pytest

from rqfast.backends.rqlite.requests.retry import IMPOSSIBLE
from tests.support.cluster import NO_SERVER, Cluster, find_rqlited
from tests.support.databases import ClusterDatabase
from tests.support.devserver import DevServer
from tests.support.hub import HubProcess
from tests.support.loops import make_default
from tests.support.other_sockets import SYSTEMS
from tests.support.place import Place
from tests.support.selection import MARKS, RUN_ALL, applies, check_ids, select_tests
from tests.support.tiers import TIERS, tiers_of
from tests.support.time_limit import steady_clock
from tests.support.views import stop_background_loop
from tests.support.virtual_time import virtual_time

# Background processes of a script ignore Ctrl-C. The tests of Ctrl-C would wait forever.
if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)


# Collecting thousands of tests makes no garbage, so the garbage collector would only take time.
gc.disable()


def pytest_configure(config: pytest.Config) -> None:
    for mark in (*MARKS, *TIERS):
        config.addinivalue_line("markers", mark)
    if loop := os.environ.get("RQFAST_LOOP"):
        make_default(loop)
    if system := os.environ.get("RQFAST_SOCKETS"):
        SYSTEMS[system](pytest.MonkeyPatch())
    if sys.platform == "linux" and hasattr(config, "workerinput"):
        # Linux can divide the CPU among sessions (autogroups, see `man 7 sched`), and each rqlited has its own. In one
        # session, all tests that run at once and their child processes would together get as much as one node.
        os.setsid()


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Leave out repetitions (see `selection.py`), unless a test was named on the command line."""
    items[:] = filter(applies, items)
    for item in items:
        for tier in tiers_of(item):
            item.add_marker(tier)
    if any("::" in argument for argument in config.args):
        return
    if not config.getoption("lf", False):  # --last-failed collects only some parameter sets.
        check_ids(items)
    if not RUN_ALL:
        selected = select_tests(items)
        config.hook.pytest_deselected(items=[item for item in items if item not in selected])
        items[:] = [item for item in items if item in selected]


def pytest_collection_finish() -> None:
    """Let the garbage collector skip the collected tests. They last until the end."""
    gc.enable()
    gc.collect()
    gc.freeze()


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip tests marked `cluster` or `cluster(what)` if rqlited is not installed."""
    marker = item.get_closest_marker("cluster")
    if marker is not None and find_rqlited() is None:
        pytest.skip(": ".join([*marker.args, NO_SERVER]))


@pytest.hookimpl(wrapper=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> Iterator[None]:
    """Run a test on the clock that its mark names."""
    if pyfuncitem.get_closest_marker("virtual_time"):
        clock = virtual_time(*(value for value in pyfuncitem.funcargs.values() if isinstance(value, Place)))
    else:
        clock = steady_clock() if pyfuncitem.get_closest_marker("steady_clock") else nullcontext()
    with clock:
        return (yield)


@pytest.fixture(autouse=True)
def _only_possible_events() -> Iterator[None]:
    """Fail a test in which a request meets an event that the table of `retry.py` does not allow in its state."""
    yield
    found = IMPOSSIBLE.copy()
    IMPOSSIBLE.clear()
    assert not found


@pytest.fixture(scope="module", autouse=True)
def _keep_collections_short() -> None:
    """Let the garbage collector skip what earlier modules have left.

    A collection stops all threads. Late in a run on a busy machine, it would outlast the short leases of tests.
    """
    gc.collect()
    gc.freeze()


@pytest.fixture(scope="session")
def shared_clusters() -> list[Cluster]:
    """The shared clusters that have started."""
    return []


@pytest.fixture(scope="module", autouse=True)
def _drop_left_queues(shared_clusters: list[Cluster]) -> Iterator[None]:
    """Drop the named queues that a module leaves. Each one would slow down all later tests on that cluster."""
    yield
    for cluster in shared_clusters:
        if cluster.query("SELECT 1 FROM sqlite_master WHERE name='rqfast_schema'"):
            for [queue] in cluster.query("SELECT queue FROM rqfast_schema WHERE queue<>''"):
                ClusterDatabase(cluster).drop(queue)


@pytest.fixture(scope="session")
def dev_server() -> Iterator[DevServer]:
    """One dev server for all tests."""
    with DevServer() as server:
        yield server


@pytest.fixture(scope="session")
def one_node(shared_clusters: list[Cluster]) -> Iterator[Cluster]:
    """One rqlited. Tests that kill or pause nodes start a cluster of their own."""
    with Cluster(1) as cluster:
        shared_clusters.append(cluster)
        yield cluster


@pytest.fixture(scope="session")
def hub_of_node(one_node: Cluster) -> Iterator[HubProcess]:
    """A hub in front of the node that all tests share. Some tests count the threads of this process."""
    with HubProcess(one_node.url) as hub:
        yield hub


@pytest.fixture(scope="module")
def three_nodes() -> Iterator[Cluster]:
    """Three rqliteds in one cluster. Tests that kill or pause nodes start a cluster of their own.

    It ends with the module. In ten idle seconds, its heartbeats cost as much processor time as a new start.
    """
    # By default, a leader that a busy machine holds up for half a second steps down.
    with Cluster(3, args=["-raft-leader-lease-timeout", "1s"]) as cluster:
        yield cluster


@pytest.fixture(scope="session", autouse=True)
def _background_loop() -> Iterator[None]:
    yield
    stop_background_loop()
