"""Converts single JSON values to classes such as an enum, a date and a Decimal."""

from __future__ import annotations

import enum
import json
import math
import re
import sys
import typing
from collections.abc import Callable
from contextlib import suppress
from contextvars import ContextVar
from datetime import date, time
from decimal import Decimal
from typing import Any
from uuid import UUID

from ..._core import Kept, dump_json
from ...encoding.json_forms import is_kind
from ...errors import ConfigError
from .annotations import class_of
from .conversions import Conversion, Converter
from .errors import PayloadError, WrongValue, checked
from .plain_values import PLAIN, plain_conversion
from .shapes import describe_type

# The digits of each float in the current payload, by the float's id.
_digits: ContextVar[dict[int, str]] = ContextVar("digits")

# `fromisoformat` takes any character between a date and its time. So it would read a Unix time or an offset as a time.
_NO_ISO_DATE = re.compile(r"\d{9}|\d{4}-\d\d-\d\d[+\d]")
_NO_ISO_TIME = re.compile(r"\d{7}")


def convert_with_digits(convert: Callable[[Any], Any], raw: Any) -> Any:
    """Decode a payload so that a Decimal gets all digits of a JSON number."""
    digits: dict[int, str] = {}

    def parse_float(text: str) -> float:
        number = float(text)
        digits[id(number)] = text
        return number

    token = _digits.set(digits)
    try:
        return convert(json.loads(raw, parse_float=parse_float) if isinstance(raw, str | bytes) else raw)
    finally:
        _digits.reset(token)


def _decimal(value: Any) -> Decimal:
    return Decimal(_digits.get().get(id(value), str(value)) if type(value) is float else str(value))


def scalar_converter(type_: Any) -> Converter:
    """Return the converter to such a class, or raise `ConfigError` for any other class."""
    kind: Any = class_of(type_)
    if issubclass(kind, enum.Enum):
        others = [one for one in kind if type(one.value) not in (str, int, float)]
        return checked(_by_json(others, kind) if others else kind, f"a value of {kind.__name__}")
    if issubclass(kind, date | time):
        return _moment(kind)
    if kind is Decimal:
        return checked(_decimal, "a number such as 1.5")
    if kind is UUID:
        return checked(lambda value: UUID(str.strip(value).lower()), "a UUID")
    if issubclass(kind, str | int | float) or any(is_kind(kind, "numpy", name) for name in ("number", "datetime64")):
        return checked(_subclass(kind), f"a value of {kind.__name__}")
    raise unsupported(type_)


def _moment(kind: Any) -> Converter:
    example, is_wrong = ("2026-01-31", _NO_ISO_DATE.match) if issubclass(kind, date) else ("14:30", _NO_ISO_TIME.match)

    def parse(text: str) -> Any:
        text = str.strip(text).upper()
        if is_wrong(text):
            raise ValueError
        return kind.fromisoformat(text)

    if is_kind(kind, "pandas", "Timestamp"):  # Its `fromisoformat` drops nanoseconds.
        return checked(lambda text: kind(str.strip(text).upper()), f"ISO 8601 text such as {example}")
    return checked(parse, f"ISO 8601 text such as {example}")


def _subclass(kind: Any) -> Converter:
    """Return a function that calls a class of text or numbers, but only with a value that it keeps whole."""
    is_whole = issubclass(kind, int) or is_kind(kind, "numpy", "integer")
    is_number = issubclass(kind, int | float) or is_kind(kind, "numpy", "number")
    number = plain_conversion([int if is_whole else float]).convert

    def make(value: Any) -> Any:
        if type(value) is str or (type(value) is int and not is_number):
            return kind(value)
        if is_number:
            made = kind(number(value))
            if is_whole or not math.isinf(abs(made)):
                return made
        raise ValueError

    return make


def literal_conversion(type_: Any) -> Conversion:
    """Return the conversion to one of the values of a `Literal`. Its numbers and booleans are also read from text."""
    choices, expected = typing.get_args(type_), f"a value of {describe_type(type_)}"
    texts = {one for one in choices if type(one) is str}
    others = {(type(one), one) for one in choices if type(one) in PLAIN and type(one) is not str}
    readers = [plain_conversion([kind]).convert for kind in PLAIN if kind in dict(others)]
    members = [one for one in choices if isinstance(one, enum.Enum)]

    def convert(value: Any) -> Any:
        if type(value) is str and value in texts:
            return value
        for read in readers:
            with suppress(PayloadError):
                if (type(made := read(value)), made) in others:
                    return made
        raise WrongValue(expected, value)

    return Conversion(_by_json(members, convert)) if members else Conversion(convert, Kept(texts=texts))


def _by_json(members: list[enum.Enum], other: Converter) -> Converter:
    """Return a function that finds these members of enums by their JSON, and passes other values to `other`."""
    known = {}
    for member in members:
        with suppress(TypeError, ValueError):
            known[dump_json(member)] = member
    return lambda value: known[text] if (text := dump_json(value)) in known else other(value)


def unsupported(type_: Any) -> ConfigError:
    """Return the error for an annotation to which no JSON can be converted."""
    name = getattr(type_, "__name__", type_)
    if getattr(type_, "__module__", "").partition(".")[0] in sys.stdlib_module_names:
        advice = "a JSON type such as str or float. A pydantic model can also have fields such as timedelta and bytes"
    else:
        advice = "a dataclass, a TypedDict, a pydantic or msgspec type, or a JSON type"
    return ConfigError(f"cannot decode JSON to {name}; pass decode= to the subscription, or replace {name} by {advice}")
