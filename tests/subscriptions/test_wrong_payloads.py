"""If a message does not fit the annotation of its handler, an error says where, without a value."""

import enum
import ipaddress
import math
import traceback
import zoneinfo
from collections.abc import Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Literal, NamedTuple
from uuid import UUID

import msgspec
import pydantic
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from pydantic import BaseModel, Field
from pydantic_core import PydanticCustomError
from typing_extensions import TypedDict

from rqfast.observe.otel import Tracing
from tests.support.typed_events import NUMBER, SECRET, delivered, outcomes, row_of, shows_a_value


class Size(enum.Enum):
    SMALL = "s"

    @classmethod
    def _missing_(cls, value):
        return cls[value]


@dataclass
class Line:
    sku: str
    count: int = 1
    day: date | None = None


@dataclass
class Computed:
    total: int = field(init=False, default=0)
    day: date = field(init=False, default=date.min)
    score: float = field(init=False, default=math.nan)
    tags: set[str] = field(init=False, default_factory=set)
    pause: timedelta = field(init=False, default=timedelta(1))


@pytest.mark.parametrize(
    ("name", "sent", "expected"),
    [
        ("total", "3", 3),
        ("total", "", 0),
        ("day", "2026-01-02", date(2026, 1, 2)),
        ("day", None, date.min),
        ("score", 1.5, 1.5),
        ("tags", ["a"], {"a"}),
        ("pause", None, timedelta(1)),
    ],
)
def test_fields_without_init(name, sent, expected):
    [got] = delivered({name: sent}, Computed)
    assert getattr(got, name) == expected


@dataclass
class Deleted:
    id: int


@dataclass
class Moved:
    id: int
    day: date


@dataclass
class Created:
    kind: Literal["created"]
    lines: list[Line]
    currency: Literal["EUR"] = "EUR"
    state: Literal["new", "paid"] = "new"
    prices: dict[str, Decimal] = field(default_factory=dict)


@dataclass
class Shipped:
    kind: Literal["shipped"]
    lines: list[Line]
    currency: str
    state: str


def test_a_smaller_class_gets_only_what_was_meant_for_it():
    for more in ({"day": None}, {"day": ""}, {"added_later": 1}):
        assert delivered({"id": 1} | more, Deleted | Moved) == [Deleted(1)]
    fallback = make_dataclass("Other", [("kind", str)])
    assert delivered({"kind": "created", "lines": 7}, Created | fallback) == [fallback("created")]
    event = {"id": 1, "day": "never"}
    for keeps_all in (pydantic.create_model("Open", __config__={"extra": "allow"}), pydantic.RootModel[dict]):
        assert [one.model_dump() for one in delivered(event, Moved | keeps_all)] == [event]


@pytest.mark.parametrize(
    ("kind", "sent", "expected"),
    [(set[str], ["a"], {"a"}), (dict[int, str], {"7": "a"}, {7: "a"}), (float, "nan", math.nan)],
)
def test_a_class_that_cannot_be_published_keeps_its_fields_in_a_union(kind, sent, expected):
    larger = make_dataclass("Larger", [("id", int), ("more", kind)])
    assert repr(delivered({"id": 1, "more": sent}, Deleted | larger)) == repr([larger(1, expected)])
    assert delivered({"id": 1}, Deleted | larger) == [Deleted(1)]
    assert delivered({"cell": [{"id": 1, "more": sent}]}, row_of(list[Deleted] | list[larger])) == []


class TooMany(Exception):
    def __init__(self, count):
        self.count = count

    def __str__(self):
        return f"{self.count} is over the limit"


LIMIT = 34


def check(how, text):
    """Refuse a value in one of the ways in which a user's code does."""
    if how == "says" and text == SECRET:
        raise ValueError(f"the code must be known, got {text.upper()!r}")
    if how == "chains":
        try:
            int(text[:4])
        except ValueError:
            error = LookupError("no such code")
            error.add_note(text)
            raise error  # noqa: B904 - the first error has the value
    if how == "joins":
        raise ValueError(f"{text.replace(' ', '')} and user_{text[:5]} have over {LIMIT} letters")
    if how == "nests":
        Cash(type="cash", number=text)
    if how == "counts":
        raise TooMany(int(text))
    return {"fine": text}[how if how == "fine" else text]


@dataclass
class Coupon:
    how: str
    code: str

    def __post_init__(self):
        check(self.how, self.code)


class CouponStruct(msgspec.Struct):
    how: str
    code: str

    def __post_init__(self):
        check(self.how, self.code)


class CouponModel(BaseModel):
    how: str
    code: str

    @pydantic.field_validator("code")
    @classmethod
    def is_known(cls, code, info):
        if info.data["how"] == "custom":
            raise PydanticCustomError("coupon", f"{code} has expired")
        return check(info.data["how"], code)


class Card(BaseModel, extra="forbid"):
    type_: Literal["card"] = Field(alias="type")
    number: int = Field(0, le=9)
    id: UUID | None = None
    zone: zoneinfo.ZoneInfo | None = None
    address: ipaddress.IPv4Address | None = None
    limits: dict[str, int] = {}


class Cash(BaseModel):
    type_: Literal["cash"] = Field(alias="type")
    number: int


class Payment(BaseModel):
    method: Card | Cash = Field(discriminator="type_")


class Started(msgspec.Struct, tag=True, forbid_unknown_fields=True):
    size: Literal["s", 7] = "s"


class Stopped(msgspec.Struct, tag=True):
    size: int = 0


class Short(msgspec.Struct, tag=True, array_like=True):
    size: Literal["s"]


Pair = NamedTuple("Pair", [("left", int), ("right", int)])  # noqa: UP014
Stock = TypedDict("Stock", {"left": int})  # noqa: UP013
CREATED, CARD, MAIL = {"kind": "created", "lines": []}, {"type": "card"}, f"{SECRET}@example.com"
WRONG_ORDERS = [
    (CREATED | {"lines": [{"sku": "a"}, {"sku": SECRET, "day": SECRET}]}, "ValueError: ", "(at lines[1].day)"),
    (CREATED | {"lines": [{"sku": "a", "count": SECRET}]}, "Line.count must be a whole number", "(at lines[0].count)"),
    (CREATED | {"lines": [{"count": NUMBER}]}, "TypeError: ", "sku is missing (at lines[0])"),
    (CREATED | {"lines": [NUMBER]}, "got int (at lines[0])"),
    (CREATED | {"lines": SECRET}, "field Created.lines"),
    (CREATED | {"prices": {MAIL: SECRET}}, "(at prices[...])"),
    (CREATED | {"prices": [SECRET]}, "field Created.prices"),
]
WRONG_CARDS = [
    (CARD | {"number": SECRET}, "ValidationError: 1 validation error", "number\n  Input should be a valid integer"),
    (CARD | {"number": NUMBER}, "number\n  Input should be less than or equal to 9"),
    (CARD | {"id": SECRET}, "id\n  Input should be a valid UUID, ... "),
    (CARD | {"zone": SECRET}, "zone\n"),
    (CARD | {"address": SECRET}, "address\n  Input is not a valid IPv4 address"),
    (CARD | {"limits": {MAIL: SECRET}}, "limits."),
    (CARD | {"numbr": SECRET, MAIL: 1}, "numbr\n  Extra inputs"),
]
WRONG_STARTS = [
    ({"type": "Started", "size": SECRET}, "ValidationError: ", "`$.size`"),
    ({"type": "Started", "size": NUMBER}, "`$.size`"),
    ({"type": "Started", "sise": SECRET}, "unknown field `sise`"),
    ({"type": "Started", MAIL: 1}, "unknown field"),
    ({"type": SECRET}, "type"),
]
WRONG_COUPONS = [
    ([{"how": "says", "code": SECRET}], "the code must be known, got '...'", "0"),
    ([{"how": "chains", "code": SECRET}], "LookupError: no such code", "(at [0])"),
    ([{"how": "counts", "code": str(NUMBER)}], "TooMany: ... is over the limit", "(at [0])"),
    ([{"how": "joins", "code": f"{SECRET} a b\nUlm"}], "... and user_... have over 34 letters"),
    ([{"how": "looks", "code": SECRET}], "KeyError: ", "(at [0])"),
]
WRONG = {
    "dataclass": (Created, WRONG_ORDERS),
    "union": (
        Shipped | Created,
        [
            *WRONG_ORDERS,
            (CREATED | {"state": SECRET}, "field Created.state"),
            (CREATED | {"currency": SECRET, "state": "new"}, "field Created.currency"),
            (CREATED | {"lines": [{"sku": NUMBER}]}, "(at lines[0].sku)"),
            (CREATED | {"kind": SECRET}, "field kind: expected a value of Literal['shipped', 'created']"),
        ],
    ),
    "larger class": (Deleted | Moved, [({"id": 1, "day": SECRET}, "field Moved.day")]),
    "model": (Card, WRONG_CARDS),
    "models": (Cash | Card, [*WRONG_CARDS, ({"type": SECRET}, "field type_: expected")]),
    "inner model": (row_of(list[Card]), [({"cell": [CARD, CARD | {"number": SECRET}]}, "cell.1.number\n")]),
    "discriminator": (Payment, [({"method": {"type": SECRET}}, "method\n  Input tag '...' found")]),
    "struct": (Started, WRONG_STARTS),
    "structs": (Stopped | Started, WRONG_STARTS),
    "array struct": (Sequence[Stopped | Short], [([["Short", SECRET]], "`$[1]` (at [0])")]),
    "own check": (
        Sequence[Coupon],
        [*WRONG_COUPONS, ([{"how": "says", "code": SECRET}], "(in Coupon.__post_init__, line")],
    ),
    "model in a check": (CouponModel, [({"how": "nests", "code": SECRET}, "code.number\n")]),
    "own check in a union": (Sequence[Coupon | Deleted], WRONG_COUPONS),
    "own check of a struct": (Sequence[CouponStruct], WRONG_COUPONS),
    "own check of a model": (
        Sequence[CouponModel],
        [*WRONG_COUPONS, ([{"how": "custom", "code": SECRET}], "has expired")],
    ),
    "enum": (row_of(Size), [({"cell": SECRET}, "field Row.cell")]),
    "named tuple": (row_of(Pair), [({"cell": [1, 2, NUMBER]}, "Row.cell must have at most 2 items")]),
    "tuple": (row_of(tuple[int, date]), [({"cell": [NUMBER]}, "Row.cell must have 2 items")]),
    "long tuple": (row_of(tuple[int, ...]), [({"cell": {SECRET: 1}}, "Row.cell must be a JSON array")]),
    "object as a tuple": (tuple[str, str], [({"payee": SECRET, "payer": "b"}, "declare a NamedTuple")]),
    "text as a set": (row_of(set[str]), [({"cell": SECRET}, "Row.cell must be a JSON array, got other text")]),
    "Literal": (row_of(Literal["buy", "sell"]), [({"cell": SECRET}, "Row.cell: expected a value of Literal['buy',")]),
    "null": (row_of(str), [({"cell": None}, "Row.cell must be text", "add | None to the annotation")]),
    "series": (tuple[float, ...], [([1.5, one], "(at [1])") for one in (True, 2**53 + 1, 10**400, None)]),
    "bare dict": (dict, [([SECRET], "the payload must be a JSON object, got list")]),
    "keys": (
        row_of(dict[int, str]),
        [
            ({"cell": {SECRET: "a"}}, "the keys of field Row.cell must be values of int"),
            ({"cell": {str(NUMBER): "a", f"0{NUMBER}": "b"}}, "field Row.cell must have different keys"),
        ],
    ),
    "no init": (
        Computed,
        [({"total": SECRET}, "field Computed.total"), ({"pause": NUMBER}, "field Computed.pause", "pass decode=")],
    ),
    "no init and no value": (
        make_dataclass("Row", [("cell", int, field(init=False))]),
        [({"cell": None}, "field Row.cell")],
    ),
    "set": (row_of(set), [({"cell": [[SECRET]]}, "field Row.cell")]),
    "TypedDict": (
        Sequence[Stock],
        [([{SECRET: 1}], "left is missing (at [0])"), ([{"left": SECRET}], "(at [0].left)")],
    ),
    "Unix time": (row_of(date), [({"cell": "1701011200"}, "ISO 8601")]),
    "offset": (row_of(datetime), [({"cell": "2026-01-02+02:00"}, "ISO 8601")]),
}


@pytest.mark.parametrize(("kind", "cases"), WRONG.values(), ids=WRONG)
def test_an_error_says_where_and_shows_no_value(kind, cases, tmp_path, caplog):
    spans, provider = InMemorySpanExporter(), TracerProvider()
    provider.add_span_processor(SimpleSpanProcessor(spans))
    tracing = Tracing(tracer_provider=provider)
    errors, letters = outcomes(tmp_path / "q.db", kind, [event for event, *_ in cases], tracing)
    traces = [span.to_json() for span in spans.get_finished_spans()]
    assert len(letters) == sum("exception.stacktrace" in one for one in traces) == len(cases)
    for error, (_, *texts) in zip(errors, cases, strict=True):
        assert all(text in f"{type(error).__name__}: {error}" for text in texts), error
        assert any(str(error) in letter for letter in letters)
    tracebacks = ["".join(traceback.format_exception(error)) + repr(error) for error in errors]
    assert not [text for text in (caplog.text, *letters, *traces, *tracebacks) if shows_a_value(text)]


def test_hooks_get_the_error_of_pydantic(tmp_path):
    [error], _ = outcomes(tmp_path / "q.db", Card, [CARD | {"number": NUMBER}])
    assert isinstance(error, pydantic.ValidationError)
    [line] = error.errors()
    assert (line["type"], line["loc"], line["ctx"]) == ("less_than_equal", ("number",), {"le": 9})


def test_hooks_get_an_own_error_without_a_value_as_it_is(tmp_path):
    def refuse(self):
        raise TooMany("this")

    [error], _ = outcomes(tmp_path / "q.db", make_dataclass("Row", [], namespace={"__post_init__": refuse}), [{}])
    assert type(error) is TooMany
