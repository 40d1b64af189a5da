"""Each of asyncio's ways to wait for a background message, and what `cancel()` promises."""

import asyncio
import contextlib
import inspect

import pytest

import rqfast
from rqfast import OutcomeUnknown, StatementError, Unavailable
from tests.producers.site import TIMEOUT
from tests.support.loops import LOOPS
from tests.support.proxy import contains

pytestmark = [pytest.mark.slow, pytest.mark.not_on("hub on file", reason="its futures are those of a node")]


async def plain(future):
    return await future


async def in_wait(future):
    await asyncio.wait([future])
    return future.result()


async def in_gather_of_errors(future):
    [result] = await asyncio.gather(future, return_exceptions=True)
    raise result


async def in_task_group(future):
    try:
        async with asyncio.TaskGroup() as group:
            group.create_task(plain(future))
    except ExceptionGroup as errors:
        raise errors.exceptions[0] from None


WAYS = {
    "await": lambda future: future,
    "task": lambda future: asyncio.create_task(plain(future)),
    "task group": in_task_group,
    "wait": in_wait,
    "wait_for": lambda future: asyncio.wait_for(future, 600),
    "gather": asyncio.gather,
    "gather of errors": in_gather_of_errors,
    "as_completed": lambda future: next(asyncio.as_completed([future])),
    "shield": asyncio.shield,
    "shield of gather": lambda future: asyncio.shield(asyncio.gather(future)),
    "gather of shield": lambda future: asyncio.gather(asyncio.shield(future)),
    "wait of gather": lambda future: in_wait(asyncio.gather(future)),
}


async def by_timeout(wait):
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(0.001):
            await wait


async def by_wait_for(wait, seconds=0.001):
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(wait, seconds)


async def by_cancel(wait):
    task = asyncio.create_task(plain(wait))
    await asyncio.sleep(0.001)
    task.cancel("stop")
    with pytest.raises(asyncio.CancelledError):
        await task


async def by_failure_of_another(future):
    other = asyncio.get_running_loop().create_future()
    other.get_loop().call_soon(other.set_exception, KeyError())
    with pytest.raises(KeyError):
        await asyncio.gather(future, other)


async def by_timeout_of_as_completed(future):
    with pytest.raises(TimeoutError):
        await next(asyncio.as_completed([future], timeout=0.001))


ENDED = {
    f"{name} {end.__name__}": lambda future, way=way, end=end: end(way(future))
    for name, way in WAYS.items()
    for end in (by_timeout, by_wait_for, by_cancel)
} | {
    "wait_for without time": lambda future: by_wait_for(future, 0),
    "wait_for of errors": lambda future: by_wait_for(asyncio.gather(future, return_exceptions=True)),
    "timeout of wait": lambda future: asyncio.wait([future], timeout=0.001),
    "timeout of as_completed": by_timeout_of_as_completed,
    "failure in gather": by_failure_of_another,
}


class Producer:
    """An async queue, or a blocking one whose futures are wrapped."""

    def __init__(self, queue):
        self.queue, self.is_async = queue, isinstance(queue, rqfast.AsyncTransport)

    async def call(self, name, *arguments):
        result = getattr(self.queue, name)(*arguments)
        return await result if inspect.isawaitable(result) else result

    async def soon(self, group, event):
        return asyncio.wrap_future(await self.call("publish_soon", group, event))


@pytest.fixture(params=LOOPS)
def runner(request):
    with asyncio.Runner(loop_factory=LOOPS[request.param]) as runner:
        # asyncio reports the errors that its ended waits hold, perhaps during a later test.
        reports = []
        runner.get_loop().set_exception_handler(lambda _, report: reports.append(report["message"]))
        yield runner
    assert [text for text in reports if not text.endswith(("never retrieved", "in shielded future"))] == []


@pytest.fixture
def producer(site, mode, runner):
    async def connect(**options):
        options = site.options(**options)
        is_async = mode == "tasks"
        made.append(
            await rqfast.connect_async(site.url, **options) if is_async else rqfast.connect(site.url, **options)
        )
        return Producer(made[-1])

    made = []
    yield connect
    for queue in made:
        with contextlib.suppress(rqfast.RqfastError):
            runner.run(Producer(queue).call("close"))


async def until(is_over):
    async with asyncio.timeout(60):
        while not is_over():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


@pytest.mark.steady_clock
def test_each_wait_ends_in_an_outage(site, runner, producer):
    async def wait(queue, name):
        with pytest.raises((Unavailable, OutcomeUnknown)):
            await WAYS[name](await queue.soon(name, 1))

    async def main():
        # A wait gives up the messages of its thread, so each has a connection of its own.
        queues = {name: await producer(timeout=TIMEOUT) for name in WAYS}
        with site.outage():
            async with asyncio.timeout(60):
                await asyncio.gather(*(wait(queue, name) for name, queue in queues.items()))

    runner.run(main())
    assert site.count() == 0


@pytest.mark.steady_clock
def test_run_until_complete_is_a_wait(site, runner, producer):
    queue = runner.run(producer(timeout=TIMEOUT))
    with site.outage(), pytest.raises((Unavailable, OutcomeUnknown)):
        runner.get_loop().run_until_complete(runner.run(queue.soon("g", 1)))


@pytest.mark.steady_clock
def test_no_wait_that_has_ended_gives_up_a_message(site, runner, producer):
    async def main():
        queue = await producer(timeout=2 * TIMEOUT)
        with site.outage():
            for name, wait in ENDED.items():
                await queue.soon(name, 1)
                await wait(await queue.soon(name, 2))
                await queue.soon(name, 3)
            await asyncio.sleep(6 * TIMEOUT)
        await until(lambda: site.count() == 3 * len(ENDED))
        await queue.call("flush")

    runner.run(main())
    assert {name: site.events(name) for name in ENDED} == {name: [1, 2, 3] for name in ENDED}


def test_an_error_that_only_an_ended_wait_has_read_still_stops_the_group(site, runner, producer):
    async def main():
        queue = await producer()
        with site.outage():
            for name, wait in ENDED.items():
                await wait(await queue.soon(name, "poison"))
            last = await queue.soon("last", "poison")
        with pytest.raises(StatementError):
            await last
        await (await queue.soon("last", 2))
        for name in ENDED:
            with pytest.raises(StatementError, match="an earlier message"):
                await (await queue.soon(name, 2))

    site.refuse_poison()
    runner.run(main())
    assert site.count() == 1


def test_the_group_continues_after_each_wait_has_raised_its_error(site, runner, producer):
    async def end(outage):
        # A wrapped future that gets its error before the wait has begun looks like that of an ended wait.
        for _ in range(10):
            await asyncio.sleep(0)
        outage.close()

    async def main():
        queue = await producer()
        for name, way in WAYS.items():
            with contextlib.ExitStack() as outage:
                outage.enter_context(site.outage())
                future = await queue.soon("g", "poison")
                ending = asyncio.create_task(end(outage))
                with pytest.raises(StatementError):
                    await way(future)
                await ending
            await (await queue.soon("g", name))

    site.refuse_poison()
    runner.run(main())
    assert site.events("g") == list(WAYS)


@pytest.mark.steady_clock
def test_cancel_says_whether_the_message_is_withdrawn(site, runner, producer):
    async def main():
        queue = await producer(max_batch=1)
        with site.outage():
            futures = [await queue.call("publish_soon", "g", n) for n in range(30)]
            await asyncio.wait([asyncio.wrap_future(futures[20])], timeout=0.1)
            await by_timeout(asyncio.shield(asyncio.wrap_future(futures[21])))
            waiting = asyncio.create_task(plain(asyncio.wrap_future(futures[22])))
            futures[23].add_done_callback(id)
            await asyncio.sleep(0)
            kept = [n for n, future in enumerate(futures) if not future.cancel()]
        await asyncio.wait([waiting])
        await queue.call("flush")
        assert [n for n in kept if n >= 20] == ([22] if queue.is_async else [20, 21, 22])
        return kept

    assert runner.run(main()) == site.events("g")


def test_the_argument_of_cancel_does_not_change_its_result(site, runner, producer):
    async def main():
        queue = await producer()
        with site.outage():
            for text in (None, "stop"):
                future = await queue.call("publish_soon", "g", text)
                waiting = asyncio.create_task(plain(asyncio.wrap_future(future)))
                await asyncio.sleep(0)
                # The futures of a blocking queue take no text.
                assert not (future.cancel(text) if queue.is_async else future.cancel())
                waiting.cancel()
                gathered = asyncio.gather(await queue.soon("g", text), return_exceptions=True)
                gathered.cancel(text)
                with pytest.raises(asyncio.CancelledError):
                    await gathered
        await queue.call("flush")

    runner.run(main())
    assert site.events("g") == [None, None, "stop", "stop"]


@pytest.mark.not_on("embedded", reason="a file has no reply that could be late")
def test_a_message_in_flight_cannot_be_cancelled(site, runner, producer):
    async def main():
        queue = await producer()
        rule = site.proxy.delay(match=contains("in flight"), reply=True)
        future = await queue.call("publish_soon", "g", "in flight")
        await asyncio.to_thread(rule.wait)
        assert not future.cancel()
        rule.release()
        assert await asyncio.wrap_future(future) == 1

    runner.run(main())
