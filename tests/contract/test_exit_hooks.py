"""A program can publish while it exits, and its threads can outlive the main thread."""

import os

import pytest

import rqfast
from tests.contract import exit_queues
from tests.contract.exit_queues import run_on
from tests.support.programs import run_program

pytestmark = pytest.mark.slow
queue = exit_queues.queue

START = """
import atexit, functools, json, logging.handlers, sys, threading

def connect(**options):
    import rqfast
    return rqfast.connect(sys.argv[1], **json.loads(sys.argv[2]), **options)

shared = functools.cache(connect)

def send(queue, start=10):
    queue.publish("g", start)
    queue.publish_many(("g", n) for n in range(start + 1, start + 5))
    queue.publish_soon("g", start + 5).result()
    for n in range(start + 6, start + 10):
        queue.publish_soon("g", n)
"""
PROGRAMS = {
    "hook before the import": """
atexit.register(lambda: send(shared()))
send(shared(), 0)
""",
    "import in a hook": """
atexit.register(lambda: (send(shared(), 0), send(shared())))
""",
    "own queue in a hook": """
def hook():
    with connect() as queue:
        send(queue)
atexit.register(hook)
send(shared(), 0)
""",
    "async queue in a hook": """
import asyncio
async def hook():
    async with rqfast.connect_async(sys.argv[1], **json.loads(sys.argv[2])) as queue:
        await queue.publish_many(("g", n) for n in range(20))
atexit.register(lambda: asyncio.run(hook()))
import rqfast
""",
    "buffer of a log": """
class ToQueue(logging.handlers.BufferingHandler):
    def flush(self):
        records, self.buffer = self.buffer, []
        shared().publish_many(("g", record.args[0]) for record in records)

logging.getLogger("audit").addHandler(ToQueue(15))
for n in range(20):
    logging.getLogger("audit").warning("order %d", n)
""",
    "thread that a hook waits for": """
go = threading.Event()
thread = threading.Thread(target=lambda: go.wait() and send(shared()), daemon=True)
thread.start()
atexit.register(lambda: (go.set(), thread.join()))
send(shared(), 0)
""",
    "thread after the main thread": """
threading.Thread(target=lambda: (threading.main_thread().join(), send(shared(), 0), send(shared()))).start()
""",
}


def run(queue, folder, text):
    return run_on(queue, folder, START + text)


@pytest.mark.parametrize("program", PROGRAMS)
def test_all_messages_are_stored(queue, tmp_path, program):
    assert run(queue, tmp_path, PROGRAMS[program]) == ([], [])
    assert [message.event for message in queue.open().peek("g", 100)] == list(range(20))


def test_a_queue_that_the_user_has_closed_stays_closed(queue, tmp_path):
    _, errors = run(queue, tmp_path, 'atexit.register(lambda: shared().publish("g", 1)); shared().close()')
    assert errors[-1].endswith("Closed: this transport was closed") and queue.open().stats().messages == 0


def test_leases_that_a_hook_has_claimed_ahead_go_back(queue, tmp_path):
    view = queue.open()
    view.publish_many((f"g{n}", n) for n in range(5))
    hook = "late = connect(claim_ahead=5, ack_soon=True); atexit.register(lambda: late.ack(late.claim(visibility=600)))"
    assert run(queue, tmp_path, hook) == ([], [])
    assert [(lease.event, lease.attempts) for lease in view.claim_many(limit=9)] == [(n, 1) for n in range(1, 5)]


CONSUMERS = {
    "waiting claim": "shared().claim(wait=None, min_priority=4)",
    "waiting claim_many": "shared().claim_many(wait=None, min_priority=4)",
    "waiting async claim": "asyncio.run(wait())",
    "claim_ahead": "other = connect(claim_ahead=5); other.ack(other.claim(None, 600)); late(); other.claim(None, 600)",
    "async claim_ahead": "asyncio.run(ahead_async())",
    "ack": "lease = shared().claim(); late(); shared().ack(lease)",
    "dead_letter": "lease = shared().claim(); late(); shared().dead_letter(lease, 'the pool is closed')",
    "purge": "late(); shared().purge(everything=True)",
    "new queue": "late(); other = connect(); other.claim()",
}
DAEMON = """
import asyncio
is_ready, is_late = threading.Event(), threading.Event()
atexit.register(lambda: (is_late.set(), thread.join()))
import rqfast

def late():
    is_ready.set()
    is_late.wait()

def connect_async(**options):
    return rqfast.connect_async(sys.argv[1], **json.loads(sys.argv[2]), **options)

async def wait():
    async with connect_async() as queue:
        claim = queue.claim(wait=None, min_priority=4)
        is_ready.set()
        await claim

async def ahead_async():
    async with connect_async(claim_ahead=5) as queue:
        await queue.ack(await queue.claim(visibility=600))
        is_ready.set()
        while not is_late.is_set():
            await asyncio.sleep(0.01)
        await queue.claim(visibility=600)

def consume():
    global other
    try:
        {consumer}
    except rqfast.Closed:
        print("Closed")

shared()
thread = threading.Thread(target=consume, daemon=True)
thread.start()
# Nothing shows that a blocking claim has begun to wait. It must fail in either case.
is_ready.wait(0.3 if "shared().claim" in {consumer!r} and "wait=" in {consumer!r} else None)
"""


@pytest.mark.parametrize("consumer", CONSUMERS)
def test_a_daemon_thread_can_only_publish_after_the_hook(queue, tmp_path, consumer):
    view = queue.open()
    view.publish_many((f"g{n}", n) for n in range(5))
    assert run(queue, tmp_path, DAEMON.format(consumer=CONSUMERS[consumer])) == (["Closed"], [])
    stats = view.stats()
    assert (stats.messages, stats.dead) == (4 if "ahead" in consumer else 5, 0)
    if "ahead" in consumer:
        assert [lease.attempts for lease in view.claim_many(limit=9)] == [1] * 4


WORKER = """
is_running, is_late = threading.Event(), threading.Event()
atexit.register(lambda: (is_late.set(), thread.join()))
import rqfast
worker = rqfast.Worker(sys.argv[1], **json.loads(sys.argv[2]))

@worker.subscriber(concurrency=1, max_attempts=1, dead_letter=True)
def handle(event):
    print(event)
    is_running.set()
    is_late.wait()
    return rqfast.Dead("the pool is closed")

thread = threading.Thread(target=worker.run, daemon=True)
thread.start()
is_running.wait()
"""


def test_a_worker_in_a_daemon_thread_stops(queue, tmp_path):
    view = queue.open()
    view.publish_many((f"g{n}", n) for n in range(5))
    handled, errors = run(queue, tmp_path, WORKER)
    assert (handled, view.stats().messages, view.stats().dead) == (["0"], 5, 0)
    assert not [line for line in errors if "Traceback" in line], errors


COPY = """
import atexit, shutil, sys
atexit.register(shutil.copy, sys.argv[1].removeprefix("sqlite:///"), "saved.db")
"""
WRITERS = {
    "before the hook": "send(shared(), 0); send(shared())",
    "async": """
import asyncio, rqfast
async def main():
    global queue
    queue = await rqfast.connect_async(sys.argv[1], **json.loads(sys.argv[2]))
    for n in range(20):
        await queue.publish_soon("g", n)
asyncio.run(main())
""",
    "hook before the import": "atexit.register(lambda: (send(shared()), shared().flush())); send(shared(), 0)",
    "buffer of a log": PROGRAMS["buffer of a log"],
}


@pytest.mark.parametrize("queue", ["embedded", "hub on file"], indirect=True)
@pytest.mark.parametrize("writer", WRITERS)
def test_a_later_hook_copies_all_messages_without_the_log(queue, tmp_path, writer):
    assert run_on(queue, tmp_path, COPY + START + WRITERS[writer]) == ([], [])
    with rqfast.connect(tmp_path / "saved.db", queue=queue.options["queue"]) as saved:
        assert [message.event for message in saved.peek("g", 100)] == list(range(20))


OWN_SERVER = """
from rqfast.devserver import DevServer
import rqfast

server = DevServer()
server.start()
atexit.register(server.close)

@atexit.register
def hook():
    with rqfast.connect(server.url) as queue:
        print(queue.publish("g", 1))
"""


def test_a_dev_server_of_the_program_answers_its_hooks(tmp_path):
    assert run_program(tmp_path, START + OWN_SERVER) == (["1"], [])


CHILD = """
import os
queue = connect()
if not (pid := os.fork()):
    atexit._clear()
    send(queue, 0)
    queue.flush()
    os._exit(0)
assert os.waitpid(pid, 0)[1] == 0
"""


@pytest.mark.skipif(not hasattr(os, "fork"), reason="forks")
def test_a_child_that_drops_the_exit_hooks_keeps_its_queue(queue, tmp_path):
    run(queue, tmp_path, CHILD)
    assert queue.open().stats().messages == 10
