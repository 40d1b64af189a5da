"""Select the parameter combinations that a normal run tests. With `RQFAST_ALL_TESTS=1`, all of them run.

A test has up to two kinds of parameters. Its *place* is the backend, and sync or async. Its *case* is everything else.
A normal run tests every case, in the places that `PLACES` lists. A test can choose otherwise with one of `MARKS`, and
can use `size` to do less. The name of a test and the order of its parameters decide nothing.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Hashable
from typing import TypeVar

import pytest

from tests.support.cluster import find_rqlited

T = TypeVar("T")

MARKS = (
    "normal_run(*ids): a normal run tests only the parameter sets with these ids. An unknown id is an error",
    "nightly(reason): runs only with RQFAST_ALL_TESTS=1",
    "not_on(*places, reason): does not apply to these backends, or to sync or async, and is never collected for them",
)

RUN_ALL = bool(os.environ.get("RQFAST_ALL_TESTS"))
HAS_SERVER = find_rqlited() is not None
ALL_BACKENDS = ("embedded", "dev server", "one node", "three nodes", "hub on file", "hub on node")
MODES = ("sync", "async")
# The backends that the contract runs on. The development server replaces rqlited where none is installed.
if RUN_ALL:
    BACKENDS = ALL_BACKENDS
elif HAS_SERVER:
    BACKENDS = ("embedded", "one node", "three nodes", "hub on file", "hub on node")
else:
    BACKENDS = ("embedded", "dev server", "hub on file")
if not hasattr(socket, "AF_UNIX"):
    BACKENDS = tuple(backend for backend in BACKENDS if not backend.startswith("hub"))

# Sync calls have their own dispatcher on a file, and the short way on rqlite, which `MORE_PLACES` covers.
PLACES = {"embedded": MODES, "one node": ("async",), "hub on file": ("sync",)}
# Three nodes differ from one node in replication, in leaders and in reads. So these modules run in more places.
MORE_PLACES = {"three nodes": ("sync",), "hub on node": ("async",)}
IN_MORE_PLACES = (
    "tests/contract/test_batches.py",
    "tests/contract/test_claim_limits.py",
    "tests/contract/test_idle.py",
    "tests/contract/test_opening.py",
    "tests/contract/test_operating_reads.py",
    "tests/contract/test_order.py",
    "tests/contract/test_processes.py",
    "tests/contract/test_publish_soon.py",
    "tests/contract/test_schema.py",
    "tests/fault/",
)


def size(normal: T, full: T) -> T:
    """Return how much a test does: `normal`, or `full` if all tests run."""
    return full if RUN_ALL else normal


def applies(test: pytest.Item) -> bool:
    """Return False if a mark `not_on` names the test's backend or mode."""
    excluded = {place for mark in test.iter_markers("not_on") for place in mark.args}
    if unknown := excluded - {*ALL_BACKENDS, *MODES}:
        raise pytest.UsageError(f"{test.nodeid}: not_on takes backends, sync or async, got {sorted(unknown)}")
    return not excluded or excluded.isdisjoint(place_of(test))


def check_ids(items: list[pytest.Item]) -> None:
    """Refuse a mark `normal_run` without ids, or with an id that its test does not have."""
    # Fixtures have no parameter sets for backends that this run lacks. A run of all tests checks those ids.
    absent = set(ALL_BACKENDS) - set(BACKENDS)
    for name, tests in by_function(items).items():
        if mark := tests[0].get_closest_marker("normal_run"):
            ids = [id_of(test) for test in tests]
            unknown = [one for one in mark.args if one not in ids and absent.isdisjoint(one.split("-"))]
            if unknown or not mark.args:
                raise pytest.UsageError(f"{name}: normal_run must name some of {ids}, got {unknown}")


def select_tests(items: list[pytest.Item]) -> set[pytest.Item]:
    """Return the items that a normal run tests."""
    selected = set()
    cases: dict[Hashable, list[pytest.Item]] = {}
    for test in items:
        if test.get_closest_marker("nightly"):
            continue
        mark = test.get_closest_marker("normal_run")
        if mark is None:
            cases.setdefault(case_of(test), []).append(test)
        elif id_of(test) in mark.args:
            selected.add(test)
    return selected.union(*map(select_places, cases.values()))


def select_places(tests: list[pytest.Item]) -> list[pytest.Item]:
    """Select from the tests of one case. If it lacks the listed mode or all listed backends, it runs where it can."""
    places = PLACES | MORE_PLACES if tests[0].nodeid.startswith(IN_MORE_PLACES) else PLACES
    if not HAS_SERVER or not any("one node" in place_of(test) for test in tests):
        places = places | {"dev server": places["one node"]}
    selected = []
    for backend, modes in places.items():
        on_backend = [test for test in tests if backend in place_of(test)]
        selected += [test for test in on_backend if place_of(test).intersection(modes)] or on_backend
    return selected or tests


def by_function(items: list[pytest.Item]) -> dict[str, list[pytest.Item]]:
    functions: dict[str, list[pytest.Item]] = {}
    for item in items:
        functions.setdefault(item.nodeid.partition("[")[0], []).append(item)
    return functions


def id_of(test: pytest.Item) -> str:
    return test.name.partition("[")[2].removesuffix("]")


def parameters_of(test: pytest.Item) -> dict[str, object]:
    return test.callspec.params if hasattr(test, "callspec") else {}


def case_of(test: pytest.Item) -> Hashable:
    """Return the function and its parameters without the place. Identities stand for values, which may not hash."""
    values = [(name, id(value)) for name, value in parameters_of(test).items() if not place_in(value)]
    return (test.nodeid.partition("[")[0], *values)


def place_of(test: pytest.Item) -> set[str]:
    """Return the backend, and sync or async, as far as they are parameters of the test."""
    return {part for value in parameters_of(test).values() for part in place_in(value)}


def place_in(value: object) -> tuple[str, ...]:
    """Return the backend, the mode or both that a parameter stands for, or () if it belongs to the case."""
    parts = value if isinstance(value, tuple) else (value,)
    return parts if all(isinstance(part, str) and part in ALL_BACKENDS + MODES for part in parts) else ()
