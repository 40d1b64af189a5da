"""A handler gets what was published, converted as the manual says. Otherwise an error says where, without a value."""

import dataclasses
import enum
import ipaddress
import json
import random
import traceback
import types
import typing
import zoneinfo
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, make_dataclass
from datetime import date, datetime, time
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NewType
from uuid import UUID

import msgspec
import numpy as np
import pydantic
import pytest
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from pydantic import BaseModel, Field
from pydantic_core import PydanticCustomError
from typing_extensions import TypeAliasType, TypedDict, is_typeddict

import rqfast
from rqfast.observe.otel import Tracing
from tests.support.selection import size
from tests.support.typed_events import delivered, row_of

SECRET, NUMBER = "Xyzzy", 41117777


class Errors(rqfast.Hooks):
    def __init__(self):
        self.by_group = {}

    def handled(self, event):
        self.by_group[event.group] = event.error


def outcomes(path, kind, events, *hooks):
    """Return what the handler or the hooks got for each event, and the texts of the dead letters."""
    errors, found = Errors(), {}
    worker = rqfast.Worker(path, hooks=[errors, *hooks])

    @worker.subscriber(max_attempts=1, dead_letter=True)
    async def handle(message: kind, ctx: rqfast.Context):
        found[ctx.group] = message

    with rqfast.connect(path) as queue:
        queue.publish_many((str(at), json.dumps(event).encode()) for at, event in enumerate(events))
        worker.run(burst=True)
        letters = queue.dead_letters(limit=len(events))
    results = [found[group] if group in found else errors.by_group[group] for group in map(str, range(len(events)))]
    return results, [f"{one.error}\n{one.traceback}" for one in letters]


def shows_a_value(text):
    return SECRET.lower()[:4] in text.lower() or str(NUMBER) in text


class Name(str):
    pass


class Count(int):
    pass


class Weight(float):
    pass


class Size(enum.Enum):
    SMALL = "s"

    @classmethod
    def _missing_(cls, value):
        return cls[value]


DAY, ID = "2026-01-02", str(UUID(int=7))
SCALARS = [None, True, 0, 7, NUMBER, 2**70 + 1, 7.0, 1.5, 1e300, "", "7", "1.5", "true", "s", "14:30", DAY, ID, SECRET]
SCALARS += ["1701011200123", int("1" * 32)]
# For each annotation, the values that the manual converts.
NUMBERS = {repr(one): one for one in (0, 7, NUMBER, 7.0, 1.5, 1e300, True)} | {"'7'": 7, "'1.5'": 1.5}
LONG = {"'1701011200123'": 1701011200123}
HUGE = {repr(one): one for one in (2**70 + 1, int("1" * 32))}
WHOLE = {key: one for key, one in (NUMBERS | LONG).items() if one == int(one)}
CONVERTED = {
    int: {"'7'": 7} | LONG,
    float: {"'7'": 7.0, "'1.5'": 1.5, "'1701011200123'": 1701011200123.0},
    bool: {"'true'": True},
    str: {},
    Any: {},
    Literal["s", 7]: {},
    NewType("Id", int): {"'7'": 7} | LONG,
    date: {repr(DAY): date(2026, 1, 2)},
    datetime: {repr(DAY): datetime(2026, 1, 2)},
    time: {"'14:30'": time(14, 30)},
    UUID: {repr(ID): UUID(ID)},
    Size: {"'s'": Size.SMALL},
    Decimal: {key: Decimal(str(one)) for key, one in (NUMBERS | LONG | HUGE).items() if one is not True},
    Name: {repr(one): Name(one) for one in SCALARS if type(one) in (str, int)},
    Count: {key: Count(one) for key, one in (WHOLE | HUGE).items()},
    Weight: {key: Weight(one) for key, one in (NUMBERS | LONG).items()},
    np.int64: {key: np.int64(one) for key, one in WHOLE.items() if one < 2**63},
    np.float32: {key: np.float32(one) for key, one in (NUMBERS | LONG).items() if one < 1e38},
}
ARRAYS = [list, set, frozenset, Sequence]


def any_type(dice, depth):
    form = (
        dice.choice(["leaf", "array", "tuple", "dict", "optional", "union", "record", "wrapped"]) if depth else "leaf"
    )
    if form == "leaf":
        return dice.choice(list(CONVERTED))
    one, other = any_type(dice, depth - 1), any_type(dice, depth - 1)
    if form == "union":
        return record(dice, kind=Literal["s"], a=one) | record(dice, kind=Literal[7], b=other)
    return {
        "array": lambda: dice.choice([*(array[one] for array in ARRAYS), list, set]),
        "tuple": lambda: dice.choice([tuple[one, ...], tuple[one, other], tuple]),
        "dict": lambda: dice.choice([dict[str, one], Mapping[str, one], dict]),
        "optional": lambda: typing.Optional[one],  # noqa: UP045 - not all annotations have `|`
        "record": lambda: record(dice, a=one, b=other),
        "wrapped": lambda: dice.choice([Annotated[one, "note"], TypeAliasType("Alias", one)]),
    }[form]()


def record(dice, **hints):
    make = dice.choice([make_dataclass, NamedTuple, lambda name, items: TypedDict(name, dict(items))])
    return make("Record", hints.items())


def any_json(dice, depth):
    form = dice.choice(["scalar", "scalar", "array", "object"]) if depth else "scalar"
    if form == "array":
        return [any_json(dice, depth - 1) for _ in range(dice.randrange(4))]
    if form == "object":
        return {key: any_json(dice, depth - 1) for key in dice.sample(["a", "b", "kind", SECRET], dice.randrange(4))}
    return dice.choice(SCALARS)


def parts(kind):
    """Return the class of an annotation and its arguments, without wrappers."""
    if isinstance(kind, TypeAliasType):
        return parts(kind.__value__)
    origin, arguments = typing.get_origin(kind) or kind, typing.get_args(kind)
    if origin is Annotated:
        return parts(arguments[0])
    return (kind, ()) if kind in CONVERTED else (types.UnionType if origin is typing.Union else origin, arguments)


def near_json(dice, kind):
    """Return JSON that fits the annotation, except in some places."""
    origin, arguments = parts(kind)
    if dice.random() < 0.2 or origin is types.NoneType:
        return any_json(dice, 2)
    if origin in CONVERTED:
        fitting = [one for one in SCALARS if repr(one) in CONVERTED[origin]]
        return dice.choice(fitting or SCALARS)
    if typing.get_origin(kind) is Literal:
        return arguments[0]
    if origin is types.UnionType:
        return near_json(dice, dice.choice(arguments))
    if origin in (dict, Mapping):
        return {key: near_json(dice, arguments[1] if arguments else Any) for key in ("a", SECRET)}
    if origin in (*ARRAYS, tuple):
        return [near_json(dice, one) for one in item_types(arguments, 2)]
    return {name: near_json(dice, one) for name, one in origin.__annotations__.items()}


def item_types(arguments, count):
    is_fixed = len(arguments) == 2 and arguments[1] is not ...
    return [*arguments, *[Any] * count][:count] if is_fixed else [arguments[0] if arguments else Any] * count


def is_same(one, other):
    return type(one) is type(other) and repr(one) == repr(other)


def is_documented(kind, sent, got):
    origin, arguments = parts(kind)
    if is_same(sent, got):
        return True
    if origin in CONVERTED:
        return repr(sent) in CONVERTED[origin] and is_equal(CONVERTED[origin][repr(sent)], got)
    if origin is types.UnionType:
        is_empty = sent == "" and got is None and types.NoneType in arguments
        return is_empty or any(is_documented(one, sent, got) for one in arguments)
    if origin in (*ARRAYS, tuple):
        return is_documented_array(list if origin is Sequence else origin, arguments, sent, got)
    return origin not in (types.NoneType, Literal) and is_documented_object(origin, arguments, sent, got)


def is_equal(one, other):
    return type(one) is type(other) and one == other


def is_documented_array(origin, arguments, sent, got):
    if origin is tuple and type(sent) is dict and (not sent or not arguments or ... not in arguments):
        sent = list(sent.values())
    if type(sent) is not list or type(got) is not origin:
        return False
    kinds = item_types(arguments, len(sent))
    if origin in (list, tuple):
        return len(sent) == len(got) and all(map(is_documented, kinds, sent, got))
    # Equal items become one.
    is_made = all(any(is_documented(kinds[0], one, item) for one in sent) for item in got)
    return is_made and bool(sent) == bool(got)


def is_documented_object(origin, arguments, sent, got):
    if origin in (dict, Mapping) or is_typeddict(origin):
        hints, other = getattr(origin, "__annotations__", {}), arguments[1] if arguments else Any
        return (
            type(sent) is type(got) is dict
            and list(sent) == list(got)
            and all(is_documented(hints.get(key, other), sent[key], got[key]) for key in sent)
        )
    hints = origin.__annotations__
    if type(sent) is list and len(sent) == len(hints) and not dataclasses.is_dataclass(origin):
        sent = dict(zip(hints, sent, strict=True))
    is_record = type(got) is origin and type(sent) is dict
    return is_record and all(is_documented(one, sent[name], getattr(got, name)) for name, one in hints.items())


@pytest.mark.filterwarnings("ignore:overflow encountered")
@pytest.mark.parametrize("seed", range(size(6, 60)))
def test_all_shapes_of_json_for_generated_annotations(seed, tmp_path, caplog):
    dice, arrived, refused = random.Random(seed), 0, 0
    kinds = [any_type(dice, dice.randint(1, 3)) for _ in range(25)] + list(CONVERTED)[seed % 6 :: 6]
    # One worker serves all annotations, because each event has one of the fields.
    row = make_dataclass("Row", [(f"f{at}", kind, None) for at, kind in enumerate(kinds)])
    cases = [
        (at, value)
        for at, kind in enumerate(kinds)
        for value in [*(near_json(dice, kind) for _ in range(12)), *(SCALARS if kind in CONVERTED else ["7", "", 7])]
    ]
    results, letters = outcomes(tmp_path / "q.db", row, [{f"f{at}": value} for at, value in cases])
    for (at, value), result in zip(cases, results, strict=True):
        if isinstance(result, Exception):
            refused += 1
            assert f"f{at}" in str(result), (kinds[at], value)
        else:
            arrived += 1
            assert is_documented(kinds[at], value, getattr(result, f"f{at}")), (kinds[at], value, result)
    assert arrived > 100 and len(letters) == refused > 20
    assert not shows_a_value("\n".join([caplog.text, *letters]))


@dataclass
class Line:
    sku: str
    count: int = 1
    day: date | None = None


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        (set[str], ["vip", "", {"a": 1}, None, 7]),
        (tuple[int, ...], ["4711", None]),
        (tuple[str, str], ["ab"]),
        (frozenset, ["ab", {"a": 1}]),
        (list[Line], [{"first": {"sku": "tea"}}, {}, ""]),
    ],
)
def test_a_value_of_another_shape_arrives_as_it_is(kind, values):
    [row] = delivered({"cell": values}, row_of(list[kind]))
    assert repr(row.cell) == repr(values)


def test_a_row_of_text_as_a_tuple():
    assert delivered({"sku": "tea", "count": "2"}, tuple[str, int]) == [("tea", 2)]


@dataclass
class Computed:
    total: int = field(init=False, default=0)
    day: date = field(init=False, default=date.min)


@pytest.mark.parametrize(
    ("sent", "expected"),
    [(["3", DAY], [3, date(2026, 1, 2)]), (["n/a", "n/a"], ["n/a", "n/a"]), (["", None], [0, date.min])],
)
def test_fields_without_init(sent, expected):
    [got] = delivered(dict(zip(["total", "day"], sent, strict=True)), Computed)
    assert [got.total, got.day] == expected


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
