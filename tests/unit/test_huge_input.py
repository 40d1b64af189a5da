"""Input past a limit is refused before it is copied, and an endless iterable is not read to its end."""

import asyncio
import tracemalloc
from collections import OrderedDict
from dataclasses import make_dataclass
from enum import Enum
from itertools import count, repeat
from typing import Annotated, Any

import pytest

import rqfast
from rqfast import Ack, Dead, InvalidMessage

msgspec, np, pydantic = map(pytest.importorskip, ["msgspec", "numpy", "pydantic"])

LIMIT = 16 << 20
Box = make_dataclass("Box", ["v"])
Struct = msgspec.defstruct("Struct", ["v"])


class Model(pydantic.BaseModel):
    v: Any


class Text(str):
    __slots__ = ()


@pytest.fixture
def queue():
    with rqfast.connect(":memory:") as queue:
        queue.publish("g", 1)
        yield queue


@pytest.fixture(scope="module")
def huge():
    # Python encodes a text with such a character only on demand, so that copy would be seen too.
    return "é" * (LIMIT + (1 << 20))


def refusal_without_copy(call):
    tracemalloc.start()
    try:
        with pytest.raises((InvalidMessage, rqfast.PublishIncomplete)) as caught:
            call()
        assert tracemalloc.get_traced_memory()[1] < LIMIT // 2
    finally:
        tracemalloc.stop()
    assert len(str(caught.value)) < 1000
    return str(caught.value)


EVENTS = {
    "text": (lambda text: text, ""),
    "bytes": (str.encode, ""),
    "key": (lambda text: {text: 1}, ""),
    "nested": (lambda text: {"a": 1, "v": [0, text]}, "'v[1]'"),
    "subclass": (lambda text: OrderedDict(v=Text(text)), "'v'"),
    "enum": (lambda text: [Enum("Texts", {"ONE": text}).ONE], "'[0]'"),
    "dataclass": (lambda text: {"w": Box(text)}, "'w.v'"),
    "model": (lambda text: Model(v=[text]), "'v[0]'"),
    "bytes in a model": (lambda text: Model(v=text.encode()), "'v'"),
    "struct": (lambda text: [Struct(text)], "'[0].v'"),
    "few wide characters": (lambda text: "\N{GRINNING FACE}" * (LIMIT // 3), ""),
    "array": (lambda text: {"v": np.broadcast_to(0.5, 10**9)}, "'v'"),
}


@pytest.mark.parametrize("name", EVENTS)
def test_a_huge_event(queue, huge, name):
    make, path = EVENTS[name]
    event = make(huge)
    text = refusal_without_copy(lambda: queue.publish("g", event))
    assert "event must have at most 16,777,216 bytes" in text and path in text


def test_a_small_value_with_huge_json(queue):
    with pytest.raises(InvalidMessage, match="at most 16,777,216 bytes"):
        queue.publish("g", [[[0] * 30_000] * 30_000] * 30_000)


CALLS = {
    "group": lambda queue, lease, text: queue.publish(text, 1),
    "key": lambda queue, lease, text: queue.publish("g", 1, key=text),
    "dedup_id": lambda queue, lease, text: queue.publish("g", 1, dedup_id=text),
    "header": lambda queue, lease, text: queue.publish("g", 1, headers={"a": text}),
    "name of a header": lambda queue, lease, text: queue.publish("g", 1, headers={text: 1}),
    "publish_many": lambda queue, lease, text: queue.publish_many([("g", text)]),
    "row": lambda queue, lease, text: queue.publish_many([{"g": 1, "v": text}], group="g"),
    "ack": lambda queue, lease, text: queue.ack(lease, publish=[("g", text)]),
    "step": lambda queue, lease, text: queue.save_step(lease, "step", [text]),
    "parameter": lambda queue, lease, text: queue.ack(lease, with_statements=[["SELECT ?", text]]),
    "statement": lambda queue, lease, text: queue.ack(lease, with_statements=[[text]]),
    "script": lambda queue, lease, text: rqfast.Database(queue).execute(text),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_huge_argument(queue, huge, name):
    lease = queue.claim()
    assert "must " in refusal_without_copy(lambda: CALLS[name](queue, lease, huge))
    queue.ack(lease)
    assert queue.stats().messages == 0


def test_a_huge_blob(queue):
    blob = bytearray(LIMIT + 1)
    assert "together" in refusal_without_copy(lambda: queue.publish("g", 1, with_statements=[["SELECT ?", blob]]))


def test_a_huge_reason_is_cut(queue, huge):
    assert Dead(huge).reason == huge[: 1 << 16]
    queue.dead_letter(queue.claim(), huge)
    assert queue.dead_letters()[0].reason == huge[: 1 << 15]


@pytest.mark.parametrize("character", ["x", "\N{GRINNING FACE}"], ids=["narrow", "wide"])
def test_an_event_at_the_limit_is_stored(queue, character):
    event = [character * ((LIMIT - len('[""]')) // len(character.encode()))]
    queue.publish("large", event)
    assert len(queue.peek("large")[0].raw.encode()) == LIMIT


def test_a_model_may_exclude_or_shorten_a_huge_field(queue, huge):
    class Report(pydantic.BaseModel):
        unsent: str = pydantic.Field(huge, exclude=True)
        size: Annotated[str, pydantic.PlainSerializer(len)] = huge

    class Summary(pydantic.BaseModel):
        size: Annotated[str, pydantic.PlainSerializer(len, when_used="json")] = huge

    queue.publish("report", [Report(), Summary()])
    assert queue.peek("report")[0].event == [{"size": len(huge)}] * 2


# -- iterables ----------------------------------------------------------------------------------------------------


def endless(item, most):
    """Repeat an item. A call that reads too many fails the test, and does not fill the memory."""
    yield from repeat(item, most)
    pytest.fail(f"more than {most} items were read")


BIG = "x" * (1 << 20)

ENDLESS = {
    "ack": lambda queue, lease: queue.ack(lease, publish=endless(("g", 1), 5001)),
    "ack of large events": lambda queue, lease: queue.ack(lease, publish=endless(("g", Box(BIG)), 130)),
    "ack_many": lambda queue, lease: queue.ack_many([lease], publish=endless(("g", 1), 5001)),
    "statements": lambda queue, lease: queue.ack(lease, with_statements=endless(["SELECT ?", BIG], 17)),
    "Ack": lambda queue, lease: Ack(publish=endless(rqfast.Message("g", Model(v=BIG)), 130)),
    "statements of Ack": lambda queue, lease: Ack(with_statements=endless(["SELECT ?", BIG], 130)),
    "statements of Dead": lambda queue, lease: Dead("why", with_statements=endless(["SELECT ?", BIG], 130)),
    "leases": lambda queue, lease: queue.nack_many(endless(lease, 5_000_000)),
    "seqs": lambda queue, lease: queue.drop_dead_letters(endless(1, 5_000_000)),
}


@pytest.mark.parametrize("name", ENDLESS)
def test_an_endless_iterable(queue, name):
    lease = queue.claim()
    with pytest.raises(InvalidMessage):
        ENDLESS[name](queue, lease)
    queue.ack(lease, publish=(("next", n) for n in range(3)))
    assert [message.event for message in queue.peek("next")] == [0, 1, 2]


def test_an_endless_async_iterable():
    async def messages():
        for n in count():
            assert n <= 5000
            yield "g", n

    async def main():
        async with rqfast.connect_async(":memory:") as queue:
            with pytest.raises(InvalidMessage, match="more than one request holds"):
                await queue.publish_many(messages(), atomic=True)
            assert (await queue.stats()).messages == 0

    asyncio.run(main())
