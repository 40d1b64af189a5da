"""`stop` ends a task with `serve` that has not begun, and no later one."""

import asyncio

import rqfast


def test_a_stop_reaches_only_a_task_that_exists(tmp_path):
    worker = rqfast.Worker(tmp_path / "q.db")
    worker.subscriber()(lambda _: worker.stop())

    async def scenario():
        async with asyncio.timeout(60), rqfast.connect_async(tmp_path / "q.db") as queue:
            await queue.publish_many([("a", 1), ("a", 2)])
            task = asyncio.create_task(worker.serve())
            worker.stop()
            assert (await task).handled == 0
            worker.stop()
            assert (await worker.serve()).handled == 1
            worker.stop()
            assert (await asyncio.create_task(worker.serve())).handled == 1

    asyncio.run(scenario())
