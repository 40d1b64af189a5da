"""Ordinary programs: they end without `flush`, fork, use gevent, press Ctrl-C, and handle errors."""

import asyncio
import contextlib
import gc
import json
import os
import signal
import subprocess
import sys
import time
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

import rqfast
from tests.producers.site import TIMEOUT
from tests.support.cluster import wait_until
from tests.support.command import COMMAND, SECONDS, environment
from tests.support.script import run_python
from tests.support.views import queue_name, run_async

pytestmark = pytest.mark.slow

posix = pytest.mark.skipif(os.name != "posix", reason="needs fork or signals")

START = """
import asyncio, json, multiprocessing, sys, rqfast
URL, OPTIONS = sys.argv[1], json.loads(sys.argv[2])

def wait_for_outage():
    print(flush=True)
    sys.stdin.readline()

def publish(queue):
    for n in range(1000):
        queue.publish_soon("g", n)
"""
ENDINGS = {
    "exit": "queue = rqfast.connect(URL, **OPTIONS); wait_for_outage(); publish(queue)",
    "dropped": "queue = rqfast.connect(URL, **OPTIONS); wait_for_outage(); publish(queue); del queue",
    "exception": """
with rqfast.connect(URL, **OPTIONS) as queue:
    wait_for_outage(); publish(queue); sys.exit(0)
""",
    "async": """
async def main():
    queue = await rqfast.connect_async(URL, **OPTIONS)
    wait_for_outage(); publish(queue); await asyncio.sleep(0.01)
asyncio.run(main())
""",
    "stopped loop": """
async def main():
    queue = await rqfast.connect_async(URL, **OPTIONS)
    wait_for_outage(); publish(queue); await asyncio.sleep(0.01)
asyncio.new_event_loop().run_until_complete(main())
""",
    "child": """
def child():
    queue = rqfast.connect(URL, **OPTIONS)
    print(flush=True); open(inherited).readline(); publish(queue); kept.append(queue)
import os
kept, inherited = [], os.dup(0)
process = multiprocessing.get_context("fork").Process(target=child)
process.start(); process.join()
""",
}


@pytest.mark.parametrize("ending", [pytest.param(name, marks=[posix] * (name == "child")) for name in ENDINGS])
def test_an_implicit_close_says_how_many_messages_were_not_stored(site, ending):
    command = [sys.executable, "-c", START + ENDINGS[ending], site.url, json.dumps(site.options(timeout=TIMEOUT))]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, text=True, **pipes) as process:
        process.stdout.readline()
        with site.outage():
            errors = process.communicate("\n", SECONDS)[1]
    said = "1000 of 1000 calls in the background failed" if ending == "exception" else "1,000 messages were not stored"
    assert errors.count(said) == 1, errors


@posix
@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
def test_a_child_does_not_wait_for_the_messages_of_its_parent(site, tmp_path):
    script = f"""
import os, rqfast
with rqfast.connect({site.url!r}, **{site.options(max_batch=1)!r}) as queue:
    futures = [queue.publish_soon("g", n) for n in range(200)]
    if os.fork() == 0:
        queue.flush()
        try:
            futures[-1].result()
        except rqfast.OutcomeUnknown:
            pass
        queue.publish_many(("child", n) for n in range(3))
    else:
        assert os.wait()[1] == 0
"""
    ran = run_python(tmp_path, "-W", "ignore::DeprecationWarning", "-c", script)
    assert (ran.returncode, ran.stderr) == (0, "")
    assert (site.events("g"), site.events("child")) == (list(range(200)), [0, 1, 2])


GEVENT = """
from gevent import monkey
monkey.patch_all()
import asyncio, json, os, sys, gevent, rqfast

def produce(group):
    queue.publish(group, 0)
    assert queue.publish_soon(group, 1).result() > 0
    queue.publish_soon(group, 2)
    queue.flush()
    queue.publish_many((group, gevent.sleep(0.05) or n) for n in (3, 4))
    assert queue.stats().messages >= 5
    # This is how Django decides whether its ORM may be used.
    assert asyncio._get_running_loop() is None

for turn in "ab":
    with rqfast.connect(sys.argv[1], **json.loads(sys.argv[2])) as queue:
        gevent.joinall([gevent.spawn(produce, f"{turn}{n}") for n in range(10)], raise_error=True)

with rqfast.connect(sys.argv[1], **json.loads(sys.argv[2]), max_batch=1) as queue:
    for n in range(50):
        queue.publish_soon("parent", n)
    if hasattr(os, "fork") and os.fork() == 0:
        gevent.sleep(0.5)
        os._exit(0)
    queue.flush()
    gevent.sleep(0.6)
"""


LATE_PATCH = """
import json, sys, rqfast
from gevent import monkey

with rqfast.connect(sys.argv[1], **json.loads(sys.argv[2])) as queue:
    for n in range(60):
        if n == int(sys.argv[3]):
            monkey.patch_all(thread=False, select=False)  # This is what `import grequests` does.
        queue.publish("g", n)
"""


@pytest.mark.parametrize("calls", ["0", "30"])
def test_a_queue_closes_after_a_late_patch_by_gevent(dev_server, tmp_path, calls):
    pytest.importorskip("gevent")
    options = {"queue": queue_name(), "hub": False}
    ran = run_python(tmp_path, "-W", "ignore", "-c", LATE_PATCH, dev_server.url, json.dumps(options), calls)
    assert (ran.returncode, ran.stderr) == (0, "")
    with rqfast.connect(dev_server.url, **options) as queue:
        assert [one.event for one in queue.peek("g", 100)] == list(range(60))


def test_greenlets_of_gevent_see_no_event_loop(site, tmp_path):
    pytest.importorskip("gevent")
    ran = run_python(tmp_path, "-W", "ignore", "-c", GEVENT, site.url, json.dumps(site.options()))
    assert (ran.returncode, ran.stderr) == (0, "")
    assert (site.count(), site.events("b9"), site.events("parent")) == (150, list(range(5)), list(range(50)))


CALLS = {
    "read": lambda queue: queue.limits(),
    "result": lambda queue: queue.publish_soon("g", 1).result(),
    "callback": lambda queue: queue.publish_soon("g", 1).add_done_callback(id),
    "flush": lambda queue: (queue.publish_soon("g", 1), queue.flush()),
}


@pytest.mark.parametrize("name", CALLS)
def test_ctrl_c_at_any_line_leaves_the_connection_working(site, name):
    """The lines of the standard library count too, because its Conditions stay locked."""

    def interrupt_at(line):
        left = line

        def trace(frame, event, _):
            nonlocal left
            if event == "line" and (left := left - 1) < 0:
                raise KeyboardInterrupt
            return trace

        before = sys.gettrace()
        # The collector would run finalizers of other tests' objects here, and Python ignores their exceptions.
        gc.disable()
        sys.settrace(trace)
        try:
            CALLS[name](queue)
        except KeyboardInterrupt:
            pass
        finally:
            sys.settrace(before)
            gc.enable()
        return left < 0

    def interrupt_each_line():
        # An interrupt at the end of an `except` block leaves its exception in `sys.exc_info()`. A generator has its
        # own, so the errors of later tests do not show it as their context.
        line = 0
        while interrupt_at(line):
            yield
            line += 1

    with rqfast.connect(site.url, **site.options()) as queue, ThreadPoolExecutor(1) as other:
        CALLS["flush"](queue)
        flushes = [other.submit(CALLS["flush"], queue).result(SECONDS) for _ in interrupt_each_line()]
    assert len(flushes) > 10


FAILING = {
    "publish": lambda queue, lease: queue.publish("g", "poison"),
    "with_statements": lambda queue, lease: queue.publish("g", 1, with_statements=[["INSERT INTO nowhere VALUES(1)"]]),
    "atomic": lambda queue, lease: queue.publish_many([("g", "poison")], atomic=True),
    "publish_many": lambda queue, lease: queue.publish_many([("g", "poison")]),
    "ack": lambda queue, lease: queue.ack(lease),
    "ack with messages": lambda queue, lease: queue.ack(lease, publish=[("g", 1)]),
    "extend": lambda queue, lease: queue.extend(lease, 1),
    "claim": lambda queue, lease: queue.claim(ack=lease),
    "claim_many": lambda queue, lease: queue.claim_many(ack=[lease, lease]),
}


class Local:
    """A local variable of a caller."""


def test_failed_calls_keep_nothing_of_their_callers(site, mode):
    def fail(call):
        local = Local()
        alive[local] = call
        with contextlib.suppress(rqfast.RqfastError):
            FAILING[call](queue, lease)
            pytest.fail(call)

    async def fail_async():
        async def one(call):
            local = Local()
            alive[local] = call
            with contextlib.suppress(rqfast.RqfastError):
                await FAILING[call](queue, lease)
                pytest.fail(call)

        async with rqfast.connect_async(site.url, **site.options()) as queue:
            for call in FAILING:
                await one(call)

    site.refuse_poison()
    alive, lease = weakref.WeakKeyDictionary(), rqfast.Lease(1, "g", None, "gone")
    if mode == "tasks":
        run_async(fail_async())
    else:
        with rqfast.connect(site.url, **site.options()) as queue:
            for call in FAILING:
                fail(call)
        del queue
    gc.collect()
    assert list(alive.values()) == []


@posix
@pytest.mark.not_on("hub on file", "dev server", "one node", reason="each outage takes the command's 10 seconds")
@pytest.mark.parametrize("end", ["the outage", "a signal"])
def test_the_command_waits_through_an_outage_while_it_reads_a_pipe(site, tmp_path, end):
    command = [*COMMAND, "publish", "--url", site.direct, "--queue", site.queue, "--group-field", "g"]
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, env=environment(tmp_path), bufsize=0, **pipes) as process:
        process.stdin.write(b'{"g":"g","n":1}\n')
        wait_until("the first line", site.count, SECONDS)
        with site.outage():
            process.stdin.write(b'{"g":"g","n":2}\n')
            assert b"1 call waits" in process.stderr.readline()
            time.sleep(0.5)
            if end == "a signal":
                process.send_signal(signal.SIGTERM)
                process.wait(SECONDS)
        errors = process.communicate(timeout=SECONDS)[1]
    if end == "a signal":
        assert (process.returncode, site.count()) == (130, 1) and errors.endswith(b"with the input after line 1\n")
    else:
        assert (process.returncode, site.count()) == (0, 2)


@posix
@pytest.mark.not_on("hub on file", "dev server", "one node", reason="each outage takes the command's 10 seconds")
def test_the_first_line_of_a_resumed_pipe_can_arrive_in_an_outage(site, tmp_path):
    command = [*COMMAND, "publish", "--url", site.direct, "--queue", site.queue, "--group-field", "g"]
    command += ["--resume", tmp_path / "progress"]
    # This is more than a pipe holds, so writing it ends only after the command has begun to read.
    first = b'{"g":"g","n":1,"text":"%s"}' % (b"x" * 500_000)
    subprocess.run(command, env=environment(tmp_path), input=first + b"\n", check=True, timeout=SECONDS)
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen(command, env=environment(tmp_path), bufsize=0, **pipes) as process:
        process.stdin.write(first)
        with site.outage():
            process.stdin.write(b'\n{"g":"g","n":2}\n')
            assert b"1 call waits" in process.stderr.readline()
        process.communicate(timeout=SECONDS)
    assert (process.returncode, [event["n"] for event in site.events("g")]) == (0, [1, 2])


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("is_abrupt", [False, True])
def test_closing_on_another_loop_stores_what_the_first_one_left(tmp_path, is_abrupt):
    async def first():
        queue = await rqfast.connect_async(tmp_path / "q.db", max_batch=1)
        for n in range(100):
            await queue.publish_soon("g", n)
        return queue

    async def second():
        await queue.close()

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        queue = (loop.run_until_complete if is_abrupt else asyncio.run)(first())
    asyncio.run(second())
    with rqfast.connect(tmp_path / "q.db") as reader:
        assert [message.event for message in reader.peek("g", 200)] == list(range(100))


def test_closing_from_outside_the_loop(tmp_path):
    async def publish():
        await queue.publish_soon("g", 1)

    queue = rqfast.AsyncSqliteTransport(tmp_path / "q.db")
    with contextlib.closing(asyncio.new_event_loop()) as loop:
        asyncio.set_event_loop(loop)
        try:
            loop.run_until_complete(publish())
            loop.run_until_complete(queue.close())
        finally:
            asyncio.set_event_loop(None)
    with rqfast.connect(tmp_path / "q.db") as reader:
        assert reader.stats().messages == 1
