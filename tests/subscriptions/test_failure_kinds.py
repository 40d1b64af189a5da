"""Return values that are no outcome, a lack of memory, and the context variables of a failure."""

from __future__ import annotations

import asyncio
import contextvars
import logging
import subprocess
import sys

import orjson
import pytest

import rqfast
from rqfast import Ack, Context, Dead, Drop, Retry, RetryAfter
from tests.subscriptions.crashing import capped
from tests.subscriptions.workers import burst, fill, kit
from tests.support.place import run


def returning(value, is_plain, is_batch):
    def plain(event):
        return value

    async def waits(event):
        return value

    handler = plain if is_plain else waits
    handler.__annotations__ = {"event": list if is_batch else int}
    return handler


each_way = pytest.mark.parametrize(
    "options", [{}, {"run": 5}, {"timeout": 60}, {"batch": 4}, {"batch": 4, "run": 4}], ids=str
)


@each_way
@pytest.mark.parametrize("is_plain", [False, True])
@pytest.mark.parametrize("value", [True, {"status": "sent"}, 0, "", [], [7, 8, 9], Ack, Drop], ids=repr)
def test_a_handler_that_returns_a_value_has_succeeded(embedded_place, options, is_plain, value):
    run(fill(embedded_place, 2, 1))
    counts = run(burst(embedded_place, returning(value, is_plain, "batch" in options), **options))
    assert (counts.claimed, counts.dropped if value is Drop else counts.acked, counts.failed) == (2, 2, 0)


MISTAKES = {
    "False": False,
    "the class Retry": Retry,
    "the class RetryAfter": RetryAfter,
    "the class Dead": Dead,
    "the class OSError": OSError,
    "no disk": OSError("no disk"),
    "generator": (n for n in range(3)),
    "map": map(print, range(3)),
    "a dict with OSError": {"a": OSError()},
    "a dict_values with Retry": {"a": Retry()}.values(),
}


@each_way
@pytest.mark.parametrize("cause", MISTAKES)
def test_false_and_obvious_mistakes_are_failures(options, cause):
    with kit(returning(MISTAKES[cause], True, "batch" in options), **capped(3), **options) as test:
        test.publish("a", 1)
        [dead] = test.transport.dead_letters()
        assert (len(test.handled), test.counts.acked) == (3, 0) and cause in dead.error


def test_a_coroutine_that_was_not_awaited_is_a_failure():
    forgotten = asyncio.sleep(0)
    with kit(returning(forgotten, False, False), **capped(1)) as test:
        test.publish("a", 1)
        assert "returned a coroutine" in test.transport.dead_letters()[0].error
    forgotten.close()


@pytest.mark.parametrize("value", [(Retry(60),), [1, OSError()]], ids=repr)
def test_an_outcome_or_an_error_inside_a_value_is_not_ignored(value):
    with kit(lambda event: value, **capped(1)) as test:
        test.publish("a", 1)
        assert (test.counts.acked, test.counts.dead) == (0, 1)


def test_effects_and_steps_commit_with_a_returned_value():
    async def handle(event, ctx: Context):
        async def send():
            await asyncio.sleep(0.01)
            ctx.publish(("mails", "from a step"))

        tasks.append(asyncio.create_task(ctx.step("send", send)))
        ctx.publish(("mails", "from the handler"))
        return {"status": "sent"}

    tasks = []
    with kit(handle, group="a", transactional=True) as test:
        test.publish("a", 1)
        test.assert_handled(outcomes=[Ack()])
        assert [one.event for one in test.peek("mails")] == ["from a step", "from the handler"]


def test_a_value_from_on_error_does_not_acknowledge():
    with kit(lambda event: 1 / 0, on_error=lambda *_: True) as test:
        test.publish("a", 1)
        assert [one.outcome for one in test.settled] == ["Retry"]


@pytest.mark.parametrize("batch", [None, 4])
def test_a_decoder_without_memory_is_retried(batch):
    is_full = True

    def decode(text):
        if is_full:
            raise MemoryError
        return text

    def handle_list(events: list):
        pass

    with kit(
        handle_list if batch else print, batch=batch, decode=decode, on_undecodable=Drop(), max_attempts=2
    ) as test:
        test.publish("a", 1)
        is_full = False
        test.advance(31)
        assert [one.outcome for one in test.settled] == ["Retry", "Ack"]


@pytest.fixture(params=["text", "numbers"])
def large(request):
    """Return a function that makes an event with this many bytes, which needs far more memory to parse."""
    if request.param == "numbers":
        return lambda size: [0] * (size // 2)
    if orjson.__version__.startswith("3.10."):
        pytest.skip("this orjson needs little memory for a text")
    return lambda size: "x" * size


LITTLE_MEMORY = """
import resource, sys, rqfast

class Squeeze(rqfast.Hooks):
    def claimed(self, event):
        used = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
        resource.setrlimit(resource.RLIMIT_AS, (used + (30 << 20), resource.RLIM_INFINITY))

    def handled(self, event):
        resource.setrlimit(resource.RLIMIT_AS, (resource.RLIM_INFINITY,) * 2)

worker = rqfast.Worker(sys.argv[1], hooks=[Squeeze()])
worker.subscriber(max_attempts=5, dead_letter=True)(lambda event: None)
worker.run(burst=True)
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads its size from /proc")
def test_a_parser_without_memory_is_retried(tmp_path, large):
    with rqfast.connect(tmp_path / "queue.db") as queue:
        queue.publish("g", large(15_000_000))
        done = subprocess.run([sys.executable, "-c", LITTLE_MEMORY, tmp_path / "queue.db"], capture_output=True)
        assert b"not enough memory to decode" in done.stderr
        assert (queue.stats().retrying, queue.dead_letters()) == (1, [])


@pytest.mark.parametrize("is_plain", [False, True])
@pytest.mark.parametrize("how", ["raises", "returns False", "is refused"])
@pytest.mark.parametrize("options", [{}, {"run": 5}, {"timeout": 60}, {"batch": 4}, {"batch": 4, "run": 4}], ids=str)
def test_a_failure_is_reported_with_the_variables_of_its_handler(embedded_place, caplog, options, how, is_plain):
    request, inherited, seen = contextvars.ContextVar("request", default=()), [], []

    def work(contexts):
        inherited.extend(request.get())
        request.set([ctx.id for ctx in contexts])
        assert how != "raises"
        return how == "is refused" and Ack(with_statements=[["SELECT json('broken')"]])

    def plain_list(events: list, contexts):
        return work(contexts)

    async def async_list(events: list, contexts):
        return work(contexts)

    async def async_one(event, ctx):
        await asyncio.sleep(0)
        return work([ctx])

    def note_line(record):
        if record.levelno == logging.ERROR:
            seen.append(("log", record.seq in request.get()))
        return True

    def on_error(error, ctx):
        seen.append(("on_error", ctx.id in request.get()))

    handlers = (async_list, plain_list) if "batch" in options else (async_one, lambda event, ctx: work([ctx]))
    run(fill(embedded_place, 8, 4))
    with caplog.filtering(note_line):
        run(burst(embedded_place, handlers[is_plain], backoff=600, on_error=on_error, concurrency=2, **options))
    assert set(seen) == {("log", True), ("on_error", True)} and inherited == []


LITTLE_MEMORY_FOR_REPLIES = """
import json, resource, sys, rqfast
from rqfast.backends.hub import connection

connection.MAX_SILENCE = 60  # As in `use_hub`.
worker = rqfast.Worker(sys.argv[1], visibility=600, **json.loads(sys.argv[2]))

@worker.subscriber(max_attempts=5, dead_letter=True)
async def squeeze(event):
    used = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
    resource.setrlimit(resource.RLIMIT_AS, (used + (125 << 20), resource.RLIM_INFINITY))

worker.run(burst=True)
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads its size from /proc")
def test_a_reply_that_needs_much_memory_is_no_outage(place, large):
    with rqfast.connect(place.url, **place.options) as queue:
        queue.publish_many([("g", "small"), ("g", large(12_000_000))])
        command = [sys.executable, "-c", LITTLE_MEMORY_FOR_REPLIES, place.url, orjson.dumps(place.options)]
        done = subprocess.run(command, capture_output=True)
        assert b"not enough memory to decode" in done.stderr and b"cannot claim" not in done.stderr, (
            done.stderr.decode()
        )
        assert (queue.stats().retrying, queue.dead_letters()) == (1, [])


LITTLE_MEMORY_FOR_ORJSON = """
import resource
from rqfast._core import decode_reply

body = b'{"results":[{"values":[["%s"]]}]}' % (b"x" * 15_000_000)
used = int(open("/proc/self/statm").read().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (used + (42 << 20), resource.RLIM_INFINITY))
[result], _ = decode_reply(body)
print(len(result["values"][0][0]))
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="reads its size from /proc")
def test_a_reply_is_read_with_less_memory_than_any_orjson_needs():
    assert subprocess.check_output([sys.executable, "-c", LITTLE_MEMORY_FOR_ORJSON]) == b"15000000\n"
