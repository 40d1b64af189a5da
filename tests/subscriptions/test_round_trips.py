"""A value that `publish` accepts reaches a handler with the same annotation unchanged, for generated types."""

import dataclasses
import enum
import itertools
import random
from collections import namedtuple
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Any, Final, Generic, Literal, NamedTuple, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import msgspec
import numpy as np
import pandas as pd
import pydantic
import pytest
from pydantic import BaseModel, Json
from typing_extensions import TypeAliasType, TypedDict

import rqfast
from tests.support.selection import size
from tests.support.typed_events import Computed, Crossed, Initialized, Order, delivered, row_of

Size = enum.Enum("Size", {"SMALL": "s", "LARGE": "l"})
Corner = enum.Enum("Corner", {"TOP": (0, 1), "DAY": date(2026, 1, 2)})
Rights = enum.Flag("Rights", "READ WRITE")
T = TypeVar("T")
NUMBERS = itertools.count()


class Name(str):
    pass


def moment(dice):
    return datetime(1880, 1, 1) + timedelta(dice.randrange(70_000), dice.randrange(86400), dice.choice([0, 7, 75_000]))


# The types that all libraries know, and a function that makes a value.
LEAVES = {
    int: lambda dice: dice.choice([0, -7, 2**62]),
    float: lambda dice: dice.choice([0.1, 7.0, 1e300]),
    bool: lambda dice: dice.random() < 0.5,
    str: lambda dice: dice.choice(["", "7", '"Ł"', "null", "[1]"]),
    Decimal: lambda dice: Decimal(dice.choice(["1.10", "-0.001", "1E+30"])),
    UUID: lambda dice: UUID(int=dice.getrandbits(128)),
    date: lambda dice: moment(dice).date(),
    time: lambda dice: moment(dice).time(),
    datetime: lambda dice: moment(dice).replace(tzinfo=dice.choice([None, UTC, timezone(timedelta(hours=-3.5))])),
    Size: lambda dice: dice.choice(list(Size)),
}
OWN_LEAVES = {
    "plain": {
        int: lambda dice: dice.choice([1, -(10**30)]),
        time: lambda dice: moment(dice).replace(tzinfo=UTC).timetz(),
        datetime: lambda dice: moment(dice).replace(tzinfo=UTC).astimezone(ZoneInfo("Africa/Monrovia")),
        Corner: lambda dice: dice.choice(list(Corner)),
        Rights: lambda dice: Rights(dice.randrange(4)),
        Literal[Size.SMALL, 3]: lambda dice: dice.choice([Size.SMALL, 3]),
        Name: lambda dice: Name("ann"),
        np.float32: lambda dice: np.float32(0.1),
        pd.Timestamp: lambda dice: pd.Timestamp(dice.getrandbits(60)),
    },
    "pydantic": {
        Json[list[int]]: lambda dice: "[1, 2]",
        Json[Any]: lambda dice: dice.choice(['"7"', '{"a": [null]}']),
        pydantic.Base64Str: lambda dice: "w6Q=",
        Order: lambda dice: Order(orderId=1),
    },
    "msgspec": {
        bytes: lambda dice: dice.randbytes(3),
        timedelta: lambda dice: timedelta(seconds=dice.randrange(10**6)),
        dict[int, str]: lambda dice: {7: "a"},
        dict[UUID, float]: lambda dice: {UUID(int=7): 1.5},
        frozenset[int]: lambda dice: frozenset({1}),
    },
}
RECORDS = {
    "plain": ["dataclass", "slots", "NamedTuple", "TypedDict", "model", "pydantic dataclass", "struct"],
    "pydantic": ["model"],
    "msgspec": ["struct", "dataclass"],
}
LIBRARIES = {"model": "pydantic", "pydantic dataclass": "pydantic", "struct": "msgspec"}


def any_type(dice, depth, library):
    """Return an annotation, and a function that makes a value of it."""
    form = dice.choice(["leaf", "list", "tuple", "dict", "optional", "union", "record", "record"]) if depth else "leaf"
    if form == "leaf":
        return dice.choice([*LEAVES.items(), *OWN_LEAVES[library].items()])
    if form == "record":
        return record(dice, depth, library, dice.choice(RECORDS[library]))
    if form == "union":
        return union(dice, depth, library)
    kind, make = any_type(dice, depth - 1, library)
    return {
        "list": (list[kind], lambda dice: [make(dice) for _ in range(dice.randrange(3))]),
        "tuple": (tuple[kind, int], lambda dice: (make(dice), 1)),
        "dict": (dict[str, kind], lambda dice: {name: make(dice) for name in dice.sample("ab", dice.randrange(3))}),
        "optional": (kind | None, lambda dice: dice.choice([None, make(dice)])),
    }[form]


def union(dice, depth, library):
    forms = ["struct"] * 2 if library == "msgspec" else dice.choices(RECORDS[library], k=2)
    members = [record(dice, depth, library, form, in_union=True) for form in forms]
    members += dice.sample([(kind, LEAVES[kind]) for kind in (int, date)], dice.randrange(3))
    kind = members[0][0]
    for other, _ in members[1:]:
        kind |= other
    return kind, lambda dice: dice.choice(members)[1](dice)


def record(dice, depth, library, form, in_union=False):
    number = next(NUMBERS)
    name = f"Record{number}"
    fields = {f"f{n}": any_type(dice, depth - 1, LIBRARIES.get(form, library)) for n in range(dice.randint(1, 3))}
    if in_union and form != "struct":
        # A tag or a field of its own tells the members apart.
        fields[dice.choice(["kind", f"only{number}"])] = Literal[name], lambda dice: name
    hints = {key: kind for key, (kind, _) in fields.items()}
    options = {"tag": in_union or None, "rename": dice.choice([None, "upper"])}
    kind = {
        "dataclass": lambda: make_dataclass(name, hints.items()),
        "slots": lambda: make_dataclass(name, hints.items(), slots=True, frozen=True),
        "NamedTuple": lambda: NamedTuple(name, hints.items()),
        "TypedDict": lambda: TypedDict(name, hints),
        "model": lambda: pydantic.create_model(name, **{key: (one, ...) for key, one in hints.items()}),
        "pydantic dataclass": lambda: pydantic.dataclasses.dataclass(make_dataclass(name, hints.items())),
        "struct": lambda: msgspec.defstruct(name, hints.items(), **options),
    }[form]()
    return kind, lambda dice: kind(**{key: make(dice) for key, (_, make) in fields.items()})


def plain(value):
    """Return a value in a form whose equality includes the classes."""
    if isinstance(value, BaseModel | msgspec.Struct) or dataclasses.is_dataclass(value):
        names = getattr(value, "__struct_fields__", None) or type(value).__annotations__
        return type(value), [plain(getattr(value, name)) for name in names]
    if isinstance(value, dict | list | tuple):
        return type(value), [plain(one) for one in (value.items() if isinstance(value, dict) else value)]
    return type(value), str(value) if isinstance(value, Decimal) else value


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(size(20, 200)))
def test_generated_types(seed):
    dice = random.Random(seed)
    for _ in range(10):
        kind, make = any_type(dice, 3, "plain")
        values = tuple(make(dice) for _ in range(5))
        assert plain(delivered(values, tuple[kind, ...])) == plain([values]), kind
        if getattr(kind, "__origin__", None) is not list:
            assert plain(delivered(values[0], kind)) == plain([values[0]]), kind


class Webhook(BaseModel):
    body: Json[list[int]]

    @pydantic.computed_field
    def size(self) -> int:
        return len(self.body)


@dataclass
class Page(Generic[T]):
    first: T


@dataclass
class Days(Page[date]):
    total: Final[Decimal] = Decimal(0)


@dataclass(frozen=True)
class Stamped:
    token: UUID = field(init=False, default_factory=lambda: UUID(int=next(NUMBERS)))
    made: Any = field(init=False, default=date(2026, 1, 2))


class Box(msgspec.Struct, Generic[T], array_like=True):
    item: T


Pair = namedtuple("Pair", "left right")
Nested = pydantic.create_model(
    "Nested", one=(Computed | None, ...), many=(dict[str, list[Crossed]], ...), made=(Initialized, ...)
)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Webhook, Webhook(body="[1, 2]")),
        (Days, Days(date(2026, 1, 2), Decimal("1.10"))),
        (Stamped, Stamped()),
        (Box[date], Box(date(2026, 1, 2))),
        (Pair, Pair(1, "a")),
        (TypeAliasType("Pages", dict[str, Page[T]], type_params=(T,))[date], {"a": Page(date(2026, 1, 2))}),
        (Nested, Nested(one=Computed(net=2), many={"a": [Crossed(_id=1, id=2)]}, made=Initialized(orderId=1))),
        (pydantic.RootModel[list[Computed]], pydantic.RootModel[list[Computed]]([Computed(net=2)])),
        (date | datetime, datetime(2026, 1, 2)),
        (datetime | date, date(2026, 1, 2)),
        (int | Decimal, Decimal(7)),
        (Decimal | float, 7.5),
        (Page[int] | Page[str], Page("7")),
        (Page[date] | Days, Days(date(2026, 1, 2))),
        (Days | Page[date], Page(date(2026, 1, 2))),
        (Literal["never"] | date, "never"),
        (Page[int] | Page[float], Page(7.0)),
        (Page[float] | Page[int], Page(7)),
        (Page[int] | Page[bool], Page(True)),
        (Page[bool] | Page[int], Page(1)),
    ],
)
def test_special_types(kind, value):
    assert repr(delivered(value, kind)) == repr([value])
    assert repr(delivered({"cell": [value]}, row_of(list[kind | None]))[0].cell) == repr([value])


def test_the_stored_form_keeps_computed_fields():
    assert delivered(Webhook(body="[1, 2]"), bytes) == [b'{"body":"[1,2]","size":2}']


def test_a_tuple_can_become_a_named_tuple_but_not_the_reverse():
    assert delivered((1, 2), Pair) == [Pair(1, 2)]
    assert delivered(Pair(1, 2), tuple[int, int]) == []


Created, Deleted = (make_dataclass(name, [("id", int)]) for name in ("Created", "Deleted"))
Opened, Closed = (pydantic.create_model(name, id=(int, ...)) for name in ("Opened", "Closed"))


@pytest.mark.parametrize(
    "kind",
    [
        Created | Deleted,
        Opened | Closed,
        Created | msgspec.defstruct("Untagged", [("id", int)]),
        Created | dict,
        str | UUID,
        Size | str,
        list[int] | tuple[int, int],
        Page[str] | Page[date],
    ],
)
def test_types_that_always_look_alike_are_refused(kind):
    with pytest.raises(rqfast.ConfigError, match="look alike in JSON"):
        delivered(None, row_of(kind))


def test_a_union_does_not_guess(caplog):
    paid, sent = (make_dataclass(name, [("kind", Literal[name]), ("id", int)]) for name in ("paid", "sent"))
    assert delivered({"kind": "sent", "id": "7", "added_later": 1}, paid | sent) == [sent("sent", 7)]
    assert delivered({"kind": "private", "id": 7}, paid | sent) == []
    assert "expected a value of" in caplog.text and "private" not in caplog.text
    assert delivered({"first": None}, Page[int | None] | make_dataclass("Other", [("first", date | None)])) == []
    assert "fits several types" in caplog.text
