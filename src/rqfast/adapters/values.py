"""Refuses the arguments and results that the conversion to JSON would damage.

Each framework documents how it converts values, for example a tuple to a list. That stays its own choice.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from itertools import count
from typing import Any

MASK = "**********"
# Most values have one of these types. Testing for them first spares the slower tests for other classes.
_CONTAINERS = frozenset({dict, list, tuple})
_EXACT = frozenset({str, int, bool, type(None)})


def refuse_losses(given: Any, stored: Any, name: str) -> None:
    """Compare a value with the form in which it is stored. `name` is what an error calls it.

    Raises:
        ValueError: a number, a secret or an item of a dict is lost.
    """
    if given is stored:
        return
    if type(given) not in _CONTAINERS:
        given = _content(given, stored, name)
    for key, item, stored_item in _items(given, stored, name):
        kind = type(item)
        if kind not in _EXACT and (kind is not float or stored_item is None):
            refuse_losses(item, stored_item, f"{name}[{key!r}]")


def _content(given: Any, stored: Any, name: str) -> Any:
    """Return what may hold further values, such as the fields of a model. Raise if a float or a secret is lost."""
    if isinstance(given, float):
        if stored is None and not math.isfinite(given):
            raise ValueError(f"{name} is NaN or infinity, which JSON does not have; use None or a text instead")
    elif hasattr(type(given), "get_secret_value"):
        if stored in (MASK, str(given)) and given.get_secret_value() not in (stored, b""):
            raise ValueError(f"{name} is a secret, which would be masked; to store it, use get_secret_value()")
    elif hasattr(type(given), "model_dump"):
        with suppress(TypeError):  # pydantic converts a set of models only to JSON.
            return _content(given.model_dump(warnings=False), stored, name)
    elif is_dataclass(given):
        return {field.name: getattr(given, field.name) for field in fields(given)}
    else:
        return given
    return None


def _items(given: Any, stored: Any, name: str) -> Iterable[tuple[Any, Any, Any]]:
    """Return the key and both forms of each item in a container. If a serializer has reshaped it, return none."""
    if isinstance(stored, list):
        is_list = type(given) in (list, tuple) or (isinstance(given, Collection) and not isinstance(given, Mapping))
        if is_list and len(stored) == len(given):
            return zip(count(), given, stored)
    elif isinstance(stored, dict) and isinstance(given, (dict, Mapping)):
        if len(stored) == len(given):
            return zip(given, given.values(), stored.values(), strict=True)
        # An item is missing. Unless a serializer left it out, its key met one of another type, or a second NaN.
        if len(set(map(type, given))) > 1 or len(set(map(repr, given))) < len(given):
            raise ValueError(f"{name} has two keys that are the same text in JSON; use only str as keys")
    return ()
