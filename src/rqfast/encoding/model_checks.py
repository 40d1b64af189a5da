"""Finds the values that pydantic or msgspec would replace without an error: NaN, infinity and secrets.

The core surveys each model with `parts_reader`. Only a model with a doubtful value needs the other functions.
"""

from __future__ import annotations

import dataclasses
import json
import math
import sys
from collections import deque
from collections.abc import Callable, Iterator, Mapping, Set
from enum import Enum
from functools import lru_cache
from operator import attrgetter
from typing import Any

from ..interrupts import raise_interrupt
from .json_forms import fields_of, is_kind, step_to
from .model_json import schema_has
from .object_fields import is_mapped, load_columns
from .refusals import WouldChange, not_finite

# What pydantic writes in place of a secret.
HIDDEN = "**********"
SECRET_ADVICE = (
    "to store it as plain text, make the field a str or give it a field_serializer. To leave it out, declare it with "
    "Field(exclude=True)"
)
# The classes of these modules are written as short text.
_SCALAR_MODULES = {"datetime", "decimal", "ipaddress", "pathlib", "uuid", "pydantic.networks"}


def parts_reader(kind: Any) -> Callable[[Any], Any] | bool:
    """Return a function that gets the parts of an object. Return True if it has none, and False if they are unknown."""
    if issubclass(kind, Enum):
        return attrgetter("_value_")
    if is_mapped(kind):  # Its fields may need a query, and its relationships lead back to it.
        return False
    if is_kind(kind, "pydantic.main", "BaseModel"):
        return _model_reader(kind)
    if is_kind(kind, "msgspec", "Struct"):
        astuple: Callable[[Any], Any] = sys.modules["msgspec"].structs.astuple
        return astuple
    if dataclasses.is_dataclass(kind):
        # Within a model, the private fields are written too.
        names = [*(field.name for field in dataclasses.fields(kind)), *_computed_fields(kind)]
        return attrgetter(*names) if names else True
    if issubclass(kind, dict):
        return lambda value: list(dict.items(value))
    if is_kind(kind, "msgspec", "UnsetType"):
        return True
    return any(base.__module__ in _SCALAR_MODULES for base in kind.__mro__)


def _computed_fields(kind: Any) -> list[str]:
    """Return the computed fields of pydantic that may have a doubtful value."""
    fields = getattr(getattr(kind, "__pydantic_decorators__", None), "computed_fields", {})
    return [name for name, field in fields.items() if field.info.return_type not in (str, int, bool)]


def _model_reader(kind: Any) -> Callable[[Any], Any]:
    names = [*_computed_fields(kind), *(["__pydantic_extra__"] if kind.model_config.get("extra") == "allow" else [])]
    excluded = {name for name, field in kind.model_fields.items() if field.exclude}
    if not excluded:
        return attrgetter("__dict__", *names) if names else vars
    read = attrgetter(*names) if names else lambda _: None
    return lambda model: [read(model), *[one for name, one in model.__dict__.items() if name not in excluded]]


def plain_values(model: Any) -> Any:
    """Return what a model has chosen to write, as Python's values. Its texts are not copied."""
    if "_sa_instance_state" in getattr(model, "__dict__", ()):
        load_columns(model)
    try:
        if any(isinstance(one, Iterator) for one in _leaves(model)):
            return model  # A serializer would use it up, and leave nothing for the JSON.
        if is_kind(type(model), "msgspec", "Struct"):
            return sys.modules["msgspec"].to_builtins(model, builtin_types=(bytes, bytearray, memoryview))
        if not hasattr(model, "__pydantic_serializer__"):
            return None
        if hasattr(model, "model_dump"):
            return model.model_dump(warnings=False)
        return model.__pydantic_serializer__.to_python(model, warnings=False)
    except Exception as error:
        # Some models have only a JSON form, such as one with a set of models.
        raise_interrupt(error)
        return model


def may_shrink(model: Any) -> bool:
    """Return True if the user's code can make the JSON of a model smaller than its `plain_values`."""
    return _has_own_json(type(model))  # type: ignore[arg-type]


@lru_cache(maxsize=1024)
def _has_own_json(kind: type) -> bool:
    def is_own(function: Any) -> bool:
        return function is not None and not str(getattr(function, "__module__", "")).startswith("pydantic.")

    return is_own(getattr(kind, "model_dump_json", None)) or schema_has(
        kind, lambda node: str(node.get("when_used")).startswith("json") and is_own(node.get("function"))
    )


def check_kept(values: Any, text: str | bytes, is_row: bool) -> None:
    """Raise `WouldChange` if a model's JSON has a stand-in for one of its values. In a row, NaN may become null."""
    if values is not None:
        # Integers do not matter here, and Python limits their digits.
        _compare(values, json.loads(text, parse_int=len), "", is_row)


def check_constants(text: str) -> None:
    """Raise `WouldChange` for the words NaN and Infinity, which some models write although JSON lacks them."""

    def refuse(word: str) -> None:
        raise not_finite(float(word), True)

    json.loads(text, parse_constant=refuse, parse_int=len)


def _compare(given: Any, written: Any, path: str, is_row: bool) -> None:
    members = _members(given)
    if members is not None and type(written) is list and len(written) == len(members) and not isinstance(given, Set):
        written = dict(enumerate(written))
    if members is None or type(written) is not dict:
        _search(given, written, path, is_row)
        return
    # Aliases, keys that are no text, and serializers only for JSON can change the names.
    others = {name: one for name, one in written.items() if name not in members}
    renamed = [name for name in members if name not in written]
    new_names = dict(zip(renamed, others, strict=True)) if len(renamed) == len(others) else {}
    for name, one in members.items():
        place = path + step_to(name) if isinstance(name, str) or not isinstance(given, dict) else path
        if hasattr(name, "get_secret_value"):
            _search(name, list(others), place, is_row)
        if name in written or name in new_names:
            _compare(one, written[new_names.get(name, name)], place, is_row)
        else:
            _search(one, others, place, is_row)


def _search(given: Any, written: Any, path: str, is_row: bool) -> None:
    """Compare two values of different shapes. The stand-in for a part may be anywhere."""
    for one in _leaves(given):
        if isinstance(one, float) or is_kind(type(one), "numpy", "floating"):
            if math.isfinite(one) or (is_row and math.isnan(one)):
                continue
            if any(leaf is None or (type(leaf) is float and not math.isfinite(leaf)) for leaf in _leaves(written)):
                raise not_finite(one, is_row, path)
        elif hasattr(type(one), "get_secret_value"):
            masks = [mask for mask in (HIDDEN, str(one)) if mask != one.get_secret_value()]
            if any(leaf in masks for leaf in _leaves(written)):
                raise WouldChange("a secret that would be stored as asterisks", SECRET_ADVICE, path)
        elif isinstance(one, Iterator) and any(leaf in (None, HIDDEN) for leaf in _leaves(written)):
            # Its items are gone, so nothing shows what the JSON stands for.
            raise WouldChange("an iterator that may have had NaN or a secret", "declare the field as a list", path)


def _members(value: Any) -> Mapping[Any, Any] | None:
    if isinstance(value, list | tuple | Set | deque) or (is_kind(type(value), "numpy", "ndarray") and value.ndim):
        return dict(enumerate(value))
    return fields_of(value)


def _leaves(value: Any) -> Iterator[Any]:
    if isinstance(value, Enum):
        yield from _leaves(value.value)
    elif (members := _members(value)) is None:
        yield value
    else:
        for one in members.values():
            yield from _leaves(one)
