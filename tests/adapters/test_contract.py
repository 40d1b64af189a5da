"""What every adapter promises. The workers are real processes."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from tests.adapters.adapter import Adapter, ended
from tests.adapters.functions import wait_for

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


def test_a_task_that_does_not_exist_says_so(running: Adapter) -> None:
    state, error = ended(running, running.enqueue("removed"))
    assert state == "failed"
    assert "removed" in error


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
