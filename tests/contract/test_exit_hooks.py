"""A program can publish while it exits, and its threads can outlive the main thread."""

import json
import os
import socket

import pytest

from tests.support.backends import ENGINES
from tests.support.programs import run_program
from tests.support.views import Queue, queue_name

pytestmark = pytest.mark.slow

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
    assert queue.stats().messages == start + 6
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
        assert (await queue.stats()).messages == 20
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


@pytest.fixture(params=["embedded", pytest.param("one node", marks=pytest.mark.cluster), "hub on file"])
def queue(request):
    if request.param.startswith("hub") and not hasattr(socket, "AF_UNIX"):
        pytest.skip("a hub needs Unix sockets")
    found = Queue(request.param, "sync", ENGINES[request.param](request), queue_name())
    found.open()
    yield found
    found.close()


def run(queue, folder, text):
    # With a name, the program needs a lookup.
    return run_program(folder, START + text, queue.url.replace("127.0.0.1", "localhost"), json.dumps(queue.options))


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
    hook = "atexit.register(lambda: late.ack(late.claim(visibility=600))); late = connect(claim_ahead=5, ack_soon=True)"
    assert run(queue, tmp_path, hook) == ([], [])
    assert [(lease.event, lease.attempts) for lease in view.claim_many(limit=9)] == [(n, 1) for n in range(1, 5)]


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
