"""Converts to int, float, bool, str and None. It reads text as in a row of CSV, and never changes a number."""

from __future__ import annotations

import math
import re
from collections.abc import Collection
from contextlib import suppress
from decimal import Decimal
from types import NoneType
from typing import Any

from ..._core import Kept
from .conversions import Conversion
from .errors import PayloadError, kind_of

PLAIN = {int: "a whole number", float: "a number such as 1.5", bool: "true or false", str: "text", NoneType: "null"}

# From here on, a float does not have all digits of a whole number.
_MAX_EXACT = 2**53

# Spreadsheets write 3 as "3.0" or "3.00". "3.000" can mean three thousand.
_INT = re.compile(r"([+-]?[0-9]+)(\.00?)?")
_FLOAT = re.compile(r"[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)(e[+-]?[0-9]+)?")
_NOT_FINITE = re.compile(r"[+-]?(inf|infinity|nan)")
_BOOLS = dict.fromkeys(("true", "t", "yes", "y", "1"), True) | dict.fromkeys(("false", "f", "no", "n", "0"), False)


def plain_conversion(members: Collection[type]) -> Conversion:
    """Return the conversion to one of these types, or to a union of them."""
    kinds = frozenset(members)
    expected = " or ".join(words for kind, words in PLAIN.items() if kind in kinds)

    def convert(value: Any) -> Any:
        given = type(value)
        if given in kinds:
            return value
        if given is int and float in kinds and -_MAX_EXACT < value < _MAX_EXACT:
            return float(value)
        if given is str:
            text = value.strip().lower()
            if not text and NoneType in kinds:
                return None
            made = _from_text(text, kinds)
        else:
            made = _from_number(value, kinds) if given is int or given is float else None
        if made is None:
            raise PayloadError(f"{{item}} must be {expected}, got {kind_of(value)}")
        return made

    return Conversion(convert, Kept(kinds))


def _from_text(text: str, kinds: frozenset[type]) -> float | None:
    if int in kinds and (match := _INT.fullmatch(text)):
        with suppress(ValueError):  # Python limits the number of digits.
            return int(match[1])
    if float in kinds and (math.isfinite(float(text)) if _FLOAT.fullmatch(text) else _NOT_FINITE.fullmatch(text)):
        return float(text)
    return _BOOLS.get(text) if bool in kinds else None


def _from_number(number: float, kinds: frozenset[type]) -> float | None:
    """Return the same number in another type. pandas writes 7 as 7.0, and SQLite writes True as 1."""
    if float in kinds and _is_written_float(number):
        return float(number)
    if int in kinds and abs(number) < _MAX_EXACT and number.is_integer():
        return int(number)
    return bool(number) if bool in kinds and number in (0, 1) else None


def _is_written_float(number: float) -> bool:
    """Return True if a large integer stands for a float. JavaScript and Go write such floats without an exponent."""
    nearest = float(Decimal(number))
    return number in (nearest, Decimal(repr(nearest)))
