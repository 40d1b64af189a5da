"""What only the adapter for taskiq has. taskiq's own receiver runs the tasks."""

from __future__ import annotations

import asyncio
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Annotated

import pytest

pytest.importorskip("taskiq")

from taskiq import (
    AcknowledgeType,
    Context,
    SimpleRetryMiddleware,
    TaskiqDepends,
    TaskiqMiddleware,
    TaskiqScheduler,
)
from taskiq.api import run_receiver_task, run_scheduler_task
from taskiq.depends.progress_tracker import TaskProgress
from taskiq.exceptions import SendTaskError
from taskiq.serializers import PickleSerializer

import rqfast
from rqfast.adapters.taskiq import RqfastResults, RqfastSchedules
from tests.adapters.brokers import is_empty, make_broker, working
from tests.adapters.taskiq_app import taskiq_worker
from tests.docs.pages import blocks
from tests.docs.session import Session
from tests.support.cluster import wait_until
from tests.support.place import Place, run, until
from tests.support.views import Clock


def test_labels_choose_how_a_task_is_published(place: Place) -> None:
    async def scenario() -> None:
        broker = make_broker(place)

        @broker.task("sync", group="crm", priority=3)
        async def sync(customer: int) -> None: ...

        async with broker:
            own = await sync.kiq(1)
            other = await sync.kicker().with_labels(group="customer-7", delay=60, expires=30).kiq(2)
            [first], [second] = [await broker.queue.find(one.task_id) for one in (own, other)]
            assert (first.group_id, first.priority, first.state, first.expires_at) == ("crm", 3, "ready", None)
            assert (second.group_id, second.state) == ("customer-7", "delayed")
            assert second.expires_at == pytest.approx(second.due_at + 30)
            with pytest.raises(SendTaskError) as refused:
                await sync.kicker().with_labels(priority=9).kiq(3)
            assert "between 0 and 4" in str(refused.value.__cause__)

    run(scenario())


def test_results_can_be_read_by_others_and_are_removed(place: Place) -> None:
    async def scenario() -> None:
        broker = make_broker(place).with_result_backend(RqfastResults(place.url, queue=place.queue, keep=0.01))

        @broker.task
        async def add(a: int, b: int) -> int:
            return a + b

        reader = RqfastResults(place.url, queue=place.queue)
        async with working(broker):
            task = await add.kiq(2, 3)
            await until(lambda: reader.is_result_ready(task.task_id), "the result")
            assert (await reader.get_result(task.task_id)).return_value == 5
            await reader.set_progress("other", TaskProgress(state="half", meta={"done": 50}))
            found = await reader.get_progress("other")
            assert found is not None and (found.state, found.meta) == ("half", {"done": 50})
            await asyncio.sleep(0.02)
            await (await add.kiq(3, 4)).wait_result(timeout=30)
            with pytest.raises(LookupError):
                await reader.get_result(task.task_id)
        await reader.shutdown()

    run(scenario())


def test_a_result_that_cannot_be_saved_is_an_error(place: Place) -> None:
    async def scenario() -> None:
        broker = make_broker(place).with_result_backend(RqfastResults(place.url, queue=place.queue))

        @broker.task
        async def strange() -> object:
            return object()

        async with working(broker):
            result = await (await strange.kiq()).wait_result(timeout=30)
            assert result.is_err and "the result cannot be saved" in str(result.error)

    run(scenario())


def test_messages_that_are_not_json(place: Place) -> None:
    async def scenario() -> None:
        results = RqfastResults(place.url, queue=place.queue, serializer=PickleSerializer())
        broker = make_broker(place).with_result_backend(results).with_serializer(PickleSerializer())

        @broker.task
        async def same(value: str) -> str:
            return value

        async with working(broker):
            result = await (await same.kiq("Ann")).wait_result(timeout=30)
            assert result.return_value == "Ann"

    run(scenario())


def outlast_a_lease(place: Place, clock: Clock) -> None:
    """Let a lease of two seconds pass in steps, and wait for its extension after each."""
    extended = f"SELECT 1 FROM {place.table('groups')} WHERE lease_end>?"
    for _ in range(2):
        clock.advance(1.5)
        wait_until("an extension", lambda: place.sql(extended, clock() + 1))


@pytest.mark.slow
def test_a_task_that_blocks_the_loop_keeps_its_message(place: Place) -> None:
    clock = place.options["clock"] = Clock()

    async def scenario() -> None:
        broker = make_broker(place, visibility=2)
        stolen = []

        @broker.task
        async def block() -> None:
            with rqfast.connect(place.url, **place.options) as queue:
                outlast_a_lease(place, clock)
                stolen.append(queue.claim())

        async with working(broker):
            await block.kiq()
            await until(lambda: stolen, "the task")
            await until(lambda: is_empty(broker), "its acknowledgement")
        assert stolen == [None]

    run(scenario())


@pytest.mark.parametrize("ack_type", AcknowledgeType)
def test_messages_are_acknowledged_as_taskiq_wants(place: Place, ack_type: AcknowledgeType) -> None:
    async def scenario() -> None:
        is_manual = ack_type is AcknowledgeType.MANUAL
        broker = make_broker(place, visibility=0.5 if is_manual else 30)
        left = []

        @broker.task(ack_type=ack_type.value)
        async def count(context: Annotated[Context, TaskiqDepends()]) -> None:
            left.append((await broker.queue.stats()).messages)
            if is_manual and len(left) > 1:
                await context.ack()

        async with working(broker):
            await count.kiq()
            await until(lambda: left, "the task")
            await until(lambda: is_empty(broker), "its acknowledgement")
        if is_manual:
            # A task that does not acknowledge its message gets it again.
            assert len(left) > 1
        else:
            assert left == [0 if ack_type is AcknowledgeType.WHEN_RECEIVED else 1]

    run(scenario())


def test_a_stopped_worker_returns_what_it_has_not_run(place: Place) -> None:
    async def scenario() -> None:
        broker = make_broker(place)
        begun = asyncio.Event()

        @broker.task
        async def hang() -> None:
            begun.set()
            await asyncio.sleep(60)

        async with working(broker, max_async_tasks=1, max_prefetch=1):
            await hang.kiq()
            await hang.kiq()
            await asyncio.wait_for(begun.wait(), 30)
        async with broker:
            assert [one.attempts for one in await broker.queue.claim_many(limit=3)] == [1, 1]

    run(scenario())


def test_a_message_that_taskiq_cannot_read_is_a_dead_letter(place: Place) -> None:
    async def scenario() -> None:
        broker = make_broker(place)
        async with working(broker):
            await broker.queue.publish("other", {"not": "a task"})
            await until(lambda: is_empty(broker), "the dead letter")
            [dead] = await broker.queue.dead_letters()
            assert "taskiq cannot read the message" in (dead.reason or "")

    run(scenario())


def test_each_run_of_a_schedule_happens_once(place: Place) -> None:
    pytest.importorskip("cronsim")

    async def scenario() -> None:
        clock, seen = Clock(), []
        brokers = [make_broker(place, clock=clock) for _ in range(2)]
        for broker in brokers:
            RqfastSchedules(broker)

            @broker.task("report", schedule=[{"cron": "0 2 * * *", "cron_offset": "Europe/Madrid", "args": ["sales"]}])
            async def report(kind: str, context: Annotated[Context, TaskiqDepends()]) -> None:
                seen.append((kind, context.message.task_id))

        async with working(*brokers):
            [first, second] = brokers
            await until(first.queue.schedules, "the schedule")
            # Two schedulers do no harm.
            scheduler = TaskiqScheduler(second, [RqfastSchedules(second)])
            scheduling = asyncio.create_task(run_scheduler_task(scheduler))
            clock.advance(86400)
            await until(lambda: seen, "the run")
            await until(lambda: is_empty(first), "its acknowledgement")
            scheduling.cancel()
            assert [one.name for one in await first.queue.schedules()] == ["report/0"]
        assert seen == [("sales", "report/0@2023-11-15T02:00:00+01:00")]

    run(scenario())


def test_schedules_of_a_program(place: Place) -> None:
    async def scenario() -> None:
        broker = make_broker(place)
        schedules = RqfastSchedules(broker)

        @broker.task("sync")
        async def sync(customer: int) -> None: ...

        async with broker:
            often = await sync.schedule_by_interval(schedules, timedelta(minutes=5), 7)
            later = await sync.schedule_by_time(schedules, datetime.now(UTC) + timedelta(hours=1), 8)
            [found] = await broker.queue.schedules()
            assert (found.name, found.when) == (often.schedule_id, "every 0:05:00")
            [waiting] = await broker.queue.find(later.schedule_id)
            assert waiting.state == "delayed"
            for one in (often, later):
                await one.unschedule()
            assert await broker.queue.schedules() == [] and await is_empty(broker)

    run(scenario())


def test_a_schedule_replaces_that_with_its_id(place: Place) -> None:
    async def scenario() -> None:
        broker = make_broker(place)
        schedules = RqfastSchedules(broker)

        @broker.task("remind")
        async def remind() -> None: ...

        async with broker:
            for hours in (None, 1, 2, None):
                kicker = remind.kicker().with_schedule_id("one")
                if hours:
                    await kicker.schedule_by_time(schedules, datetime.now(UTC) + timedelta(hours=hours))
                else:
                    await kicker.schedule_by_cron(schedules, "0 2 1 1 *")
                waits = [round((one.due_at - one.published_at) / 3600) for one in await broker.queue.find("one")]
                assert (waits, len(await broker.queue.schedules())) == (([hours], 0) if hours else ([], 1))

    run(scenario())


@pytest.mark.slow
def test_a_receiver_without_startup_is_a_whole_worker(place: Place) -> None:
    clock = place.options["clock"] = Clock(datetime.now(UTC).timestamp())

    async def scenario() -> None:
        broker = make_broker(place, visibility=2).with_result_backend(RqfastResults(place.url, queue=place.queue))
        RqfastSchedules(broker)
        yearly = {"cron": "0 2 1 1 *", "cron_offset": timedelta(hours=2)}
        once = {"time": datetime.now(UTC) + timedelta(days=1)}
        starts = []

        @broker.task("slow", schedule=[yearly, once, {"time": datetime(2020, 1, 1)}])
        async def slow() -> None:
            starts.append(1)
            await asyncio.to_thread(outlast_a_lease, place, clock)

        receiver = asyncio.create_task(run_receiver_task(broker))
        try:
            (await (await slow.kiq()).wait_result(timeout=100)).raise_for_error()
            assert starts == [1]
            assert [one.next_at % 86400 for one in await broker.queue.schedules()] == [0]
            assert [one.state for one in await broker.queue.find("slow/1")] == ["delayed"]
        finally:
            receiver.cancel()
            await asyncio.wait([receiver])
            await broker.shutdown()

    run(scenario())


def test_a_retry_may_start_before_the_first_attempt_is_acknowledged(place: Place) -> None:
    async def scenario() -> None:
        retried, calls = asyncio.Event(), []

        class Slow(TaskiqMiddleware):
            async def post_execute(self, message, result) -> None:
                await retried.wait()

        clock = Clock()
        broker = make_broker(place, clock=clock).with_middlewares(SimpleRetryMiddleware(), Slow())
        RqfastSchedules(broker)

        @broker.task(schedule=[{"interval": 600}], retry_on_error=True)
        async def report() -> None:
            calls.append(1)
            if len(calls) == 1:
                raise ConnectionError
            retried.set()

        async with working(broker):
            clock.advance(601)
            await retried.wait()
            await until(lambda: is_empty(broker), "both acks")
        assert len(calls) == 2

    run(scenario())


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="the page shows a POSIX shell")
def test_the_page(tmp_path: Path) -> None:
    session = Session(tmp_path)
    session.save(blocks("docs/guides/taskiq.md", "python"))
    first, *_ = blocks("docs/guides/taskiq.md", "console")
    with taskiq_worker("tasks:broker", tmp_path):
        session.run(first)
