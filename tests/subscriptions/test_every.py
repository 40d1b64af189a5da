"""`Worker.every` calls a handler again and again, and stores its schedule in the queue."""

from __future__ import annotations

import asyncio
import logging
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.testing import Clock, TestWorker
from rqfast.worker.lifespan import serving
from tests.support.place import until as place_until


def test_a_handler_without_parameters_is_called_every_hour() -> None:
    worker = rqfast.Worker()
    seen: list[str] = []

    @worker.every(timedelta(hours=1))
    def clean_up() -> None:
        seen.append("plain")

    @worker.every(timedelta(hours=2), name="other", group="things")
    async def clean_more() -> None:
        seen.append("async")

    with TestWorker(worker, timeout=60) as test:
        test.advance(timedelta(hours=4, minutes=30))
        assert sorted(seen) == ["async"] * 2 + ["plain"] * 4
        stored = [(one.name, one.group_id, one.worker) for one in test.transport.schedules()]
        assert stored == [("clean_up", "clean_up", "worker"), ("other", "things", "worker")]


def test_a_run_has_its_payload_and_its_time() -> None:
    pytest.importorskip("cronsim")
    worker = rqfast.Worker(name="shop")
    seen: list[tuple[Any, Any]] = []

    @worker.every("0 2 * * *", tz="Europe/Madrid", event={"kind": "sales"}, max_attempts=2, dead_letter=True)
    async def report(options: dict[str, str], ctx: rqfast.Context) -> None:
        seen.append((options, ctx.headers["run_at"]))
        if len(seen) == 1:
            raise ValueError("the first attempt fails")

    with TestWorker(worker, timeout=60) as test:
        start = datetime.fromtimestamp(test.clock.now, UTC)
        test.advance(timedelta(days=1))
        day = f"{start.date() + timedelta(days=1)}"
        assert seen == [({"kind": "sales"}, f"{day}T02:00:00+01:00")] * 2


def test_a_schedule_that_is_no_longer_declared_stays(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    url = str(tmp_path / "q.db")

    def run(*names: str) -> None:
        worker = rqfast.Worker(url, name="shop")
        for name in names:
            worker.every(timedelta(hours=1), name=name)(lambda: None)

        @worker.subscriber(group="stop")
        def stop(_: Any) -> None:
            worker.stop()

        with rqfast.connect(url) as queue:
            queue.publish("stop", 1)
        worker.run()

    run("old", "both")
    with caplog.at_level(logging.WARNING, logger="rqfast.worker"):
        run("both", "new")
    assert "the queue keeps the schedule 'old', although worker 'shop' does not declare it" in caplog.text
    assert "'both'" not in caplog.text
    with rqfast.connect(url) as queue:
        assert [one.name for one in queue.schedules()] == ["both", "new", "old"]


def test_wrong_declarations_are_refused() -> None:
    worker = rqfast.Worker()
    with pytest.raises(rqfast.ConfigError, match="whole seconds"):
        worker.every(timedelta(seconds=0.5))
    with pytest.raises(rqfast.ConfigError, match="has no option groups="):
        worker.every(timedelta(hours=1), groups=["a"])
    declare = worker.every(timedelta(hours=1), name="same")
    declare(lambda: None)
    with pytest.raises(rqfast.ConfigError, match="already a subscription"):
        declare(lambda: None)


@pytest.mark.parametrize("options", [{}, {"prefix": "jobs"}, {"run": 5}, {"batch": 5}, {"visibility": 2}], ids=str)
def test_each_run_reaches_its_own_job(options) -> None:
    worker = rqfast.Worker()
    others, runs = [], []

    def take_many(events: list[str]):
        others.extend(events)

    worker.subscriber(**options)(take_many if "batch" in options else lambda event: others.append(event))

    for name in ("a", "b"):

        def declare(name=name):
            @worker.every(timedelta(hours=1), name=name, group="jobs", event=name, max_attempts=1, dead_letter=True)
            async def job(event, ctx: rqfast.Context):
                runs.append((name, event, ctx.attempt))

        declare()

    with TestWorker(worker, timeout=60) as test:
        test.transport.schedule("plain", timedelta(hours=1), "jobs without a handler", "plain")
        test.advance(timedelta(hours=3))
    assert runs == [("a", "a", 1), ("b", "b", 1)] * 3
    assert others == ["plain"] * 3


def service(path, clock, name, period, **options):
    worker, runs = rqfast.Worker(path / "q.db", name=name, clock=clock, max_poll=0.02), []

    @worker.every(period, **options)
    async def cleanup(_, ctx: rqfast.Context):
        runs.append(ctx.attempt)

    return worker, runs


async def until(condition):
    async with asyncio.timeout(60):
        while not condition():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


def test_another_service_returns_the_runs_of_a_job(tmp_path, caplog) -> None:
    async def scenario():
        clock, strays = Clock(), []
        shop, runs = service(tmp_path, clock, "shop", timedelta(hours=1))
        other = rqfast.Worker(tmp_path / "q.db", clock=clock)
        other.subscriber(name="all")(lambda event: strays.append(event))
        async with serving(shop):
            pass
        clock.advance(3600)
        async with serving(other):
            await until(lambda: "all: claims the runs of the job 'cleanup' of worker 'shop'" in caplog.text)
        clock.advance(1)
        async with serving(shop):
            await until(lambda: runs)
        assert (runs, strays) == ([1], [])

    asyncio.run(scenario())


def with_job(place, service, period=timedelta(hours=1), job="cleanup", **options):
    worker = place.worker(name=service, **options)
    worker.every(period, name=job)(lambda: None)
    return worker


def test_a_job_of_another_live_service_is_refused(place) -> None:
    async def scenario():
        shop, billing = with_job(place, "shop"), with_job(place, "billing", timedelta(hours=2), "invoices")
        billing.every(timedelta(hours=2), name="cleanup")(lambda: None)
        async with serving(shop):
            with pytest.raises(rqfast.ConfigError, match="the running worker 'shop' has a job of that name"):
                await billing.serve()
            assert [(one.name, one.worker) for one in await shop.transport.schedules()] == [("cleanup", "shop")]
            assert [one.name for one in await shop.transport.workers()] == ["shop"]
            await with_job(place, "shop", timedelta(hours=3)).serve(burst=True)

    asyncio.run(scenario())


def test_of_two_services_that_start_together_one_keeps_the_job(place) -> None:
    async def scenario():
        workers = [with_job(place, name) for name in ("shop", "billing")]
        tasks = [asyncio.create_task(one.serve()) for one in workers]
        [refused], [running] = await asyncio.wait(tasks, timeout=60, return_when=asyncio.FIRST_COMPLETED)
        assert isinstance(refused.exception(), rqfast.ConfigError)
        winner = workers[tasks.index(running)]
        await winner.started()
        assert [one.worker for one in await winner.transport.schedules()] == [winner.name]
        winner.stop()
        await running

    asyncio.run(scenario())


def test_a_job_can_move_to_another_service(place, caplog) -> None:
    async def scenario():
        await with_job(place, "shop").serve(burst=True)
        async with serving(with_job(place, "shop", job="clean")):
            await with_job(place, "billing").serve(burst=True)
        assert "of worker 'shop', and is now 'every 1:00:00' for group 'cleanup' of worker 'billing'" in caplog.text

    asyncio.run(scenario())


def test_a_silent_service_loses_its_job(embedded_place) -> None:
    async def scenario():
        clock = Clock()
        async with serving(with_job(embedded_place, "shop", clock=clock)) as shop:
            await place_until(
                lambda: embedded_place.sql(f"SELECT 1 FROM {embedded_place.table('reports')}"), "a report"
            )
            clock.advance(151)
            await with_job(embedded_place, "billing", clock=clock).serve(burst=True)
            assert [one.worker for one in await shop.transport.schedules()] == ["billing"]

    asyncio.run(scenario())


@pytest.mark.slow
def test_a_worker_logs_why_its_job_does_not_run_as_declared(tmp_path, caplog) -> None:
    async def scenario():
        old, _ = service(tmp_path, Clock(), "shop", timedelta(hours=1))
        new, _ = service(tmp_path, Clock(), "shop", timedelta(hours=2))
        async with serving(old), serving(new):
            assert "was 'every 1:00:00' for group 'cleanup' of worker 'shop', and is now 'every 2:00" in caplog.text
            await until(lambda: "its schedule was replaced by 'every 2:00:00'" in caplog.text)
            await new.transport.pause_schedule("cleanup")
        async with serving(new):
            await until(lambda: "its schedule is paused" in caplog.text)

    asyncio.run(scenario())


def test_a_returning_worker_skips_the_run_that_others_published(tmp_path, caplog) -> None:
    async def scenario():
        clock = Clock()
        shop, runs = service(tmp_path, clock, "shop", timedelta(days=1), catch_up="none")
        async with serving(shop):
            pass
        async with rqfast.connect_async(tmp_path / "q.db", clock=clock) as queue:
            clock.advance(86400)
            await queue.claim(prefix="orders/")
            assert len(await queue.peek("cleanup")) == 1
            clock.advance(3600)
            async with serving(shop):
                assert await queue.groups() == []
        assert not runs and "skips a run that is 3600 s late" in caplog.text

    asyncio.run(scenario())
