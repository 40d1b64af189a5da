"""A fork loses no message of a SQLite queue, and never damages its file."""

from __future__ import annotations

import sys
from itertools import permutations, product
from pathlib import Path
from typing import Any

import pytest

from tests.contract import fork_safety as programs
from tests.contract.fork_safety import ENDINGS, ROLES
from tests.support.hub import HubInThread
from tests.support.processes import HAS_FORK, run

pytestmark = pytest.mark.skipif(not HAS_FORK, reason="Windows has no fork")

# In these cases a connection crosses the fork, and rqfast restores its locks.
CROSSING = ["user's connection", "fork in C"] if sys.platform == "linux" else []
OTHER_KINDS = ["connects again", "on a loop", *CROSSING]

in_each_order = pytest.mark.parametrize("order", list(permutations(ROLES)), ids="-".join)
on_both_dispatchers = pytest.mark.parametrize("options", [{}, {"ack_soon": True}], ids=["plain", "on a loop"])


@pytest.mark.slow
@in_each_order
def test_processes_end_in_every_way(tmp_path: Path, order: tuple[str, ...]) -> None:
    run(programs.end_in_order, tmp_path / "q.db", "plain", order, list(product(ENDINGS, repeat=3)))


@pytest.mark.slow
@in_each_order
@pytest.mark.parametrize("kind", OTHER_KINDS)
def test_other_kinds_of_children(tmp_path: Path, kind: str, order: tuple[str, ...]) -> None:
    """Each process ends in each way."""
    run(programs.end_in_order, tmp_path / "q.db", kind, order, [ENDINGS[n:] + ENDINGS[:n] for n in range(3)])


@pytest.mark.parametrize("kind", ["plain", *OTHER_KINDS])
def test_the_parent_ends_before_the_first_call_of_the_child(tmp_path: Path, kind: str) -> None:
    run(programs.parent_ends_first, tmp_path / "q.db", kind, kind in CROSSING)


@pytest.mark.slow
@on_both_dispatchers
def test_threads_fork_while_others_work(tmp_path: Path, options: dict[str, Any]) -> None:
    run(programs.fork_in_threads, tmp_path / "q.db", options)


@pytest.mark.slow
def test_a_fork_in_the_middle_of_a_call(tmp_path: Path) -> None:
    run(programs.fork_inside_calls, tmp_path / "q.db")


@pytest.mark.slow
def test_handlers_fork(tmp_path: Path) -> None:
    run(programs.fork_in_handlers, tmp_path / "q.db")


@on_both_dispatchers
def test_both_sides_keep_a_queue_in_memory(options: dict[str, Any]) -> None:
    run(programs.fork_in_memory, options)


def test_a_child_connects_after_an_error(tmp_path: Path) -> None:
    run(programs.child_connects_late, tmp_path / "q.db")


def test_a_child_closes_an_async_transport(tmp_path: Path) -> None:
    run(programs.child_closes_async, tmp_path / "q.db")


@pytest.mark.slow
def test_clients_of_a_hub_fork(tmp_path: Path) -> None:
    with HubInThread(str(tmp_path / "q.db")) as hub:
        run(programs.fork_in_threads, tmp_path / "q.db", {"hub": hub.address})


def test_a_fork_does_not_wait_forever(tmp_path: Path) -> None:
    run(programs.fork_during_a_long_call, tmp_path / "q.db")
