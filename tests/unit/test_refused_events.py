"""The error for an event without a JSON form names the place and a fix that works, and shows no data."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import date
from enum import IntEnum, StrEnum
from typing import Any

import pytest

import rqfast

KEYS = "; convert the keys to text, or pass the option encode="


@dataclass
class Box:
    content: Any


class Size(IntEnum):
    LARGE = 4711


@pytest.fixture
def queue() -> Iterator[rqfast.Transport[Any]]:
    with rqfast.connect(":memory:") as queue:
        yield queue


def refusal(queue: rqfast.Transport[Any], event: Any) -> str:
    with pytest.raises(TypeError, match=r"^event cannot be stored as JSON: ") as caught:
        queue.publish("g", event)
    return str(caught.value).partition(": ")[2]


def nested(levels: int) -> Any:
    return [nested(levels - 1)] if levels else 1


@pytest.mark.parametrize("key", [4711, 47.11, True, None, b"secret", ("secret",), date(2011, 4, 7), Size.LARGE])
def test_a_key_that_is_not_text(queue: rqfast.Transport[Any], key: Any) -> None:
    got = f", got {type(key).__name__}{KEYS}"
    for event in ({key: 2}, Counter([key]), {key: {"a set"}}, {key: 2, "later": {"a set"}}):
        assert refusal(queue, event) == f"each dict key must be str{got}"
    event = {"lines": [1, Box({"a": 1, key: {key: 2}})]}
    assert refusal(queue, event) == f"each dict key must be str in the field 'lines[1].content'{got}"


def test_other_calls_name_the_key_too(queue: rqfast.Transport[Any]) -> None:
    cause = f"each dict key must be str in the field 'a', got int{KEYS}"
    with pytest.raises(rqfast.PublishIncomplete, match=f"item 1: .*{cause}"):
        queue.publish_many([("g", 1), ("g", {"a": {1: 2}})])
    with pytest.raises(rqfast.PublishIncomplete, match=f"row 1: .*{cause}"):
        queue.publish_many([{"g": "g"}, {"g": "g", "a": {1: 2}}], group="g")
    with pytest.raises(TypeError, match=f"step 'count'.*{cause}"):
        queue.save_step(queue.claim(), "count", {"a": {1: 2}})


def test_the_name_of_a_header(queue: rqfast.Transport[Any]) -> None:
    with pytest.raises(rqfast.InvalidMessage, match="each name must be a plain str, got Header"):
        queue.publish("g", 1, headers=dict.fromkeys(StrEnum("Header", ["TENANT"]), "a"))


@pytest.mark.parametrize(
    ("value", "cause", "advice"),
    [
        ({"secret"}, "set", "convert it to a list"),
        ({"secret": 1}.keys(), "dict_keys", "convert it to a list"),
        (b"secret", "bytes", "convert it to text, for example with base64"),
        (47 + 11j, "complex", "convert it to text or a number"),
        ("secret\ud800", "lone surrogate", "remove or replace that character"),
        ({"secret\ud800": 1}, "lone surrogate", "remove or replace that character"),
        (10**5000, "more than 4,300 digits", "convert it to text, for example with hex()"),
    ],
    ids=lambda value: type(value).__name__,
)
def test_the_advice_fits_the_value(queue: rqfast.Transport[Any], value: Any, cause: str, advice: str) -> None:
    text = refusal(queue, {"a": value})
    assert f"{cause} in the field 'a'; {advice}" in text and "secret" not in text


def test_a_cycle_and_too_many_levels(queue: rqfast.Transport[Any]) -> None:
    cycle = Box(None)
    cycle.content = [cycle]
    queue.publish("g", nested(254))
    for event in (cycle, nested(256), [2**70, cycle]):
        assert refusal(queue, event).endswith("; the value must not contain itself, or have more than 254 levels")


def test_a_model_is_judged_by_its_own_rules(queue: rqfast.Transport[Any]) -> None:
    order = pytest.importorskip("msgspec").defstruct("Order", ["tags", "counts", "prices"])
    text = refusal(queue, [order({"vip"}, {1: 2}, {("secret",): 2})])
    assert text.endswith(f" in the field '[0].prices'{KEYS}")
    cycle = order([], {}, {})
    cycle.tags.append(cycle)
    assert "in the field 'tags'; the value must not contain itself" in refusal(queue, cycle)
