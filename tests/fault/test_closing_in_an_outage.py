"""Closing during an outage leaves no task and no socket behind, because the loop may stop right afterwards."""

import asyncio
import gc
import threading
import warnings
from contextlib import ExitStack

import pytest

import rqfast
from tests.support.ports import HOST
from tests.support.proxy import Proxy
from tests.support.script import run_python
from tests.support.views import CALL_SECONDS, queue_name

pytestmark = [pytest.mark.slow, pytest.mark.steady_clock]

LOOKUP, REFRESH, REQUEST = "rqfast: who leads", "rqfast: where the nodes are", "rqfast: request"

# It needs a process of its own, because Python warns about the tasks of the closed loop when it frees them.
CLOSE_AFTER_ITS_LOOP = """
import asyncio, sys, rqfast

async def start_to_read():
    queue = await rqfast.connect_async(sys.argv[1], queue=sys.argv[2], hub=False, timeout=60)
    queue.stats()
    await asyncio.sleep(0)
    return queue

async def close():
    await queue.close()

loop = asyncio.new_event_loop()
queue = loop.run_until_complete(start_to_read())
loop.close()
asyncio.run(close())
"""


@pytest.fixture
def proxies(dev_server):
    """Three addresses of one server."""
    with ExitStack() as stack:
        proxies = [stack.enter_context(Proxy(HOST, dev_server.port)) for _ in range(3)]
        for proxy in proxies:
            proxy.addresses = {f"{HOST}:{dev_server.port}": f"{HOST}:{proxies[0].port}"}
        yield proxies


def url_of(proxies):
    return "http://" + ",".join(f"{HOST}:{proxy.port}" for proxy in proxies)


def vanish(proxies):
    """End all connections, and answer no new one. A lookup of the leader then holds sockets that are connecting."""
    for proxy in proxies:
        proxy.vanish()
        proxy.cut_all()


def running_tasks():
    return {task.get_name() for task in asyncio.all_tasks()}


@pytest.mark.parametrize(
    ("running", "discover"),
    [({LOOKUP}, True), ({LOOKUP, REFRESH}, True), ({REQUEST}, False)],
    ids=["lookup", "refresh", "read"],
)
def test_no_task_outlives_close(proxies, running, discover):
    options = {"queue": queue_name(), "hub": False, "timeout": CALL_SECONDS, "discover": discover}

    async def script():
        async with rqfast.connect_async(url_of(proxies), **options) as queue:
            await queue.publish("g", 1)
            vanish(proxies)
            stats = queue.stats()
            while not running <= running_tasks():
                assert not stats.done()
                await asyncio.sleep(0.01)
        assert asyncio.all_tasks() == {asyncio.current_task()}
        assert isinstance(stats.exception(), rqfast.Closed)

    asyncio.run(script())


def test_closing_on_a_second_loop_ends_a_read_of_the_first(proxies):
    async def start_to_read():
        queue = await rqfast.connect_async(url_of(proxies), queue=queue_name(), hub=False, timeout=CALL_SECONDS)
        for proxy in proxies:
            proxy.down()
        stats = queue.stats()
        while LOOKUP not in running_tasks():
            assert not stats.done()
            await asyncio.sleep(0)
        # The lookup uses up the idle connections. aiohttp could not close them from another loop.
        while LOOKUP in running_tasks():  # noqa: ASYNC110
            await asyncio.sleep(0)
        return queue, stats

    async def close():
        await queue.close()

    with asyncio.Runner() as first:
        queue, stats = first.run(start_to_read())
        asyncio.run(close())
        with pytest.raises(rqfast.Closed):
            first.get_loop().run_until_complete(stats)


def test_closing_works_after_the_loop_of_a_read_was_closed(dev_server, tmp_path):
    done = run_python(tmp_path, "-c", CLOSE_AFTER_ITS_LOOP, dev_server.url, queue_name())
    assert done.returncode == 0, done.stderr


def test_a_dropped_transport_warns_only_about_itself(proxies, caplog):
    others = set(threading.enumerate())
    queue = rqfast.connect(url_of(proxies), queue=queue_name(), hub=False, timeout=5)
    [thread] = [one for one in set(threading.enumerate()) - others if one.name == "rqfast-loop"]
    vanish(proxies)
    with pytest.raises(rqfast.Unavailable):
        queue.stats()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        del queue
        gc.collect()
        thread.join(CALL_SECONDS)
        gc.collect()
    assert not thread.is_alive()
    assert ["was not closed" in str(one.message) for one in caught] == [True]
    assert "Task was destroyed" not in caplog.text
