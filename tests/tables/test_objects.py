"""A dataclass or a subclass of a built-in type is stored with all that it shows, or is refused."""

import enum
from collections import Counter, OrderedDict, UserList, defaultdict
from dataclasses import dataclass, field
from typing import Literal

import numpy as np
import orjson
import pydantic
import pytest
from multidict import MultiDict
from starlette.datastructures import QueryParams

import rqfast
from rqfast.testing import TestWorker
from tests.support.typed_events import delivered
from tests.tables.stored import refusal, stored


@dataclass
class Created:
    order: int
    kind: Literal["created"] = field(default="created", init=False)


@dataclass
class Shipped:
    order: int
    kind: Literal["shipped"] = field(default="shipped", init=False)


@dataclass(slots=True)
class Event:
    order: int


@dataclass
class Paid(Event):
    cents: int


class Euros:
    """A descriptor that keeps cents under the name of its field."""

    def __get__(self, owner, kind):
        return 0 if owner is None else vars(owner)["price"] // 100

    def __set__(self, owner, euros):
        vars(owner)["price"] = 100 * euros


@dataclass
class Priced:
    price: Euros = Euros()


@dataclass
class Shared:
    people: int
    each: int = field(init=False, default=property(lambda self: 12 // self.people))


@pydantic.dataclasses.dataclass(config={"extra": "forbid"})
class Checked:
    order: int
    kind: str = field(default="checked", init=False)


@dataclass
class Bag(dict):
    owner: str


@dataclass
class Late:
    first: int = field(init=False)
    second: int = 2


@dataclass(slots=True)
class LateSlots:
    first: int = field(init=False)
    second: int = 2


class Lines(UserList, list):
    pass


class Lazy(dict):
    def __getitem__(self, name):
        return super().__getitem__(name)()


class Dotted(dict):
    __getattr__ = dict.get


class Name(str):
    def __str__(self):
        return "only for display"


class Number(int):
    pass


class Labeled(str, enum.Enum):  # noqa: UP042
    def __new__(cls, value):
        member = str.__new__(cls)
        member._value_ = value
        return member

    OPEN = "open"


def changed(value, **attributes):
    vars(value).update(attributes)
    return value


def reordered():
    value = OrderedDict(a=1, b=2)
    value.move_to_end("a")
    return value


TYPED = [
    (Created(1), '{"order":1,"kind":"created"}'),
    (Paid(1, 250), '{"order":1,"cents":250}'),
    (Priced(3), '{"price":3}'),
    (Shared(3), '{"people":3,"each":4}'),
    (Checked(1), '{"order":1,"kind":"checked"}'),
    (Bag("ann"), '{"owner":"ann"}'),
    (Labeled.OPEN, '"open"'),
]
OTHERS = [
    (changed(Created(1), note="x", _cache=1), '{"order":1,"kind":"created","note":"x"}'),
    (LateSlots(), '{"second":2}'),
    (Lines([1, 2]), "[1,2]"),
    (Lazy(a=lambda: 1), '{"a":1}'),
    (Dotted(a=1), '{"a":1}'),
    (reordered(), '{"b":2,"a":1}'),
    ({Name("a"): {Labeled.OPEN: Number(2**70)}}, f'{{"a":{{"open":{2**70}}}}}'),
]


@pytest.mark.parametrize(("value", "text"), TYPED + OTHERS)
def test_each_way_to_publish_stores_the_whole_value(value, text):
    with rqfast.connect(":memory:") as queue:
        queue.publish("first", 0)
        queue.ack(queue.claim(), publish=[("g", value)])
        queue.publish("g", value)
        queue.publish_soon("g", value).result()
        queue.publish_many([("g", value)])
        queue.publish_many([value], group=lambda _: "g")
        queue.publish("g", {"in": [value]})
        queue.publish("g", [2**70, value])
        assert [one.raw for one in queue.peek("g")] == [text] * 5 + [f'{{"in":[{text}]}}', f"[{2**70},{text}]"]


@pytest.mark.parametrize("value", [value for value, _ in TYPED])
def test_a_typed_handler_gets_it(value):
    assert delivered(value, type(value)) == [value]


def test_a_tag_chooses_the_member_of_a_union():
    assert delivered(Shipped(1), Created | Shipped) == [Shipped(1)]


def test_a_handler_computes_a_field_that_cannot_be_set():
    assert delivered({"people": 3, "each": 5}, Shared) == [Shared(3)]


def test_a_step_keeps_all_fields():
    worker, results = rqfast.Worker(":memory:"), []

    @worker.subscriber()
    def handle(event, ctx):
        results.append(ctx.step("pay", lambda: Paid(1, 250)))

    with TestWorker(worker, timeout=60) as test:
        test.publish("g", 1)
    assert results == [{"order": 1, "cents": 250}]


@pytest.mark.parametrize(
    "value",
    [
        Event(1),
        rqfast.Lease(1, "g", {"a": 1}),
        Late(),
        changed(Late(), first=1),
        changed(Late(), note="x", first=1, _cache=1),
        [Name("ann"), Number(7), enum.IntEnum("Level", "LOW").LOW, enum.StrEnum("Size", "SMALL").SMALL],
        [OrderedDict(b=1, a=2), defaultdict(list, a=[1]), Counter("abb"), changed(Dotted(a=1), items=2)],
    ],
)
def test_values_that_orjson_writes_whole_keep_its_bytes(value):
    """The digests of running imports were made from these bytes."""
    assert stored([("g", value)]) == [("g", orjson.dumps(value).decode())]


@dataclass
class Page(list):
    number: int


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        (Shared(0), "reading the field 'each' of Shared raised ZeroDivisionError"),
        (Paid(b"x", 1), "bytes in the field 'v.order'"),
        (Paid(float("inf"), 1), "infinite number in the field 'v.order'"),
        (Page(1), "Page in the field 'v'"),
        (QueryParams("a=1&a=2"), "'a' occurs twice in the field 'v'"),
        (MultiDict([("a", 1), ("a", 2)]), "'a' occurs twice in the field 'v'"),
        ({Labeled.OPEN: 1, "open": 2}, "'open' occurs twice in the field 'v'"),
        ({1: 2}, "key must be str in the field 'v'"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_a_refusal_names_row_and_field(value, cause):
    text = refusal([{"g": 1}, {"g": 1, "v": value, "gap": None}], stored_before=1, group="g")
    assert "row 1: " in text and cause in text


@pytest.mark.skipif(np.longdouble().itemsize == 8, reason="a longdouble is a float here")
def test_a_longdouble_loses_no_digits():
    assert stored([np.longdouble(["0.1", "nan", "2"])], group=lambda _: "g") == [("g", "[0.1,null,2.0]")]
    assert "more digits than a float in the field 'v'" in refusal([("g", {"v": np.longdouble(1) / 3})])


def test_the_option_encode_gets_subclasses_as_they_are():
    row, seen = {"g": Name("a"), "n": Number(1), "state": Labeled.OPEN, "lines": Lines()}, []
    with rqfast.connect(":memory:", encode=lambda event: seen.append(event) or "{}") as queue:
        queue.publish_many([row], group="g")
    assert all(seen[0][name] is value for name, value in row.items())
