"""What only Django's tasks have."""

from __future__ import annotations

import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.adapters.adapter import Adapter, ended
from tests.adapters.functions import wait_for

pytest.importorskip("django.tasks", reason="Django 6 is not installed")

django_only = pytest.mark.parametrize("adapter", ["django"], indirect=True)


@django_only
def test_a_task_can_ask_for_a_retry(running: Any) -> None:
    task = running.enqueue("succeed_at", 3)
    assert ended(running, task) == ("done", 3)
    result = running.backend.get_result(task)
    assert result.attempts == 3 and result.enqueued_at < result.started_at < result.finished_at


@django_only
def test_a_task_fails_after_too_many_attempts(running: Adapter) -> None:
    assert ended(running, running.enqueue("succeed_at", 99)) == ("failed", "not done after 10 attempts")


@django_only
def test_priorities_order_a_group_and_select_groups(adapter: type[Adapter], tmp_path: Path) -> None:
    from tests.adapters.django_app import App, add

    app = App(tmp_path)
    for priority in (-1, 0, 1, 26, 100):
        app.backend.enqueue(add.using(priority=priority, group="one"), (priority, 0), {})
        app.backend.enqueue(add.using(priority=priority, group=lambda first, _: f"of {first}"), (priority, 0), {})
    queue = app.backend.transport
    assert [message.event["args"][0] for message in queue.peek("default/one")] == [100, 26, 1, 0, -1]
    found = {group.group_id: group.priority for group in queue.groups(prefix="default/of ")}
    assert found == {"default/of -1": 0, "default/of 0": 1, "default/of 1": 2, "default/of 26": 2, "default/of 100": 4}


@django_only
def test_a_task_with_a_priority_does_not_wait_for_others(running: Any, tmp_path: Path) -> None:
    from tests.adapters.django_app import add

    others = [running.enqueue("meet", str(tmp_path), str(number), "urgent") for number in range(12)]
    wait_for(tmp_path / "9")  # The worker runs ten tasks at once.
    urgent = running.backend.enqueue(add.using(priority=1), (2, 3), {}).id
    assert ended(running, urgent) == ("done", 5)
    assert [running.result(task)[0] for task in others] == ["waiting"] * 12
    (tmp_path / "urgent").touch()
    assert [ended(running, task)[0] for task in others] == ["done"] * 12


def in_project(folder: Path, program: str, **settings: Any) -> list[str]:
    """Run a program in a new process with these settings, and return the lines that it prints."""
    start = f"""
import django, threading, time
from django.conf import settings
settings.configure(INSTALLED_APPS=["rqfast.adapters.django"], **{settings!r})
django.setup()
from django.db import transaction
from django.tasks import task, task_backends
from rqfast.adapters.django import worker

@task
def say(text): print(text)

def work(alias, *results):
    one = getattr(worker, alias)
    def stop():
        while not all(result.refresh() or result.is_finished for result in results):
            time.sleep(0.02)
        one.stop()
    threading.Thread(target=stop, daemon=True).start()
    one.run()
"""
    done = subprocess.run([sys.executable, "-c", start + program], cwd=folder, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


IN_FILE = {"BACKEND": "rqfast.adapters.django.RqfastBackend", "OPTIONS": {"url": "a.db", "concurrency": 1, "hooks": []}}


def test_higher_bands_start_first(tmp_path: Path) -> None:
    program = """
import rqfast
# Without the place for urgent tasks, only one task runs at a time.
tasks = worker.default.subscriptions[0]
worker.default = rqfast.Worker("a.db", concurrency=1)
worker.default.on_startup(worker.prepare_table)
worker.default.add(tasks)
work("default", *[say.using(priority=priority).enqueue(priority) for priority in [-100, 0, 1, 50, 100] * 3])
"""
    said = [int(line) for line in in_project(tmp_path, program, TASKS={"default": IN_FILE})]
    assert said == sorted([-100, 0, 1, 50, 100] * 3, reverse=True)


@pytest.mark.parametrize("alias", ["emails", "Slow-Mail"])
def test_a_worker_runs_only_the_tasks_of_its_alias(tmp_path: Path, alias: str) -> None:
    program = f"""
mail = say.using(backend={alias!r}).enqueue("mail")
work("default", say.enqueue("own"))
print(mail.refresh() or mail.status)
work({alias!r}, mail)
"""
    assert in_project(tmp_path, program, TASKS={alias: IN_FILE, "default": IN_FILE}) == ["own", "READY", "mail"]


@pytest.mark.parametrize(("attempts", "said"), [(1, ["FAILED 1"]), (2, ["once more", "SUCCESSFUL 3"])])
def test_a_task_whose_workers_died_counts_only_their_attempts(tmp_path: Path, attempts: int, said: list[str]) -> None:
    """Nothing shows that this task has killed them. So it gets one more attempt, unless it has only one."""
    program = f"""
result = say.enqueue("once more")
for _ in range({attempts}):
    assert task_backends["default"].transport.claim("dying", 0.01, wait=30)
work("default", result)
print(result.status, result.attempts)
"""
    backend = {**IN_FILE, "OPTIONS": {"url": "a.db", "max_attempts": attempts}}
    assert in_project(tmp_path, program, TASKS={"default": backend}) == said


def test_a_copy_of_a_task_keeps_its_group(tmp_path: Path) -> None:
    program = """
import copy, pickle
one = say.using(group="Ann", priority=10)
# Django 6.0 cannot pickle its own tasks.
pickled = pickle.loads(pickle.dumps(one)) if django.VERSION >= (6, 1) else one
for twin in (copy.copy(one), copy.deepcopy(one), pickled):
    print(type(twin).__name__, twin.group, twin == one)
"""
    assert in_project(tmp_path, program, TASKS={"default": IN_FILE}) == ["RqfastTask Ann True"] * 3


def test_groups_work_with_the_backend_for_tests(tmp_path: Path) -> None:
    assert in_project(tmp_path, 'say.using(group="Ann").enqueue("at once")') == ["at once"]


@pytest.mark.parametrize(("mode", "warnings"), [(None, ["rqfast.W001"]), ("IMMEDIATE", [])])
def test_tasks_in_the_file_of_the_project(tmp_path: Path, mode: str | None, warnings: list[str]) -> None:
    program = """
from django.core.checks import run_checks
print([one.id for one in run_checks()])
with transaction.atomic():
    print(say.get_result(say.enqueue(1).id).status)
transaction.set_autocommit(False)
say.enqueue(2)
transaction.rollback()
print(task_backends["default"].transport.stats().messages)
"""
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "a.db", "OPTIONS": {"transaction_mode": mode}}
    said = in_project(tmp_path, program, TASKS={"default": IN_FILE}, DATABASES={"default": database})
    assert said == [str(warnings), "READY", "1"]


@pytest.mark.parametrize(("first", "second"), [(5, 0), (0, -5), (-100, -100)])
def test_no_task_waits_for_a_delayed_one(tmp_path: Path, first: int, second: int) -> None:
    from tests.adapters.django_app import App, add

    backend, tomorrow = App(tmp_path).backend, datetime.now(UTC) + timedelta(days=1)
    later = backend.enqueue(add.using(group="Ann", priority=first, run_after=tomorrow), (1, 2), {})
    now = backend.enqueue(add.using(group="Ann", priority=second), (1, 2), {})
    assert backend.transport.claim().key == now.id
    assert backend.get_result(later.id).task.run_after == tomorrow


def test_arguments_are_json(tmp_path: Path) -> None:
    from django.tasks.exceptions import TaskResultDoesNotExist

    from tests.adapters.django_app import App, add

    backend = App(tmp_path).backend
    assert backend.get_result(backend.enqueue(add, ({7: 2}, 2**70), {}).id).args == [{"7": 2}, 2**70]
    with pytest.raises(ValueError, match="infinity"):
        backend.enqueue(add, (float("inf"), 1), {})
    with pytest.raises(TaskResultDoesNotExist):
        backend.get_result("")


def test_a_worker_refuses_a_second_backend(capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch) -> None:
    from rqfast.adapters.django.management.commands.rqfast_worker import Command

    monkeypatch.setattr(sys, "argv", ["manage.py", "rqfast_worker", "--backend", "mails", "--backend=reports"])
    with pytest.raises(SystemExit, match="2"):
        Command().run_from_argv(sys.argv)
    assert "--backend takes one value, got 2 different ones; start a worker for each" in capsys.readouterr().err


@pytest.mark.parametrize("call", ["send()", "transaction.on_commit(send)"])
def test_tasks_of_a_transaction_with_the_same_time_keep_their_order(tmp_path: Path, call: str) -> None:
    program = f"""
from datetime import UTC, datetime, timedelta
from functools import partial
moment = datetime.now(UTC) + timedelta(hours=1)
with transaction.atomic():
    for number in range(30):
        send = partial(say.using(group="Ann", run_after=moment).enqueue, number)
        {call}
for message in task_backends["default"].transport.peek("default/Ann", limit=30):
    print(*message.event["args"])
"""
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": "a.db", "OPTIONS": {"transaction_mode": "IMMEDIATE"}}
    said = in_project(tmp_path, program, TASKS={"default": IN_FILE}, DATABASES={"default": database})
    assert said == [str(number) for number in range(30)]
