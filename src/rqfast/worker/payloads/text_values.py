"""Converts text where an annotation asks for an int, a float or a bool, as in a row of CSV, and reports wrong values.

All other values pass unchecked, because handlers rely on getting them, such as None for a `list[int]`.
"""

from __future__ import annotations

import math
import re
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

from .annotations import unwrapped

Converter: TypeAlias = Callable[[Any], Any]

# Spreadsheets write 3 as "3.0" or "3.00". "3.000" can mean three thousand.
_INT = re.compile(r"([+-]?[0-9]+)(\.00?)?")
_FLOAT = re.compile(r"[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)(e[+-]?[0-9]+)?")
_NOT_FINITE = re.compile(r"[+-]?(inf|infinity|nan)")
_BOOLS = dict.fromkeys(("true", "t", "yes", "y", "1"), True) | dict.fromkeys(("false", "f", "no", "n", "0"), False)
_EXPECTED = {int: "a whole number", float: "a number such as 1.5", bool: "true or false"}


class WrongValue(ValueError):
    """A value that its class refuses. The message leaves the value out, because payloads must not reach the log."""

    def __init__(self, expected: str, value: Any) -> None:
        got = f"{'other' if value.strip() else 'empty'} text" if type(value) is str else type(value).__name__
        super().__init__(f"expected {expected}, got {got}")


def checked(convert: Converter, expected: str) -> Converter:
    """Return a converter that raises `WrongValue` if `convert` refuses a value."""

    def make(value: Any) -> Any:
        try:
            return convert(value)
        except (ValueError, TypeError, ArithmeticError):
            raise WrongValue(expected, value) from None

    return make


def text_converter(type_: Any, name: str) -> Converter | None:
    """Return a function that converts such text in decoded JSON, or None if the type has no place for it.

    It does not look into classes. `name` is what its errors call the value.
    """
    kinds = _alternatives(type_)
    others = [one for one in kinds if one is not types.NoneType]
    if others and all(one in (int, float, bool) for one in others):
        return lambda value: _parse(value, kinds, name) if type(value) is str else value
    return _container(others[0], f"an item of {name}") if len(others) == 1 else None


def _alternatives(type_: Any) -> list[Any]:
    type_ = unwrapped(type_)
    if typing.get_origin(type_) in (types.UnionType, typing.Union):
        return [kind for one in typing.get_args(type_) for kind in _alternatives(one)]
    return [type_]


def _container(type_: Any, name: str) -> Converter | None:
    origin, arguments = typing.get_origin(type_), typing.get_args(type_)
    each = [text_converter(one, name) for one in arguments]
    if not any(each):
        return None
    if origin is tuple and len(each) > 1 and arguments[1] is not ...:
        at = {place: convert for place, convert in enumerate(each) if convert}
        return _only(list, lambda value: [at[place](one) if place in at else one for place, one in enumerate(value)])
    if origin in (list, tuple, set, frozenset, Sequence) and (item := each[0]):
        return _only(list, lambda value: list(map(item, value)))
    if isinstance(origin, type) and issubclass(origin, Mapping) and len(each) == 2 and (entry := each[1]):
        return _only(dict, lambda value: {key: entry(one) for key, one in value.items()})
    return None


def _only(kind: type, convert: Converter) -> Converter:
    return lambda value: convert(value) if type(value) is kind else value


def _parse(text: str, kinds: list[Any], name: str) -> float | None:
    text = text.strip().lower()
    if not text and types.NoneType in kinds:
        return None
    if int in kinds and (match := _INT.fullmatch(text)):
        return int(match[1])
    if float in kinds and (math.isfinite(float(text)) if _FLOAT.fullmatch(text) else _NOT_FINITE.fullmatch(text)):
        return float(text)
    if bool in kinds and text in _BOOLS:
        return _BOOLS[text]
    # The text stays out of the error, because payloads must not reach the log.
    expected = " or ".join(words for kind, words in _EXPECTED.items() if kind in kinds)
    raise ValueError(f"{name} must be {expected}, got {'other' if text else 'empty'} text")
