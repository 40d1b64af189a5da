"""Gives the values that orjson does not know their JSON form. The core calls it. It imports none of their libraries."""

from __future__ import annotations

import dataclasses
import sys
from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime, time
from functools import lru_cache
from types import NoneType
from typing import Any

from orjson import Fragment

from .model_json import has_own_form, model_json

# How many levels of a value an error names.
MAX_PATH = 6


def is_kind(kind: type, module: str, name: str) -> bool:
    """Return whether a class derives from one of a library. A library that was not imported has no classes."""
    return issubclass(kind, getattr(sys.modules.get(module), name, ()))


def json_form(value: Any) -> Any:
    """Return a value that is a step closer to JSON, or raise `TypeError`."""
    convert = _converter(type(value))  # type: ignore[arg-type]
    if convert is not None:
        return convert(value)
    if hasattr(value, "model_dump_json"):
        return _model(value)
    raise TypeError(f"Type is not JSON serializable: {type(value).__name__}")


@lru_cache(maxsize=1024)
def _converter(kind: type) -> Callable[[Any], Any] | None:
    if dataclasses.is_dataclass(kind):
        return _model if has_own_form(kind) else _dataclass_reader(kind)
    if hasattr(kind, "model_dump_json"):
        return _model
    if is_kind(kind, "msgspec", "Struct"):
        return lambda value: Fragment(sys.modules["msgspec"].json.encode(value))
    if is_kind(kind, "numpy", "ndarray"):
        return lambda value: list(value) if value.ndim else value[()]
    if is_kind(kind, "pandas.api.extensions", "ExtensionArray"):
        return list
    return _scalar_converter(kind) or _field_reader(kind)


def _scalar_converter(kind: type) -> Callable[[Any], Any] | None:
    if _is_missing(kind):
        return lambda _: None
    if is_kind(kind, "decimal", "Decimal") or is_kind(kind, "uuid", "UUID"):
        return str
    if is_kind(kind, "numpy", "generic"):
        return _numpy_scalar
    if is_kind(kind, "pandas", "Timestamp"):
        return lambda value: value.isoformat()  # Only its own method knows the nanoseconds.
    if issubclass(kind, float):
        return float.__float__
    return next((base.isoformat for base in (datetime, date, time) if issubclass(kind, base)), None)


def _is_missing(kind: type) -> bool:
    pandas = sys.modules.get("pandas")
    return pandas is not None and kind in (type(pandas.NA), type(pandas.NaT))


def _model(value: Any) -> Fragment:
    return Fragment(model_json(value))


def _numpy_scalar(value: Any) -> Any:
    kind = value.dtype.kind
    if kind == "f":
        return float(str(value))  # `item` would turn the float32 0.1 into 0.10000000149011612.
    if kind in "biu":
        return value.item()
    if kind in "Mm" and str(value) == "NaT":
        return None
    if kind != "M":
        raise TypeError(f"Type is not JSON serializable: {type(value).__name__}")
    item = value.item()
    if type(item) is int:  # Python's datetime has no nanoseconds.
        coarse = value.astype("datetime64[us]")
        item = coarse.item() if coarse == value else str(value)
    if type(item) is int:
        raise TypeError("a date must be in the years 1 to 9999")
    return item


# -- records ------------------------------------------------------------------------------------------------------


def fields_of(value: Any) -> Mapping[Any, Any] | None:
    """Return the fields of a mapping, a row, a dataclass or a model. Return None for any other value."""
    read = _field_reader(type(value))  # type: ignore[arg-type]
    return None if read is None else read(value)


@lru_cache(maxsize=1024)
def _field_reader(kind: type) -> Callable[[Any], Mapping[Any, Any]] | None:
    if dataclasses.is_dataclass(kind):
        return _dataclass_reader(kind)
    if is_kind(kind, "pydantic.main", "BaseModel"):
        hidden = {name for name, field in getattr(kind, "model_fields", {}).items() if field.exclude}
        return lambda value: {name: one for name, one in value if name not in hidden}
    if is_kind(kind, "msgspec", "Struct"):
        return lambda value: {name: getattr(value, name) for name in value.__struct_fields__}
    if hasattr(kind, "_fields") and hasattr(kind, "_asdict"):  # Named tuples, and the rows of SQLAlchemy.
        return lambda value: record(value._fields, value)
    if is_kind(kind, "sqlite3", "Row"):
        return lambda value: record(value.keys(), value)
    if issubclass(kind, Mapping) or is_kind(kind, "asyncpg", "Record"):
        return lambda value: record(list(value.keys()), value.values())
    return None


def _dataclass_reader(kind: type) -> Callable[[Any], Mapping[str, Any]]:
    """Return a function that gets the same fields as orjson does."""
    names = [field.name for field in dataclasses.fields(kind) if not field.name.startswith("_")]
    if "__slots__" in vars(kind):
        return lambda value: {name: getattr(value, name) for name in names}
    public = frozenset(names)

    def read(value: Any) -> Mapping[str, Any]:
        found: dict[str, Any] = value.__dict__
        return found if public.issuperset(found) else {name: one for name, one in found.items() if name[:1] != "_"}

    return read


def record(names: Iterable[Any], values: Iterable[Any]) -> dict[Any, Any]:
    """Return a row as a dict. Raise `TypeError` if one value would hide another."""
    names = list(names)
    found = dict(zip(names, values, strict=True))
    if len(found) < len(names):
        repeated = next(name for name in found if names.count(name) > 1)
        raise TypeError(f"each column must have its own name, but {repeated!r} occurs twice")
    return found


def plain_row(value: Any) -> Any:
    """Return a table's row with dicts, lists, text for times, and None for missing values.

    Dataclasses, models and values without a JSON form stay as they are.
    """
    kind: Any = type(value)
    if kind in (str, int, bool, NoneType):
        return value
    if kind is dict:
        return {name: plain_row(one) for name, one in value.items()}
    if kind in (list, tuple):
        return list(map(plain_row, value))
    if is_nan(value):
        return None
    if kind is float or (convert := _converter(kind)) is None or _is_typed(kind):
        return value
    try:
        return plain_row(convert(value))
    except TypeError:
        if convert is not _numpy_scalar:
            raise
        return value


def is_nan(value: Any) -> bool:
    """Return True for the NaN of a float or of a Decimal."""
    if type(value) is float:
        return value != value
    return is_kind(type(value), "decimal", "Decimal") and bool(value.is_nan())


def _is_typed(kind: type) -> bool:
    return dataclasses.is_dataclass(kind) or hasattr(kind, "model_dump_json") or is_kind(kind, "msgspec", "Struct")


def members_of(value: Any) -> Iterable[tuple[Any, Any]]:
    """Return the names and values of a record's fields, or the positions and items of a list."""
    if (fields := fields_of(value)) is not None:
        return fields.items()
    if isinstance(value, list | tuple) or (is_kind(type(value), "numpy", "ndarray") and value.ndim):
        return enumerate(value)
    return ()


def field_with(value: Any, is_bad: Callable[[Any], bool]) -> str:
    """Return the path to the innermost bad part of a value, such as "lines[2].photo". It is "" for the value itself."""
    path = ""
    for _ in range(MAX_PATH):
        try:
            name, value = next((name, one) for name, one in members_of(value) if is_bad(one))
        except (StopIteration, TypeError):
            break
        path += f"[{name}]" if type(name) is int else f".{name}"
    return path.removeprefix(".")[:200]
