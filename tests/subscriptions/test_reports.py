"""Operators see which workers are alive, and why a message is retried."""

from __future__ import annotations

from rqfast import WorkerInfo
from tests.support.place import Place, run, serving, until


def test_a_worker_is_listed_while_it_runs(place: Place) -> None:
    errors: list[str | None] = []
    worker = place.worker(name="billing", version="2")

    @worker.subscriber(group="crm", max_attempts=3, dead_letter=True)
    async def sync(event: int) -> None:
        async with place.connect() as queue:
            errors.append((await queue.peek("crm"))[0].error)
        if len(errors) == 1:
            raise ValueError("no such customer")

    async def scenario() -> None:
        async with place.connect() as queue:
            async with serving(worker):
                await queue.publish("crm", 1)
                await until(lambda: len(errors) == 2, "the second attempt")

                async def workers() -> list[WorkerInfo]:
                    found: list[WorkerInfo] = await queue.workers()
                    return found

                await until(workers, "the worker's first report")
                [info] = await workers()
                assert (info.name, info.version, info.serves) == ("billing", "2", ["sync (group 'crm')"])
                assert (await queue.stats()).workers == 1
            assert await queue.workers() == []
        assert errors == [None, "ValueError: no such customer"]

    run(scenario())
