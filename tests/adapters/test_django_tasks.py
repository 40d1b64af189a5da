"""The order, the retries and the results of Django's tasks, in a file and on a node."""

from __future__ import annotations

import importlib
import json
import math
import sys
import time
from collections import UserList
from collections.abc import Callable, Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

pytest.importorskip("django.tasks", reason="Django 6 is not installed")

from django.tasks import task_backends
from django.tasks.signals import task_finished

from rqfast import RetryAfter
from tests.adapters.functions import answers, calls
from tests.support.place import Place
from tests.support.views import Clock

DAY = 86400
MIB = 1 << 20
APP = "tests.adapters.django_app"


def app() -> Any:
    """Return the module with the tasks. Importing it sets Django up, which collecting the tests must not do."""
    return importlib.import_module(APP)


def work(backend: Any) -> None:
    """Run the tasks that are ready."""
    from rqfast.adapters.django.worker import TaskRunner

    TaskRunner(backend).worker.run(burst=True)


@pytest.fixture
def clock(place: Place) -> Clock:
    """The queue's clock. It stands still, so each later task for the same time gets a shorter delay."""
    clock = place.options["clock"] = Clock()
    return clock


@pytest.fixture
def backends(place: Place, clock: Clock) -> Iterator[Callable[..., Any]]:
    """Makes backends for one queue."""
    made = []

    def make(**options: Any) -> Any:
        made.append(app().RqfastBackend("default", {"OPTIONS": {"url": place.url, **place.options, **options}}))
        return made[-1]

    calls.clear()
    answers.clear()
    yield make
    for backend in made:
        backend.transport.close()


def enqueue(backend: Any, *arguments: Any, **using: Any) -> str:
    return backend.enqueue(app().note.using(**{"group": "Ann", **using}), arguments, {}).id


def after(seconds: float) -> datetime:
    return datetime.now(UTC) + timedelta(seconds=seconds)


def test_tasks_with_the_same_time_keep_their_order(backends: Any, clock: Clock) -> None:
    clients, moment = [backends(), backends(max_batch=7)], after(3600)
    enqueue(clients[0], "last", run_after=moment + timedelta(seconds=300))
    for number in range(12):
        enqueue(clients[number % 2], number, run_after=moment)
    enqueue(clients[0], "first", run_after=moment - timedelta(seconds=300))
    enqueue(clients[0], "now")
    work(clients[0])
    assert calls == ["now"]
    clock.advance(4000)
    work(clients[0])
    assert calls == ["now", "first", *range(12), "last"]


def test_a_time_that_passes_between_two_tasks_keeps_their_order(backends: Any, clock: Clock) -> None:
    backend = backends()
    backend.transport.stats()  # Open the queue first.
    moment = after(0.2)
    enqueue(backend, 1, run_after=moment)
    time.sleep(0.21)
    enqueue(backend, 2, run_after=moment)
    clock.advance(3600)
    enqueue(backend, 3, run_after=moment)
    work(backend)
    assert calls == [1, 2, 3]


def test_a_task_whose_time_has_passed_keeps_its_place(backends: Any) -> None:
    backend = backends()
    enqueue(backend, "later", run_after=after(300))
    for number, moment in enumerate([None, after(-60), None, after(-120), None]):
        enqueue(backend, number, run_after=moment)
    work(backend)
    assert calls == list(range(5))


def test_no_task_waits_for_one_that_has_deferred_itself(backends: Any, clock: Clock) -> None:
    backend, moment = backends(), after(-1)
    answers[1] = RetryAfter(300)
    enqueue(backend, 1, run_after=moment, priority=-100)
    work(backend)
    enqueue(backend, 2, run_after=moment)
    work(backend)
    assert calls == [1, 2]


@pytest.mark.parametrize("missing", ["task", "module", "queue"])
def test_a_task_waits_for_a_worker_that_knows_it(
    backends: Any, clock: Clock, monkeypatch: pytest.MonkeyPatch, missing: str
) -> None:
    backend = backends()
    tasks = [enqueue(backend, number) for number in (1, 2)]
    with monkeypatch.context() as old_code:
        if missing == "task":
            old_code.delattr(app(), "note")
        elif missing == "module":
            old_code.setitem(sys.modules, APP, None)
        else:
            old_code.setitem(task_backends.settings["default"], "QUEUES", ["other"])
        work(backend)
    assert [backend.get_result(task).status for task in tasks] == ["READY"] * 2
    work(backend)
    assert calls == []
    clock.advance(2)
    work(backend)
    assert calls == [1, 2]


def test_a_task_that_no_worker_knows_fails_in_the_end(
    backends: Any, clock: Clock, monkeypatch: pytest.MonkeyPatch
) -> None:
    backend = backends(max_attempts=3)
    task = enqueue(backend, 1)
    with monkeypatch.context() as old_code:
        old_code.delattr(app(), "note")
        for _ in range(3):
            assert not backend.transport.dead_letters()
            work(backend)
            clock.advance(5)
    [error] = backend.get_result(task).errors
    assert error.exception_class is ImportError and "there is no task" in error.traceback
    assert len(backend.transport.dead_letters()) == 1


def result_ids(place: Place) -> set[str]:
    return {row[0] for row in place.sql("SELECT id FROM rqfast_results")}


def test_each_result_is_kept_for_its_own_time(backends: Any, place: Place) -> None:
    def finish(keep: float) -> str:
        backend = backends(keep_results=keep)
        task = enqueue(backend, 1)
        work(backend)
        return task

    long, short = finish(30 * DAY), finish(DAY)
    place.execute("UPDATE rqfast_results SET done_at=done_at-?", 10 * DAY)
    # A longer time does not keep the short one, and a shorter time does not delete the long one.
    later = finish(60 * DAY)
    assert short not in result_ids(place)
    assert {finish(DAY), long, later} == result_ids(place)


@pytest.mark.parametrize(("keeps", "left"), [([1], {"3"}), ([30 * DAY, 1], {"3", "10"})])
def test_the_results_of_0_5_0_get_the_longest_time(backends: Any, place: Place, keeps: list[int], left: set) -> None:
    place.execute("CREATE TABLE rqfast_results(id TEXT PRIMARY KEY, result TEXT NOT NULL, done_at REAL NOT NULL)")
    place.execute("CREATE INDEX rqfast_results_done_at ON rqfast_results(done_at)")
    for days in (3, 10, 40):
        record = {"id": str(days), "task": f"{APP}.note", "args": [], "kwargs": {}, "queue_name": "default"}
        record |= {"priority": 0, "status": "SUCCESSFUL", "return_value": days}
        place.execute(
            "INSERT INTO rqfast_results VALUES(?,?,?)", str(days), json.dumps(record), time.time() - days * DAY
        )
    assert backends().get_result("40").return_value == 40
    for keep in keeps:
        enqueue(backend := backends(keep_results=keep), 1)
        work(backend)
    assert result_ids(place) & {"3", "10", "40"} == left
    assert backend.get_result("3").return_value == 3


def endless() -> list[Any]:
    items: list[Any] = []
    items.append(items)
    return items


@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        pytest.param(lambda: "x" * 16 * MIB, "must have at most", id="large", marks=pytest.mark.slow),
        pytest.param(lambda: "é" * 9 * MIB, "must have at most", id="large in bytes", marks=pytest.mark.slow),
        pytest.param(lambda: 10**5000, "digits", id="long number"),
        pytest.param(object, "Unsupported type", id="no JSON"),
        pytest.param(endless, "RecursionError", id="endless"),
        pytest.param(lambda: [{1: "a", "1": "b"}], "return_value[0] has two keys", id="keys"),
    ],
)
def test_a_task_whose_result_cannot_be_saved_runs_once(backends: Any, clock: Clock, answer: Any, cause: str) -> None:
    backend, signals = backends(), []

    def on_finished(task_result: Any, **_: Any) -> None:
        signals.append(task_result.status)

    answers[1] = answer()
    task = enqueue(backend, 1)
    task_finished.connect(on_finished)
    work(backend)
    task_finished.disconnect(on_finished)
    result = backend.get_result(task)
    assert (calls, signals, result.status, backend.transport.stats().messages) == ([1], ["FAILED"], "FAILED", 0)
    assert "the result cannot be saved" in result.errors[0].traceback and cause in result.errors[0].traceback


@pytest.mark.slow
def test_a_task_with_a_huge_error_or_huge_arguments_runs_once(backends: Any) -> None:
    backend = backends()
    answers[1] = ValueError("x" * 17 * MIB)
    tasks = [enqueue(backend, 1), enqueue(backend, 2, "é" * 7 * MIB), enqueue(backend, 3, "x" * (16 * MIB - 1000))]
    work(backend)
    failed, done, full = map(backend.get_result, tasks)
    assert (calls, backend.transport.stats().messages) == ([1, 2, 3], 0)
    assert failed.errors[0].exception_class is ValueError
    assert (done.status, len(done.args[1])) == ("SUCCESSFUL", 7 * MIB)
    assert "the result cannot be saved" in full.errors[0].traceback


def test_a_result_arrives_unchanged(backends: Any) -> None:
    backend = backends()
    answers[1] = [math.nan, -math.inf, 2**70, "\\\udc80\0é", {"X'61'": None}]
    task = enqueue(backend, 1)
    work(backend)
    assert (calls, repr(backend.get_result(task).return_value)) == ([1], repr(answers[1]))


@pytest.mark.parametrize(
    ("value", "error"),
    [
        ({"price": math.nan}, r"kwargs\['order'\]\['price'\] is NaN or infinity"),
        ((1, -math.inf), r"kwargs\['order'\]\[1\] is NaN or infinity"),
        ({7: "a", "7": "b"}, r"kwargs\['order'\] has two keys"),
        ({b"a": 1, "a": 2}, r"kwargs\['order'\] has two keys"),
        ({math.nan: 1, float("nan"): 2}, r"kwargs\['order'\] has two keys"),
        (["\udc80"], "has a lone surrogate"),
    ],
)
def test_an_argument_that_would_change_is_refused(backends: Any, value: Any, error: str) -> None:
    backend = backends()
    with pytest.raises(ValueError, match=error):
        backend.enqueue(app().note, (), {"order": value})
    assert backend.transport.stats().messages == 0


def test_an_argument_is_stored_without_being_compared(backends: Any) -> None:
    class Row(UserList):
        def __eq__(self, other):
            return self.data == other.data

    backend = backends()
    task = backend.enqueue(app().note, (Row([1, (2.5, None)]),), {})
    assert backend.get_result(task.id).args == [[1, [2.5, None]]]


def test_a_deeply_nested_argument_is_stored(backends: Any) -> None:
    value = json.loads("[" * 600 + "]" * 600)
    backend = backends()
    task = backend.enqueue(app().note, (value,), {})
    assert backend.get_result(task.id).args == [value]


def test_a_group_function_does_not_change_the_arguments(backends: Any) -> None:
    backend = backends()
    note = app().note.using(group=lambda order: order.pop("customer"))
    task = backend.enqueue(note, ({"customer": "Ann", "number": 1},), {})
    assert backend.get_result(task.id).args == [{"customer": "Ann", "number": 1}]
