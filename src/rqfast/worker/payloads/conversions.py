"""The steps that take decoded JSON to a declared type."""

from __future__ import annotations

from collections.abc import Callable
from types import NoneType
from typing import Any, NamedTuple

from ..._core import Kept

type Converter = Callable[[Any], Any]


class Conversion(NamedTuple):
    """How a JSON value becomes a value of one annotation.

    Attributes:
        convert: Returns a value of that type, or raises `PayloadError`. It never changes its argument.
        kept: JSON values that `convert` returns as they are. The core finds these, so that most values need no call.
    """

    convert: Converter
    kept: Kept = Kept()


JSON_TYPES: frozenset[type] = frozenset({dict, list, str, int, float, bool, NoneType})
ANYTHING = Conversion(lambda value: value, Kept(JSON_TYPES))
