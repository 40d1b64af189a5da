"""What every adapter promises. The workers are real processes."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.adapters.adapter import Adapter, ended
from tests.adapters.functions import wait_for
from tests.support.cluster import wait_until

pytestmark = pytest.mark.slow


def test_a_task_runs_once_and_returns_its_result(running: Adapter, tmp_path: Path) -> None:
    assert ended(running, running.enqueue("add", 2, 3)) == ("done", 5)
    file = tmp_path / "lines"
    assert ended(running, running.enqueue("append", str(file), "once")) == ("done", None)
    assert file.read_text("utf-8") == "once\n"


def test_a_big_integer_keeps_its_digits(running: Adapter) -> None:
    assert ended(running, running.enqueue("add", 89490200001234567891, 1)) == ("done", 89490200001234567892)


def test_a_task_that_fails_says_why(running: Adapter) -> None:
    state, error = ended(running, running.enqueue("fail", "no such customer"))
    assert state == "failed"
    assert "ValueError" in error and "no such customer" in error


def test_a_task_that_the_worker_does_not_know_waits_for_another(running: Any) -> None:
    unknown, later = running.enqueue("removed", group="order-7"), running.enqueue("add", 1, 2, group="order-7")
    with rqfast.connect(running.url) as queue:
        wait_until("a second attempt", lambda: queue.find(unknown)[0].attempts > 1)
        assert "removed" in queue.find(unknown)[0].error
        assert [running.result(task)[0] for task in (unknown, later)] == ["waiting"] * 2
        wait_until("its removal", lambda: queue.cancel(unknown))
    assert ended(running, later) == ("done", 3)


def test_a_task_whose_result_is_too_large_runs_once(running: Adapter, tmp_path: Path) -> None:
    state, error = ended(running, running.enqueue("export", str(tmp_path / "lines"), 17_000_000))
    assert state == "failed"
    assert "the result cannot be saved" in error and "bytes" in error and "xxx" not in error
    assert (tmp_path / "lines").read_text("utf-8") == "exported\n"


def test_tasks_of_one_group_run_in_order(running: Adapter, tmp_path: Path) -> None:
    file = tmp_path / "lines"
    tasks = [running.enqueue("append", str(file), str(number), group="customer-7") for number in range(8)]
    assert [ended(running, task) for task in tasks] == [("done", None)] * 8
    assert file.read_text("utf-8").split() == [str(number) for number in range(8)]


def test_tasks_without_a_group_run_side_by_side(running: Adapter, tmp_path: Path) -> None:
    tasks = [running.enqueue("meet", str(tmp_path), *names) for names in (("a", "b"), ("b", "a"))]
    assert [ended(running, task) for task in tasks] == [("done", "a"), ("done", "b")]


def test_a_delayed_task_waits(running: Adapter, tmp_path: Path) -> None:
    file = tmp_path / "lines"
    begun = time.time()
    later = running.enqueue("append", str(file), "later", delay=1)
    assert ended(running, running.enqueue("append", str(file), "at once")) == ("done", None)
    assert ended(running, later) == ("done", None)
    assert time.time() - begun >= 1
    assert file.read_text("utf-8") == "at once\nlater\n"


def test_a_task_whose_worker_is_killed_runs_again(adapter: type[Adapter], tmp_path: Path) -> None:
    app = adapter(tmp_path)
    file = tmp_path / "begun"
    with app.worker() as process:
        task = app.enqueue("hang_once", str(file))
        wait_for(file)
        process.kill()
        process.wait()
    assert app.result(task)[0] == "waiting"
    with app.worker():
        assert ended(app, task) == ("done", "ran again")
