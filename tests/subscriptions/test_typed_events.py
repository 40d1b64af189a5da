"""An event reaches a handler that is annotated with its type."""

from collections.abc import Sequence
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Generic, Literal, NewType, NotRequired, TypedDict, TypeVar
from uuid import UUID

import msgspec
import pydantic
import pytest
from pydantic import BaseModel, Field

import rqfast
from tests.support.typed_events import DAY, ID, Computed, Crossed, Initialized, Order, delivered, row_of

UserId = NewType("UserId", UUID)


class Basket(BaseModel):
    all_orders: list[Order] = Field(validation_alias="allOrders")


class Wrapped(Order, strict=False):
    @pydantic.model_validator(mode="wrap")
    @classmethod
    def check(cls, value, handler):
        return handler(value)


@pydantic.dataclasses.dataclass
class Checked:
    order_id: int = Field(alias="orderId")


@dataclass
class Price:
    amount: Decimal
    weight: float = 0.5


@dataclass
class Tree:
    user: UserId
    pair: tuple[int, time, Price]
    orders: dict[str, Order]
    children: "Sequence[Tree]"


LEAF = Tree(UserId(ID), (2**70, time(8, 30), Price(Decimal("10.50"))), {"a": Order(orderId=1)}, [])


@pytest.mark.parametrize(
    "event",
    [
        Order(orderId=1),
        Basket(allOrders=[Order(orderId=1)]),
        Crossed(_id=1, id=2),
        Computed(net=2),
        Initialized(orderId=1),
        Wrapped(orderId=1),
        Checked(orderId=1),
        Tree(LEAF.user, LEAF.pair, {}, [LEAF]),
        ID,
        Decimal("0.10"),
    ],
    ids=lambda event: type(event).__name__,
)
def test_an_event_arrives_as_it_was(event):
    assert repr(delivered(event, type(event))) == repr([event])


def test_a_generic_dataclass_arrives_with_its_arguments():
    Item = TypeVar("Item")

    @dataclass
    class Page(Generic[Item]):
        first: Item
        others: dict[str, list[Item | None]]

    page = Page(Price(Decimal("1.10")), {"a": [Price(Decimal(2)), None]})
    assert repr(delivered(page, Page[Price])) == repr([page])
    assert delivered(Page(ID, {}), Page[UUID]) == [Page(ID, {})]
    assert delivered(Page(ID, {}), Page) == [Page(str(ID), {})]


def test_a_generic_dataclass_without_arguments_keeps_all_fields():
    @dataclass
    class Envelope[Body: pydantic.BaseModel, Id = UUID]:
        body: Body
        id: Id

    assert delivered(Envelope({"total": 30}, ID), Envelope) == [Envelope({"total": 30}, ID)]


def test_a_list_arrives_as_a_tuple():
    assert delivered([Price(Decimal(1))], tuple[Price, ...]) == [(Price(Decimal(1)),)]


def test_json_of_other_programs():
    assert delivered({"orderId": 1}, Order) == delivered({"order_id": 1}, Order) == [Order(orderId=1)]
    assert delivered({"_id": 1, "id": 2}, Crossed) == [Crossed(_id=1, id=2)]
    [price] = delivered(b'{"amount": 12345678901234567.10, "weight": 0.1}', Price)
    assert (str(price.amount), price.weight) == ("12345678901234567.10", 0.1)
    assert delivered({"amount": "much"}, Price) == delivered(7, UUID) == []


def test_the_stored_form():
    assert delivered([Decimal("1.10"), Order(orderId=1)], bytes) == [b'["1.10",{"order_id":1,"day":"2026-01-02"}]']


def test_numpy():
    numpy = pytest.importorskip("numpy")
    event = [numpy.int64(2**62 + 1), numpy.float32(0.1), numpy.float64(0.5), numpy.True_, numpy.eye(2, dtype=int).T]
    assert delivered(event, bytes) == [b"[4611686018427387905,0.1,0.5,true,[[1,0],[0,1]]]"]
    with pytest.raises(TypeError, match="timedelta64"):
        delivered(numpy.timedelta64(1, "ns"), bytes)


def test_msgspec():
    kind = msgspec.defstruct("Item", [("item_id", UUID)], rename="camel")
    assert delivered(kind(ID), kind) == [kind(ID)]


Line = make_dataclass("Line", [("sku", str)])
type Json = int | float | str | bool | list[Json] | dict[str, Json] | None


class Stock(TypedDict):
    left: NotRequired[int]


Size = Enum("Size", {"SMALL": "s"})
Answer = Enum("Answer", {"UNKNOWN": ""})
STRICT = [date, datetime, time, Decimal, UUID, Size]


@pytest.mark.parametrize(
    ("kind", "sent", "expected"),
    [
        (list[int], [" -3 ", "007", "3.0", str(2**70 + 1)], [-3, 7, 3, 2**70 + 1]),
        (tuple[float, ...], ["3", ".5", "2E-3", "-Infinity"], (3.0, 0.5, 0.002, float("-inf"))),
        (list[float], [1, 1.5, 2**60], [1.0, 1.5, 2.0**60]),
        (list[bool], ["false", "TRUE", "0", "t", "No"], [False, True, False, True, False]),
        (list[float | int | None], ["", "1", "1.5"], [None, 1, 1.5]),
        (dict[str, set[int]] | None, {"1": ["2"]}, {"1": {2}}),
        (tuple[str, int, date], ["1", "1", DAY], ("1", 1, DAY)),
        (tuple[int, str], ["1", "2"], (1, "2")),
        (list[int | Literal["all"]], ["3", "all"], [3, "all"]),
        (list[Line | None], ["", None], [None, None]),
        (Annotated[NewType("Count", int), []], "3", 3),
        (Stock, {"left": "3"}, {"left": 3}),
        *[(list[kind | None], ["", " ", None], [None] * 3) for kind in STRICT],
        (Answer | None, "", Answer.UNKNOWN),
        (date | None, " 2026-01-02 ", date(2026, 1, 2)),
        (datetime, "2026-01-02t03:04z ", datetime(2026, 1, 2, 3, 4, tzinfo=UTC)),
        (Decimal | None, " 1.10 ", Decimal("1.10")),
        (UUID, f" {UUID(int=255)} ".upper(), UUID(int=255)),
        (Price, {"amount": "1.10", "weight": "2"}, Price(Decimal("1.10"), 2.0)),
    ],
)
def test_text_becomes_the_annotated_type(kind, sent, expected):
    [row] = delivered({"cell": sent}, row_of(kind))
    assert repr(row.cell) == repr(expected)


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        (Any, [None, 1.5, True, [1], "3"]),
        (object, [None, {"a": 1}]),
        (dict, [{"1": None, "a": ["3"]}]),
        (int | str, ["3", "", 3]),
        (int | float | bool, [1, 1.0, True]),
        (Literal["a"] | str, ["a", "b"]),
        (list[int] | list[str], [["1"], [1], []]),
        (list[float] | list[int], [[1], [1.0]]),
        (dict[int, int] | dict[str, int], [{"1": 1}]),
        (Json, [{"a": [1, 1.0, "1", True, None, {"b": []}]}, ""]),
    ],
)
def test_a_value_of_the_declared_type_arrives_unchanged(kind, values):
    [row] = delivered({"cell": values}, row_of(list[kind]))
    assert repr(row.cell) == repr(values)


@pytest.mark.parametrize(
    ("kind", "texts"), [(int, ["abc", "", "1.5", "1.000", "1_0"]), (float, ["1,5", "1e999"]), (bool | None, ["2"])]
)
def test_other_text_is_undecodable(kind, texts, caplog):
    for text in texts:
        assert delivered(text, kind) == delivered({"cell": text}, row_of(kind)) == []
    assert "the payload must be" in caplog.text and "field Row.cell must be" in caplog.text


@pytest.mark.parametrize("kind", STRICT)
def test_a_wrong_value_is_reported_with_its_field_and_without_its_text(kind, caplog):
    private = "4111-x"
    for annotation, value, got in [
        (kind, "", "empty text"),
        (kind | None, private, "other text"),
        (list[kind] | None, [""], "empty text"),
        (kind, None, "NoneType"),
    ]:
        caplog.clear()
        assert delivered({"cell": value}, row_of(annotation)) == []
        assert "cannot convert field Row.cell: expected" in caplog.text and f"got {got}" in caplog.text
        assert private not in caplog.text


@pytest.mark.parametrize(("kind", "value"), [(timedelta, timedelta(1)), (bytes, b"a"), (list[bytes], [b"a"])])
def test_an_unsupported_field_is_named_and_the_advice_works(kind, value):
    with pytest.raises(rqfast.ConfigError, match=r"field Row\.cell: .*pydantic model") as caught:
        delivered({}, row_of(kind))
    assert "dataclass" not in str(caught.value)
    model = pydantic.create_model("Row", cell=(kind, ...))
    assert delivered(model(cell=value), model) == [model(cell=value)]


def test_the_context_as_the_first_parameter():
    def job(ctx: rqfast.Context): ...

    worker = rqfast.Worker(":memory:")
    for declare in (worker.every("@daily"), worker.subscriber()):
        with pytest.raises(rqfast.ConfigError, match="Context must be the second parameter"):
            declare(job)


def test_a_job_without_an_event_must_take_none():
    worker = rqfast.Worker(":memory:")

    def job(options: dict): ...

    def lenient(options: dict | None): ...

    with pytest.raises(rqfast.ConfigError, match="job 'job' has no event="):
        worker.every("@daily")(job)
    worker.every("@daily", event={})(job)
    worker.every("@daily")(lenient)
    assert [one.name for one in worker.subscriptions] == ["job", "lenient"]
