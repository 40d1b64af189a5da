"""The rule for values that name a group, a key or a deduplication id."""

from __future__ import annotations

import math
import sys
from enum import Enum
from typing import Any

from ..encoding.json_forms import is_kind, json_form

# From here on, a float stands for several whole numbers.
MAX_EXACT_FLOAT = 2**53


def id_text(value: Any) -> str | None:
    """Return text, a whole number or a UUID as text. Return None for a missing or empty value.

    Raises:
        ValueError: It is another value. The text says which kind, and can follow "got".
    """
    if type(value) is str:
        return value or None
    if type(value) is int:
        return str(value)
    if value is None:
        return None
    if isinstance(value, float):
        return _float_text(value)
    return _other_text(value)


def _float_text(value: float, max_exact: int = MAX_EXACT_FLOAT) -> str | None:
    # pandas keeps a column of whole numbers as floats once it has a gap.
    if math.isnan(value):
        return None
    if not value.is_integer():
        raise ValueError("a float that is no whole number")
    if abs(value) >= max_exact:
        raise ValueError("a float that may have lost digits; load such ids as integers or as text")
    return str(int(value))


def _other_text(value: Any) -> str | None:
    kind = type(value)
    if isinstance(value, Enum):
        return id_text(value.value)
    if isinstance(value, str):
        return str.__str__(value) or None
    if isinstance(value, int) and kind is not bool:
        return int.__repr__(value)
    if is_kind(kind, "uuid", "UUID"):
        return str(value)
    if is_kind(kind, "decimal", "Decimal"):
        return _decimal_text(value)
    if is_kind(kind, "numpy", "integer") and value.dtype.kind != "m":
        return str(value)
    if is_kind(kind, "numpy", "floating"):
        return _float_text(float(value), 2 ** (sys.modules["numpy"].finfo(kind).nmant + 1))
    is_missing = kind.__name__ in ("NAType", "NaTType", "datetime64") and json_form(value) is None
    if is_missing or is_kind(kind, "msgspec", "UnsetType"):
        return None
    raise ValueError(kind.__name__)


def _decimal_text(value: Any) -> str | None:
    if value.is_nan():
        return None
    if not value.is_finite() or value != value.to_integral_value():
        raise ValueError("a Decimal that is no whole number")
    if value and value.adjusted() >= 1024:
        raise ValueError("a Decimal with more than 1,024 digits")
    return str(int(value))
