"""An async program that ends without `close` stores its messages of `publish_soon`, once and in order."""

import os

import pytest

from tests.contract import exit_queues
from tests.contract.exit_queues import run_on
from tests.support.programs import run_program

pytestmark = pytest.mark.slow
queue = exit_queues.queue

START = """
import asyncio, json, sys, rqfast

async def connect(**options):
    return await rqfast.connect_async(sys.argv[1], **json.loads(sys.argv[2]), **options)

async def send(start=0, end=300, *, pause=0, **options):
    queue = await connect(max_batch=20, **options)
    for n in range(start, end):
        await queue.publish_soon("g", n)
        if pause and n % 20 == 0:
            await asyncio.sleep(pause)
    return queue

async def in_flight(start=0, end=300):
    await send(start, end, pause=0.0001)
    for _ in range(3):
        await asyncio.sleep(0)

async def not_awaited():
    queue = await connect(max_in_flight=10)
    for n in range(300):
        queue.publish_soon("g", n)

async def all_futures():
    queue = await connect(max_batch=20)
    return [await queue.publish_soon("g", n) for n in range(300)]

def close_at_result(loop, number):
    future = loop.run_until_complete(all_futures())[number]
    while not future.done():
        loop.call_soon(loop.stop)
        loop.run_forever()
    loop.close()
"""
PROGRAMS = {
    "nothing was sent": "asyncio.run(send())",
    "in flight": "asyncio.run(in_flight())",
    "no room": "asyncio.run(not_awaited())",
    "several runs": "for n in range(0, 300, 30): asyncio.run(in_flight(n, n + 30))",
    "uvloop": "import uvloop; uvloop.run(in_flight())",
    "stopped loop": "asyncio.new_event_loop().run_until_complete(in_flight())",
    "stopped loop without room": "asyncio.new_event_loop().run_until_complete(not_awaited())",
    "closed loop": "loop = asyncio.new_event_loop(); loop.run_until_complete(in_flight()); loop.close()",
    "closed uvloop": "import uvloop; on = uvloop.new_event_loop(); on.run_until_complete(in_flight()); on.close()",
    "closed between two batches": "close_at_result(asyncio.new_event_loop(), 0)",
    "closed after the last batch": "import gc; close_at_result(asyncio.new_event_loop(), -1); gc.collect()",
    "uvloop after the last batch": "import gc, uvloop; close_at_result(uvloop.new_event_loop(), -1); gc.collect()",
    "exception": """
async def main():
    await in_flight()
    raise LookupError
try:
    asyncio.run(main())
except LookupError:
    pass
""",
    "cancelled task that still publishes": """
async def task():
    queue = await send(0, 200, pause=0.0001)
    try:
        ready.set()
        await asyncio.Event().wait()
    finally:
        await queue.publish("g", 200)
        for n in range(201, 300):
            await queue.publish_soon("g", n)
async def main():
    global ready, running
    ready, running = asyncio.Event(), asyncio.create_task(task())
    await ready.wait()
asyncio.run(main())
""",
    "all tasks are cancelled again and again": """
async def main():
    queue, futures = await connect(), []
    for n in range(300):
        futures.append(await queue.publish_soon("g", n))
        if n % 10 == 0:
            await asyncio.sleep(n / 100_000)
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
    assert await asyncio.gather(*futures) == [message.seq for message in await queue.peek("g", 300)]
asyncio.run(main())
""",
    "loop in a daemon thread": """
import threading
loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()
asyncio.run_coroutine_threadsafe(send(), loop).result()
""",
    "child of multiprocessing": """
import multiprocessing
def child():
    asyncio.new_event_loop().run_until_complete(in_flight())
process = multiprocessing.get_context("fork").Process(target=child)
process.start()
process.join()
""",
}
ENDS = ["asyncio.run", "asyncio.new_event_loop().run_until_complete"]


def failures(errors):
    """Leave out aiohttp's report of the connections that the program has not closed."""
    starts = "Unclosed connector", "connections:", "connector:", "Unclosed client session", "client_session:"
    return [line for line in errors if not line.startswith(starts)]


@pytest.mark.parametrize("program", PROGRAMS)
def test_all_messages_are_stored(queue, tmp_path, program):
    if "uvloop" in program:
        pytest.importorskip("uvloop")
    if "multiprocessing" in program and not hasattr(os, "fork"):
        pytest.skip("forks")
    _, errors = run_on(queue, tmp_path, START + PROGRAMS[program])
    assert [message.event for message in queue.open().peek("g", 1000)] == list(range(300)), errors
    assert failures(errors) == []


ACKS = """
async def main():
    queue = await connect(ack_soon=True)
    for lease in await queue.claim_many(limit=50, visibility=600):
        await queue.ack(lease)
        await asyncio.sleep(0)
"""


@pytest.mark.parametrize("end", ENDS)
def test_all_acks_are_committed(queue, tmp_path, end):
    view = queue.open()
    view.publish_many((f"g{n}", n) for n in range(50))
    _, errors = run_on(queue, tmp_path, f"{START}{ACKS}{end}(main())")
    assert (view.stats().messages, failures(errors)) == (0, [])


LOCKED = """
import sqlite3
async def main():
    global other
    queue, other = await connect(timeout=0.2), sqlite3.connect(sys.argv[1])
    other.execute("BEGIN IMMEDIATE")
    for n in range(7):
        await queue.publish_soon("g", n)
"""


@pytest.mark.parametrize("end", ENDS)
def test_messages_that_cannot_be_stored_are_logged(tmp_path, end):
    _, errors = run_program(tmp_path, f"{START}{LOCKED}{end}(main())", str(tmp_path / "queue.db"), "{}")
    assert len([line for line in errors if "7 messages were not stored" in line and "locked" in line]) == 1, errors
