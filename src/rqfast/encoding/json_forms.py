"""Gives the values that orjson does not know their JSON form. The core calls it. It imports none of their libraries."""

from __future__ import annotations

import dataclasses
import inspect
import sys
from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime, time
from enum import Enum
from functools import lru_cache
from operator import attrgetter
from types import NoneType
from typing import Any, NamedTuple

from ..interrupts import raise_interrupt
from .model_json import has_own_form, model_json
from .object_fields import (
    has_only_slots,
    is_django_model,
    is_mapped,
    object_reader,
    public_fields,
    read_field,
)

# How many levels of a value an error names.
MAX_PATH = 6
# orjson reports a lack of memory as invalid input, with these words. The second text is that of version 3.10.
ORJSON_NO_MEMORY = ("Not enough memory to allocate", "memory allocation failed")


def is_kind(kind: type, module: str, name: str) -> bool:
    """Return whether a class derives from one of a library. A library that was not imported has no classes."""
    return issubclass(kind, getattr(sys.modules.get(module), name, ()))


def json_form(value: Any) -> Any:
    """Return a value that is a step closer to JSON, or raise `TypeError`. A model gives its JSON text."""
    convert = _converter(type(value))  # type: ignore[arg-type]
    if convert is not None:
        return convert(value)
    raise TypeError(f"Type is not JSON serializable: {type(value).__name__}")


class Form(NamedTuple):
    """What the core needs to convert the values of a class quickly.

    Attributes:
        convert: The function that does the work of `json_form`.
        names: The fields of a dataclass that the core may read itself, or None.
        has_slots: Whether they are slots. If not, `__dict__` is the JSON form whenever it has exactly these keys.
        min_size: Returns a lower bound for the JSON of a value that `convert` would copy.
        is_model: Whether `convert` returns JSON text.
    """

    convert: Callable[[Any], Any]
    names: tuple[str, ...] | None = None
    has_slots: bool = False
    min_size: Callable[[Any], int] | None = None
    is_model: bool = False


def form_of(kind: type) -> Form:
    """Return how the values of a class are converted."""
    convert = _converter(kind) or json_form
    if convert is model_json or is_kind(kind, "msgspec", "Struct"):
        return Form(convert, is_model=True)
    if convert is not _object or not dataclasses.is_dataclass(kind):
        return Form(convert, min_size=_size_reader(kind))
    names, has_slots = public_fields(kind), has_only_slots(kind)
    computes = inspect.isfunction(kind.__getattribute__) or any(
        inspect.isdatadescriptor(inspect.getattr_static(kind, name, None)) for name in names
    )
    return Form(convert, None if is_mapped(kind) or (computes and not has_slots) else names, has_slots)


def _size_reader(kind: type) -> Callable[[Any], int] | None:
    if issubclass(kind, str):
        return str.__len__
    if is_kind(kind, "numpy", "ndarray") or is_kind(kind, "pandas.api.extensions", "ExtensionArray"):
        return lambda value: int(value.size) * (len("0.0,") if value.dtype.kind == "f" else len("0,"))
    if issubclass(kind, Mapping):
        return lambda value: kind.__len__(value) * len('"":0,')
    return len if issubclass(kind, list) else None


@lru_cache(maxsize=1024)
def _converter(kind: Any) -> Callable[[Any], Any] | None:
    if issubclass(kind, (Enum, str, int, list, dict)):
        return _subclass_converter(kind)
    if dataclasses.is_dataclass(kind):
        return model_json if has_own_form(kind) else _object
    if hasattr(kind, "model_dump_json"):
        return model_json
    if is_kind(kind, "msgspec", "Struct"):
        encode: Callable[[Any], bytes] = sys.modules["msgspec"].json.encode
        return encode
    if is_kind(kind, "numpy", "ndarray") and not _is_missing(kind):
        return lambda value: list(value) if value.ndim else value[()]
    if is_kind(kind, "pandas.api.extensions", "ExtensionArray"):
        return list
    return _object if _is_of_orm(kind) else _scalar_converter(kind) or _field_reader(kind)


def _is_of_orm(kind: type) -> bool:
    return is_mapped(kind) or is_django_model(kind)


def _subclass_converter(kind: Any) -> Callable[[Any], Any] | None:
    """Ask a container for its items. orjson would read the storage of the base class, which may be empty."""
    if issubclass(kind, Enum):
        return attrgetter("value")
    if issubclass(kind, dict):
        return _field_reader(kind)
    if issubclass(kind, list):
        # An array has no place for fields.
        return None if _declared_fields(kind) else list
    return str.__str__ if issubclass(kind, str) else int.__int__


def _object(value: Any) -> dict[Any, Any]:
    fields: Any = fields_of(value)
    return {name: fields[name] for name in fields}


def _scalar_converter(kind: type) -> Callable[[Any], Any] | None:
    if _is_missing(kind):
        return lambda _: None
    if is_kind(kind, "decimal", "Decimal") or is_kind(kind, "uuid", "UUID"):
        return str
    if is_kind(kind, "django.db.models.fields.files", "FieldFile"):
        return attrgetter("name")
    if is_kind(kind, "numpy", "generic"):
        return _numpy_scalar
    if is_kind(kind, "pandas", "Timestamp"):
        return lambda value: value.isoformat()  # Only its own method knows the nanoseconds.
    if issubclass(kind, float):
        return float.__float__
    return next((base.isoformat for base in (datetime, date, time) if issubclass(kind, base)), None)


def _is_missing(kind: type) -> bool:
    if is_kind(kind, "numpy.ma.core", "MaskedConstant"):
        return True
    pandas = sys.modules.get("pandas")
    return pandas is not None and kind in (type(pandas.NA), type(pandas.NaT))


def _numpy_scalar(value: Any) -> Any:
    kind = value.dtype.kind
    if kind == "f":
        number = float(str(value))  # `item` would turn the float32 0.1 into 0.10000000149011612.
        if value.itemsize > 8 and number == number and value not in (number, type(value)(repr(number))):
            raise TypeError("a longdouble has more digits than a float")
        return number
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


def field_value(value: Any, name: str, absent: Any) -> Any:
    """Return one field of a record, or `absent`. Raise `TypeError` if it cannot be read."""
    if name in _declared_fields(type(value)):  # type: ignore[arg-type]
        return read_field(value, name)
    fields = fields_of(value)
    return absent if fields is None else fields.get(name, absent)


@lru_cache(maxsize=1024)
def _declared_fields(kind: type) -> tuple[str, ...]:
    if issubclass(kind, tuple):
        return getattr(kind, "_fields", ())
    return public_fields(kind) if dataclasses.is_dataclass(kind) and not issubclass(kind, dict) else ()


def is_record(value: Any) -> bool:
    """Return whether a value has named fields."""
    return _field_reader(type(value)) is not None  # type: ignore[arg-type]


@lru_cache(maxsize=1024)
def _field_reader(kind: type) -> Callable[[Any], Mapping[Any, Any]] | None:
    read = object_reader(kind)
    if issubclass(kind, dict):
        items = _dict_reader(kind)
        return items if read is None else lambda value: _with_fields(items(value), read(value))
    if read is not None:
        return read
    if is_kind(kind, "pydantic.main", "BaseModel"):
        hidden = {name for name, field in getattr(kind, "model_fields", {}).items() if field.exclude}
        return lambda value: {name: one for name, one in value if name not in hidden}
    if is_kind(kind, "msgspec", "Struct"):
        return lambda value: {name: getattr(value, name) for name in value.__struct_fields__}
    if hasattr(kind, "_fields") and hasattr(kind, "_asdict"):  # Named tuples, and the rows of SQLAlchemy.
        return lambda value: record(_column_names(tuple(value._fields)), value)
    if is_kind(kind, "sqlalchemy", "RowMapping"):
        return lambda value: record(_column_names(tuple(value.keys())), value.values())
    if is_kind(kind, "sqlite3", "Row"):
        return lambda value: record(value.keys(), value)
    if issubclass(kind, Mapping) and hasattr(kind, "multi_items"):  # Starlette's `items` hides repeated names.
        return lambda value: _record_of(value.multi_items())
    if issubclass(kind, Mapping) or is_kind(kind, "asyncpg", "Record"):
        return lambda value: _record_of(value.items())
    return None


def _dict_reader(kind: Any) -> Callable[[Any], dict[Any, Any]]:
    # The methods come from the class, because some dicts show a key such as "items" as an attribute.
    if hasattr(kind, "getlist") and hasattr(kind, "lists"):
        # In Django and Werkzeug, `items` has only one value of each list.
        return lambda value: dict(kind.lists(value))
    if inspect.isfunction(kind.items):
        return lambda value: _record_of(kind.items(value))
    if kind.__getitem__ is dict.__getitem__ and kind.__iter__ is dict.__iter__:
        return dict.copy
    # A cache may change its order when it is read.
    return lambda value: {name: value[name] for name in list(value)}


def _with_fields(items: dict[Any, Any], fields: Mapping[str, Any]) -> dict[Any, Any]:
    return items | {name: fields[name] for name in fields if name not in items}


def _record_of(items: Iterable[tuple[Any, Any]]) -> dict[Any, Any]:
    pairs = list(items)
    found = dict(pairs)
    return found if len(found) == len(pairs) else record(*zip(*pairs, strict=True))


def plain_names(names: Iterable[Any]) -> list[Any]:
    """Return keys as orjson takes them. It refuses a subclass of str, such as the name of a column of SQLAlchemy."""
    return [name if type(name) is str or not isinstance(name, str) else json_form(name) for name in names]


_column_names = lru_cache(maxsize=1024)(plain_names)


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
    except TypeError as error:
        raise_interrupt(error)
        if convert is not _numpy_scalar:
            raise
        return value


def is_nan(value: Any) -> bool:
    """Return True for the NaN of a float or of a Decimal."""
    if type(value) is float:
        return value != value
    return is_kind(type(value), "decimal", "Decimal") and bool(value.is_nan())


@lru_cache(maxsize=1024)
def _is_typed(kind: type) -> bool:
    if issubclass(kind, Enum | str | int | list) or _is_of_orm(kind):
        return True
    return dataclasses.is_dataclass(kind) or hasattr(kind, "model_dump_json") or is_kind(kind, "msgspec", "Struct")


def members_of(value: Any) -> Iterable[tuple[Any, Any]]:
    """Return the names and values of a record's fields, or the positions and items of a list."""
    if (fields := fields_of(value)) is not None:
        return fields.items()
    if isinstance(value, list | tuple) or (is_kind(type(value), "numpy", "ndarray") and value.ndim):
        return enumerate(value)
    return ()


def is_model(value: Any) -> bool:
    """Return whether pydantic or msgspec writes this value."""
    return is_kind(type(value), "msgspec", "Struct") or is_kind(type(value), "pydantic.main", "BaseModel")


def refused_field(model: Any) -> str | None:
    """Return the first field that pydantic or msgspec cannot write. Their own errors name none."""
    is_struct = is_kind(type(model), "msgspec", "Struct")
    for name, value in members_of(model) if is_model(model) else ():
        try:
            sys.modules["msgspec"].json.encode(value) if is_struct else model.model_dump_json(include={name})
        except AttributeError:  # pydantic 1
            break
        except Exception as error:  # msgspec raises RecursionError for a cycle.
            raise_interrupt(error)
            return str(name)
    return None


def field_with(value: Any, is_bad: Callable[[Any], bool]) -> str:
    """Return the path to the innermost bad part of a value, such as "lines[2].photo". It is "" for the value itself."""
    return bad_part(value, is_bad, members_of)[0]


def bad_part(
    value: Any, is_bad: Callable[[Any], bool], members: Callable[[Any], Iterable[tuple[Any, Any]]]
) -> tuple[str, Any]:
    """Return the path of `field_with`, and the part at its end. The search descends only into `members`."""
    path = ""
    for _ in range(MAX_PATH):
        try:
            name, value = next((name, one) for name, one in members(value) if is_bad(one))
        except (StopIteration, TypeError) as error:
            raise_interrupt(error)
            break
        path += step_to(name)
    return path.removeprefix(".")[:200], value


def step_to(name: Any) -> str:
    """Return the part of a path that leads to a field or to a position."""
    return f"[{name}]" if type(name) is int else f".{name[:200] if isinstance(name, str) else name}"
