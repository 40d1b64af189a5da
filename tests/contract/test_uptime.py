"""Nothing depends on the origin of the monotonic clock, which Python does not define."""

import pytest

from tests.support.script import run_python

PROGRAM = """
import asyncio, faulthandler, sys, time

faulthandler.dump_traceback_later(60, exit=True)
real, url = time.monotonic, sys.argv[1]
shift = float(sys.argv[2]) - real()
time.monotonic = lambda: real() + shift

import rqfast
from rqfast.devserver import DevServer


def blocking(url):
    with rqfast.connect(url) as queue:
        assert queue.claim() is None and queue.claim(wait=0.01) is None
        queue.publish_soon("a", 1).result()
        queue.publish_many(("a", n) for n in (2, 3))
        queue.nack(queue.claim(prefix="a"), 0.05)
        lease = queue.claim(wait=30)
        assert (lease.event, lease.attempts) == (1, 2)
        queue.ack(lease)


async def in_tasks(url):
    async with rqfast.connect_async(url) as queue:
        lease = await queue.claim(ack=await queue.claim())
        assert lease.event == 3 and await queue.claim(ack=lease) is None
        await queue.publish("expires", 0, expires=0.01)
        while not await queue.dead_letters():
            assert await queue.claim(prefix="other", wait=0.05) is None

        await queue.publish("b", 4)
        worker, events = rqfast.Worker(url, visibility=3), []

        @worker.subscriber(max_attempts=5, dead_letter=True)
        async def waits_for_a_renewal(event):
            until = (await queue.groups())[0].until
            while (await queue.groups())[0].until == until:
                await asyncio.sleep(0.05)
            events.append(event)

        counts = await worker.serve(burst=True)
        assert events == [4] and counts.acked == 1 and counts.extended


with DevServer() as server:
    url = server.url if url == "http" else url
    blocking(url)
    asyncio.run(in_tasks(url))
"""


@pytest.mark.slow
@pytest.mark.parametrize("uptime", [-86_400, 0, 4e9])
@pytest.mark.parametrize("url", ["queue.db", "http"])
def test_calls_timers_and_workers_run_at_any_uptime(tmp_path, url, uptime):
    ran = run_python(tmp_path, "-c", PROGRAM, url, str(uptime))
    assert ran.returncode == 0, ran.stderr
