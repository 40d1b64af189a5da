"""A handler gets a value of the type that it declared, or the message is undecodable, for generated annotations."""

import enum
import random
import typing
from collections import Counter, OrderedDict, defaultdict
from collections.abc import Callable, Hashable, Mapping, MutableMapping, Sequence
from dataclasses import make_dataclass
from datetime import date, datetime, time
from decimal import Decimal
from functools import partial
from typing import Annotated, Any, Literal, NamedTuple, NewType, TypeAliasType, TypeVar
from uuid import UUID

import msgspec
import numpy as np
import pydantic
import pytest
from typing_extensions import TypedDict

from tests.support.selection import size
from tests.support.typed_events import NUMBER, SECRET, outcomes, shows_a_value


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


class Level(enum.Enum):
    HIGH = 7


Model = pydantic.create_model("Model", __config__={"strict": True}, a=(int, ...))
Struct = msgspec.defstruct("Struct", [("a", int)])


class Refused(Exception):
    pass


class Case(NamedTuple):
    """An annotation, what the manual makes of JSON for it, and a source of JSON that fits."""

    kind: Any
    expect: Callable
    fitting: Callable

    def near(self, dice):
        """Return JSON that fits, except in some places."""
        return any_json(dice, 2) if dice.random() < 0.15 else self.fitting(dice)


DAY, ID, LONG, INEXACT, ROUNDED = "2026-01-02", str(UUID(int=7)), "1701011200123", 2**70 + 1, 12345 * 10**20
SCALARS = [None, True, 0, 7, NUMBER, INEXACT, ROUNDED, 7.0, 1.5, 1e300, "", "7", "1.5", "true", "s", "S", "14:30"]
SCALARS += [DAY, ID, SECRET, LONG]


def each(make, values):
    return [(one, make(one)) for one in values]


def same(*values):
    return each(lambda one: one, values)


WHOLE, REAL = [0, 7, NUMBER, 7.0, "7", LONG], [0, 7, NUMBER, ROUNDED, 7.0, 1.5, "7", "1.5", LONG]
TEXTS = same(*(one for one in SCALARS if type(one) is str))
INTS, BOOLS = each(int, [*WHOLE, INEXACT, ROUNDED]), [(True, True), (0, False), ("true", True)]
# For each annotation, all of the scalars that it takes, and what it makes of them.
LEAVES = [
    (int, INTS),
    (float, each(float, [*REAL, 1e300])),
    (bool, BOOLS),
    (str, TEXTS),
    (type(None), [(None, None), ("", None)]),
    (int | str, [*TEXTS, *same(0, 7, NUMBER, INEXACT, ROUNDED), (7.0, 7)]),
    (float | int, [*same(0, 7, NUMBER, INEXACT, ROUNDED, 7.0, 1.5, 1e300), ("7", 7), ("1.5", 1.5), (LONG, int(LONG))]),
    (date | bool, [*BOOLS, (DAY, date(2026, 1, 2))]),
    (Literal["s", 7], [("s", "s"), *each(int, [7, 7.0, "7"])]),
    (Literal[True, 1.5, Size.SMALL], [(True, True), ("true", True), *each(float, [1.5, "1.5"]), ("s", Size.SMALL)]),
    (Literal[*"abcdefghijs"], same("s")),
    (NewType("Id", int), INTS),
    (TypeVar("Bound", bound=int), INTS),
    (TypeVar("Either", date, bool), [*BOOLS, (DAY, date(2026, 1, 2))]),
    (date, [(DAY, date(2026, 1, 2))]),
    (datetime, [(DAY, datetime(2026, 1, 2))]),
    (time, [("14:30", time(14, 30))]),
    (UUID, [(ID, UUID(ID))]),
    (Size, [("s", Size.SMALL)]),
    (Level, each(Level, [7, 7.0])),
    (Decimal, each(lambda one: Decimal(str(one)), [*REAL, INEXACT, 1e300])),
    (Name, each(Name, [one for one in SCALARS if type(one) in (str, int)])),
    (Count, each(Count, [*WHOLE, INEXACT, ROUNDED])),
    (Weight, each(Weight, [*REAL, 1e300])),
    (np.int64, each(np.int64, WHOLE)),
    (np.float32, each(np.float32, REAL)),
]
KEYS = [
    *((kind, [*TEXTS, *same("a", "b", "kind")]) for kind in (str, Any, Hashable, int | str)),
    *(one for one in LEAVES if one[0] in (int, bool, date, UUID, Size, Decimal, Literal["s", 7])),
    (Level, [("7", Level.HIGH)]),
]


def any_json(dice, depth):
    form = dice.choice(["scalar", "scalar", "array", "object"]) if depth else "scalar"
    if form == "array":
        return [any_json(dice, depth - 1) for _ in range(dice.randrange(4))]
    if form == "object":
        return {key: any_json(dice, depth - 1) for key in dice.sample(["a", "b", "kind", SECRET], dice.randrange(4))}
    return dice.choice(SCALARS)


def require(condition):
    if not condition:
        raise Refused


def leaf(kind, pairs):
    known = {repr(sent): made for sent, made in pairs}

    def expect(sent):
        require(repr(sent) in known)
        return known[repr(sent)]

    return Case(kind, expect, lambda dice: dice.choice(pairs)[0])


def anything(kind):
    return Case(kind, lambda sent: sent, partial(any_json, depth=2))


def array(kind, make, item):
    def expect(sent):
        require(type(sent) is list)
        try:
            return make(map(item.expect, sent))
        except TypeError:  # An item of a set is not hashable.
            raise Refused from None

    return Case(kind, expect, lambda dice: [item.near(dice) for _ in range(dice.randrange(3))])


def fixed_tuple(*items):
    def expect(sent):
        require(type(sent) is list and len(sent) == len(items))
        return tuple(item.expect(one) for item, one in zip(items, sent, strict=True))

    return Case(tuple[*(item.kind for item in items)], expect, lambda dice: [item.near(dice) for item in items])


def mapping(kind, make, key, item):
    def expect(sent):
        require(type(sent) is dict)
        return make({key.expect(name): item.expect(one) for name, one in sent.items()})

    def fitting(dice):
        return {next(name for name in iter(partial(key.fitting, dice), ...) if type(name) is str): item.near(dice)}

    return Case(kind, expect, fitting)


def optional(inner):
    def expect(sent):
        try:
            return None if sent is None else inner.expect(sent)
        except Refused:
            require(sent == "")

    kind = typing.Optional[inner.kind]  # noqa: UP045 - not all annotations have `|`
    return Case(kind, expect, lambda dice: dice.choice([None, "", inner.near(dice)]))


def record(dice, form=None, **fields):
    form = form or dice.choice(["dataclass", "named tuple", "TypedDict", "closed", "extra items"])
    hints, extra = {name: one.kind for name, one in fields.items()}, anything(Any)
    if form in ("dataclass", "named tuple"):
        kind = (make_dataclass if form == "dataclass" else NamedTuple)("Record", hints.items())
    else:
        options = {"closed": {"closed": True}, "extra items": {"extra_items": int}}.get(form, {})
        kind, extra = TypedDict("Record", hints, **options), leaf(int, INTS) if form == "extra items" else extra

    def expect(sent):
        if form == "named tuple" and type(sent) is list and len(sent) == len(fields):
            sent = dict(zip(fields, sent, strict=True))
        require(type(sent) is dict and sent.keys() >= fields.keys())
        kept = sent if form in ("TypedDict", "extra items") else fields
        return kind(**{name: fields.get(name, extra).expect(one) for name, one in sent.items() if name in kept})

    def fitting(dice):
        return {name: one.near(dice) for name, one in fields.items()} | dice.choice([{}, {"new": any_json(dice, 0)}])

    return Case(kind, expect, fitting)


def tagged_union(dice, *parts):
    tags = [leaf(Literal["s"], same("s")), leaf(Literal["S"], same("S"))]
    members = {tag.fitting(dice): record(dice, kind=tag, a=part) for tag, part in zip(tags, parts, strict=True)}

    def expect(sent):
        require(type(sent) is dict and sent.get("kind") in list(members))
        return members[sent["kind"]].expect(sent)

    return Case(members["s"].kind | members["S"].kind, expect, lambda dice: members[dice.choice("sS")].near(dice))


def of_library(kind):
    def expect(sent):
        require(type(sent) is dict and type(sent.get("a")) is int)
        return kind(a=sent["a"])

    return Case(kind, expect, lambda dice: {"a": dice.choice([7, 7, "7", None])})


def any_case(dice, depth):
    free = anything(Any)
    if not depth:
        bare = [array(kind, kind, free) for kind in (list, set, tuple)] + [mapping(dict, dict, free, free)]
        others = [*bare, *map(anything, (Any, object, TypeVar("T"))), *map(of_library, (Model, Struct)), fixed_tuple()]
        return dice.choice([*(leaf(*one) for one in LEAVES), *others])
    one, other, key = any_case(dice, depth - 1), any_case(dice, depth - 1), leaf(*dice.choice(KEYS))
    arrays = {list: list, set: set, frozenset: frozenset, Sequence: list}
    mappings = dict.fromkeys([dict, Mapping, MutableMapping], dict)
    mappings |= {OrderedDict: OrderedDict, defaultdict: partial(defaultdict, None)}
    forms = [
        [array(kind[one.kind], make, one) for kind, make in arrays.items()],
        [array(tuple[one.kind, ...], tuple, one), fixed_tuple(one), fixed_tuple(one, other)],
        [mapping(kind[key.kind, one.kind], make, key, one) for kind, make in mappings.items()],
        [optional(one), mapping(Counter[key.kind], Counter, key, leaf(int, INTS))],
        [record(dice, a=one, b=other)],
        [tagged_union(dice, one, other)],
        [one._replace(kind=Annotated[one.kind, "note"]), one._replace(kind=TypeAliasType("Alias", one.kind))],
    ]
    return dice.choice(dice.choice(forms))


def outcome_of(case, sent):
    try:
        return case.expect(sent)
    except Refused:
        return Refused


def with_classes(value):
    """Return a value in a form whose equality includes the classes."""
    if isinstance(value, set | frozenset):
        return type(value), sorted(repr(with_classes(one)) for one in value)
    if isinstance(value, dict | list | tuple):
        return type(value), [with_classes(one) for one in (value.items() if isinstance(value, dict) else value)]
    return type(value), with_classes(vars(value)) if hasattr(value, "__dataclass_fields__") else value


def assert_as_in_the_manual(cases, values, path, caplog):
    """Send each list of values to its case. Return how many messages arrived, and how many were refused."""
    # One worker serves all annotations, because each event has one of the fields.
    row = make_dataclass("Row", [(f"f{at}", case.kind, None) for at, case in enumerate(cases)])
    sent = [(f"f{at}", case, value) for at, case in enumerate(cases) for value in values[at]]
    results, letters = outcomes(path, row, [{name: value} for name, _, value in sent])
    for (name, case, value), result in zip(sent, results, strict=True):
        if isinstance(result, Exception):
            assert outcome_of(case, value) is Refused and name in str(result), (case.kind, value, result)
        else:
            assert with_classes(getattr(result, name)) == with_classes(outcome_of(case, value)), (case.kind, value)
    assert not shows_a_value("\n".join([caplog.text, *letters]))
    return len(sent) - len(letters), len(letters)


@pytest.mark.filterwarnings("ignore:overflow encountered")
def test_each_scalar_for_each_single_annotation(tmp_path, caplog):
    cases = [leaf(*one) for one in LEAVES]
    values = [[*SCALARS, [7], {"a": 7}]] * len(cases)
    arrived, _ = assert_as_in_the_manual(cases, values, tmp_path / "q.db", caplog)
    assert arrived == sum(len(pairs) for _, pairs in LEAVES)


@pytest.mark.filterwarnings("ignore:overflow encountered")
@pytest.mark.parametrize("seed", range(size(6, 60)))
def test_all_shapes_of_json_for_generated_annotations(seed, tmp_path, caplog):
    dice = random.Random(seed)
    cases = [any_case(dice, dice.randint(1, 3)) for _ in range(30)]
    values = [[*(case.near(dice) for _ in range(12)), "7", "", 7] for case in cases]
    arrived, refused = assert_as_in_the_manual(cases, values, tmp_path / "q.db", caplog)
    assert arrived > 100 and refused > 20
