"""The callers of a batch continue together, but each as if the event loop had woken it."""

import asyncio
import contextvars
import sys

import pytest

import rqfast


def test_each_caller_continues_in_order_and_in_its_own_context():
    number, seen = contextvars.ContextVar("number"), []

    async def publish(queue, n):
        number.set(n)
        call = queue.publish("g", n)
        assert isinstance(call, rqfast.CallFuture) and call.get_loop() is asyncio.get_running_loop()
        seen.append((await call, number.get()))

    async def main():
        async with rqfast.connect_async(":memory:") as queue:
            await asyncio.gather(*(publish(queue, n) for n in range(50)))

    asyncio.run(main(), debug=False)
    assert seen == [(n + 1, n) for n in range(50)]


def test_a_failing_callback_is_reported_and_the_others_run():
    errors = []

    async def main():
        asyncio.get_running_loop().set_exception_handler(lambda _, context: errors.append(context["exception"]))
        async with rqfast.connect_async(":memory:") as queue:
            queue.publish("g", 1).add_done_callback(lambda _: 1 / 0)
            assert await queue.publish("g", 2) == 2

    asyncio.run(main(), debug=False)
    assert [type(error) for error in errors] == [ZeroDivisionError]


def test_an_exit_in_one_callback_lets_the_other_callers_clean_up():
    last = []

    async def main():
        async with rqfast.connect_async(":memory:") as queue:
            queue.publish("g", 1).add_done_callback(lambda _: sys.exit(3))
            try:
                await queue.publish("g", 2)
            finally:
                last.append(await queue.publish("g", 3))

    with pytest.raises(SystemExit):
        asyncio.run(main(), debug=False)
    assert last == [3]


def test_a_loop_of_calls_creates_no_task_for_each(dev_server):
    tasks = []

    def create(loop, work, **options):
        tasks.append(asyncio.Task(work, loop=loop, **options))
        return tasks[-1]

    async def main():
        async with rqfast.connect_async(dev_server.url, queue="loop_of_calls") as queue:
            asyncio.get_running_loop().set_task_factory(create)
            for n in range(50):
                await queue.publish("g", n)
            # A late reply needs a few.
            assert len(tasks) < 50

    asyncio.run(main())
