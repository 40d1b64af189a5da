"""An event is stored as it was given, or refused with its field."""

import json
import math
from collections import OrderedDict, deque, namedtuple
from collections.abc import Iterable
from dataclasses import dataclass, field, make_dataclass
from decimal import Decimal
from enum import Enum
from threading import Lock
from typing import Annotated, Any

import msgspec
import numpy as np
import pydantic
import pytest
from pydantic import BaseModel, ConfigDict, Field, PlainSerializer, Secret, SecretBytes, SecretStr

import rqfast
from tests.tables.stored import refusal, stored


def model(kind, value, **config):
    return pydantic.create_model("Model", __config__=ConfigDict(**config), gap=(None, None), v=kind)(v=value)


def struct(value):
    return msgspec.defstruct("Struct", ["gap", "v"])(None, value)


def raw(event):
    return stored([("g", event)])[0][1]


def refused(event):
    with rqfast.connect(":memory:") as queue:
        with pytest.raises(TypeError) as caught:
            queue.publish("g", event)
        assert queue.stats().messages == 0
    return str(caught.value)


class Ratio(BaseModel):
    text: str

    @pydantic.computed_field
    def v(self) -> float:
        return float(self.text)


class Frozen(BaseModel, frozen=True):
    v: float


class Loose(BaseModel, extra="allow"):
    pass


Plain = make_dataclass("Plain", ["v"])
Listed = Annotated[Any, PlainSerializer(np.ndarray.tolist)]

HOLDERS = {
    "dict": (lambda x: {"v": x}, "v"),
    "lists": (lambda x: {"v": [1, (None, x)]}, "v[1][1]"),
    "next to a big integer": (lambda x: {"n": 2**70, "w": Plain(x)}, "w.v"),
    "dataclass": (Plain, "v"),
    "slots": (make_dataclass("Slots", ["v"], slots=True), "v"),
    "named tuple": (namedtuple("Row", "v"), "v"),
    "dict subclass": (lambda x: OrderedDict(v=x), "v"),
    "enum": (lambda x: {"v": Enum("Limit", {"ONE": x}).ONE}, "v"),
    "float64": (lambda x: {"v": np.float64(x)}, "v"),
    "float32": (lambda x: {"v": np.float32(x)}, "v"),
    "array": (lambda x: {"v": np.array([[1, x]])}, "v[0][1]"),
    "model": (lambda x: model(float, x), "v"),
    "model with Any": (lambda x: model(Any, {"w": [x]}), "v.w[0]"),
    "model in a dict": (lambda x: {"w": [model(float, x)]}, "w[0].v"),
    "model in a model": (lambda x: model(list[Frozen], [Frozen(v=x)]), "v[0].v"),
    "set of models": (lambda x: model(set[Frozen], {Frozen(v=x)}), "v"),
    "deque": (lambda x: model(deque[float], [x]), "v[0]"),
    "keys that are numbers": (lambda x: model(dict[int, float], {7: x}), "v"),
    "alias": (lambda x: model(float, x, alias_generator=str.upper, validate_by_name=True), "v"),
    "computed field": (lambda x: Ratio(text=str(x)), "v"),
    "extra field": (lambda x: Loose(v=x), "v"),
    "serialized array": (lambda x: model(Listed, np.array([x])), "v[0]"),
    "struct": (struct, "v"),
    "dataclass in a struct": (lambda x: {"w": struct([Plain(x)])}, "w.v[0].v"),
}


@pytest.mark.parametrize("holder", HOLDERS)
def test_nan_and_infinity_are_refused(holder):
    make, path = HOLDERS[holder]
    assert "1.5" in raw(make(1.5))
    assert f"a NaN in the field {path!r}; replace it with None" in refused(make(math.nan))
    assert f"an infinite number in the field {path!r}; replace it with None" in refused(make(-math.inf))


@pytest.mark.parametrize("holder", HOLDERS)
def test_in_a_row_nan_is_a_gap(holder):
    make, path = HOLDERS[holder]
    [(_, text)] = stored([make(math.nan)], group=lambda _: "g")
    assert text == raw(make(1.5)).replace('"1.5"', '"nan"').replace("1.5", "null")
    assert f"an infinite number in the field {path!r}" in refusal([make(math.inf)], group=lambda _: "g")


def test_a_model_must_not_write_the_constants_that_json_lacks():
    event = model(float, math.nan, ser_json_inf_nan="constants")
    assert "a NaN in the field 'v'" in refused(event)
    assert "a NaN" in refusal([event], group=lambda _: "g")
    assert raw(model(str, "NaN or Infinity")) == '{"gap":null,"v":"NaN or Infinity"}'


def test_a_model_may_exclude_or_convert_a_number():
    assert raw(model((float, Field(exclude=True)), math.nan)) == '{"gap":null}'
    assert raw(model((float, Field(exclude_if=math.isnan)), math.nan)) == '{"gap":null}'
    assert raw(model(float, math.inf, ser_json_inf_nan="strings")) == '{"gap":null,"v":"Infinity"}'
    assert raw(model(Annotated[float, PlainSerializer(lambda _: None)], math.nan)) == '{"gap":null,"v":null}'
    assert raw(Decimal("NaN")) == '"NaN"'


def test_the_check_does_not_use_up_an_iterator():
    assert raw(model(Annotated[Iterable[int], PlainSerializer(list)], [1, 2])) == '{"gap":null,"v":[1,2]}'


@pytest.mark.parametrize(("kind", "item"), [(float, math.nan), (float, math.inf), (SecretStr, "hunter2")])
def test_an_iterator_must_not_hide_a_change(kind, item):
    assert "an iterator that may have had NaN or a secret in the field 'v'" in refused(model(Iterable[kind], [item]))
    assert raw(model(Iterable[float], [1.5])) == '{"gap":null,"v":[1.5]}'


CALLS = {
    "publish_soon": lambda queue, lease, event: queue.publish_soon("g", event),
    "publish_many": lambda queue, lease, event: queue.publish_many([("g", event)]),
    "atomic": lambda queue, lease, event: queue.publish_many([rqfast.Message("g", event)], atomic=True),
    "ack": lambda queue, lease, event: queue.ack(lease, publish=[("g", event)]),
    "save_step": lambda queue, lease, event: queue.save_step(lease, "step", event),
}


@pytest.mark.parametrize("call", CALLS)
def test_each_call_refuses_nan(call):
    with rqfast.connect(":memory:") as queue:
        queue.publish("g", 1)
        lease = queue.claim()
        with pytest.raises((TypeError, rqfast.RqfastError), match="a NaN in the field 'v'"):
            CALLS[call](queue, lease, {"v": math.nan})
        queue.ack(lease)
        assert queue.stats().messages == 0


# -- secrets ------------------------------------------------------------------------------------------------------


class Card(Secret[str]):
    def _display(self):
        return "ends in 23"


SECRETS = {
    "text": (model(SecretStr, "abc123"), "v"),
    "bytes": (model(SecretBytes, b"abc123"), "v"),
    "number": (model(Secret[int], 123), "v"),
    "zero": (model(Secret[int], 0), "v"),
    "own mask": (model(Card, "abc123"), "v"),
    "list": (model(list[SecretStr | None], [None, "abc123"]), "v[1]"),
    "key": (model(dict[SecretStr, int], {"abc123": 1}), "v"),
    "Any": (model(Any, {"w": SecretStr("abc123")}), "v.w"),
    "model in a dataclass": (Plain([model(SecretStr, "abc123")]), "v[0].v"),
}


@pytest.mark.parametrize("name", SECRETS)
def test_a_secret_that_would_be_masked_is_refused(name):
    event, path = SECRETS[name]
    for text in (refused(event), refusal([event], group=lambda _: "g")):
        assert f"stored as asterisks in the field {path!r}" in text and "field_serializer" in text
        assert "123" not in text


def test_a_secret_outside_a_model_is_refused():
    text = refused({"v": SecretStr("abc123")})
    assert "in the field 'v'" in text and "get_secret_value()" in text and "123" not in text


@pytest.mark.parametrize("when", ["always", "json"])
def test_a_model_may_exclude_or_reveal_a_secret(when):
    class Login(BaseModel):
        shown: SecretStr = SecretStr("open")
        unsent: SecretStr = Field(SecretStr("x"), exclude=True)
        spare: SecretStr | None = None
        empty: SecretStr = SecretStr("")
        note: str = "**********"

        @pydantic.field_serializer("shown", when_used=when)
        def reveal(self, secret):
            return secret.get_secret_value()

    assert json.loads(raw(Login())) == {"shown": "open", "spare": None, "empty": "", "note": "**********"}


# -- private fields -----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("slots", [False, True])
@pytest.mark.parametrize("decorator", [dataclass, pydantic.dataclasses.dataclass], ids=["plain", "pydantic"])
def test_a_field_with_an_underscore_is_stored_unless_it_is_private(decorator, slots):
    @decorator(slots=slots)
    class Document:
        _id: int
        title: str
        _token: str = field(default="secret", repr=False)
        _cache: int = field(default=0, init=False)

    assert stored([Document(7, "a")], group="_id") == [("7", '{"_id":7,"title":"a"}')]
    assert raw([Document(7, "a")]) == '[{"_id":7,"title":"a"}]'


def test_the_refusal_of_such_a_field_says_how_to_make_it_private():
    assert "'_lock'; declare a private field with repr=False" in refused(make_dataclass("Job", ["_lock"])(Lock()))
