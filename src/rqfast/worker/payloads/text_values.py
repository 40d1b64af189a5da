"""Converts text where an annotation asks for an int, a float or a bool, as in a row of CSV.

All other values pass unchecked, because handlers rely on getting them, such as None for a `list[int]`.
"""

from __future__ import annotations

import math
import re
import types
import typing
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from .annotations import unwrapped
from .containers import convert_items, convert_positions, convert_values
from .errors import Converter, PayloadError, kind_of

# Spreadsheets write 3 as "3.0" or "3.00". "3.000" can mean three thousand.
_INT = re.compile(r"([+-]?[0-9]+)(\.00?)?")
_FLOAT = re.compile(r"[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)(e[+-]?[0-9]+)?")
_NOT_FINITE = re.compile(r"[+-]?(inf|infinity|nan)")
_BOOLS = dict.fromkeys(("true", "t", "yes", "y", "1"), True) | dict.fromkeys(("false", "f", "no", "n", "0"), False)
_EXPECTED = {int: "a whole number", float: "a number such as 1.5", bool: "true or false"}


def with_text(type_: Any, convert: Converter | None) -> Converter | None:
    """Return a function that converts such text and then calls `convert`, or None if neither is needed."""
    parse = _text_converter(type_)
    if parse is None or convert is None:
        return parse or convert
    return lambda value: convert(parse(value))


def _text_converter(type_: Any) -> Converter | None:
    """Return a function that converts such text in decoded JSON, or None if the type has no place for it.

    It does not look into classes.
    """
    kinds = _alternatives(type_)
    others = [one for one in kinds if one is not types.NoneType]
    if others and all(one in (int, float, bool) for one in others):
        return lambda value: _parse(value, kinds) if type(value) is str else value
    return _container(others[0]) if len(others) == 1 else None


def _alternatives(type_: Any) -> list[Any]:
    type_ = unwrapped(type_)
    if typing.get_origin(type_) in (types.UnionType, typing.Union):
        return [kind for one in typing.get_args(type_) for kind in _alternatives(one)]
    return [type_]


def _container(type_: Any) -> Converter | None:
    origin, arguments = typing.get_origin(type_), typing.get_args(type_)
    each = [_text_converter(one) for one in arguments]
    if not any(each):
        return None
    if origin is tuple and len(each) > 1 and arguments[1] is not ...:
        return lambda value: _positions(each, value)
    if origin in (list, tuple, set, frozenset, Sequence) and (item := each[0]):
        return lambda value: convert_items(item, value) if type(value) is list else value
    if isinstance(origin, type) and issubclass(origin, Mapping) and len(each) == 2 and (entry := each[1]):
        return lambda value: convert_values(entry, value) if type(value) is dict else value
    return None


def _positions(each: list[Converter | None], value: Any) -> Any:
    if type(value) is dict and len(value) == len(each):  # A named tuple is stored with its names.
        return convert_positions(each, value.values())
    return convert_positions(each, value) if type(value) is list else value


def _parse(text: str, kinds: list[Any]) -> float | None:
    text = text.strip().lower()
    if not text and types.NoneType in kinds:
        return None
    if int in kinds and (match := _INT.fullmatch(text)):
        with suppress(ValueError):  # Python limits the number of digits.
            return int(match[1])
    if float in kinds and (math.isfinite(float(text)) if _FLOAT.fullmatch(text) else _NOT_FINITE.fullmatch(text)):
        return float(text)
    if bool in kinds and text in _BOOLS:
        return _BOOLS[text]
    expected = " or ".join(words for kind, words in _EXPECTED.items() if kind in kinds)
    raise PayloadError(f"{{item}} must be {expected}, got {kind_of(text)}")
