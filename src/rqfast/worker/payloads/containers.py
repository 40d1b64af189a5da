"""Converts arrays and objects. A value of another shape is never taken apart."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from .errors import Converter, PayloadError, kind_of


def array_converter(kind: Any, each: list[Converter | None]) -> Converter | None:
    """Return the converter to a list, set or tuple. `each` has one for all items, or one for each position."""
    has_classes, convert = any(each), each[0] if len(each) == 1 else None
    if kind is list and not has_classes:
        return None

    def make(value: Any) -> Any:
        if type(value) is not list:
            if has_classes and type(value) is not dict and value != "":
                raise PayloadError(f"{{item}} must be a JSON array, got {kind_of(value)}")
            return value
        if convert is not None:
            value = convert_items(convert, value)
        elif has_classes:
            if len(value) != len(each):
                raise PayloadError(f"{{item}} must have {len(each)} items, got {len(value)}")
            value = convert_positions(each, value)
        try:
            return value if kind is list else kind(value)
        except TypeError:
            raise PayloadError("{item} must have only items that can be in a set") from None

    return make


def tuple_converter(each: list[Converter | None], length: int | None) -> Converter:
    """Return the converter to a tuple. It also takes a named tuple, which is stored as an object."""
    convert = array_converter(tuple, each)
    assert convert is not None

    def make(value: Any) -> Any:
        if type(value) is not dict:
            return convert(value)
        # Another object must not pass as it is, because a handler that unpacks it would get its keys.
        if each and len(value) not in (0, length):
            raise PayloadError("{item} must be a JSON array, got dict")
        return convert(list(value.values()))

    return make


def object_converter(convert: Converter) -> Converter:
    """Return the converter to a dict whose values need one."""

    def make(value: Any) -> Any:
        if type(value) is not dict:
            raise PayloadError(f"{{item}} must be a JSON object, got {kind_of(value)}")
        return convert_values(convert, value)

    return make


def convert_items(convert: Converter, items: list[Any]) -> list[Any]:
    """Convert each item of an array."""
    done: list[Any] = []
    try:
        for item in items:
            done.append(convert(item))
    except PayloadError as error:
        error.within(len(done))
        raise
    return done


def convert_positions(converters: list[Converter | None], items: Iterable[Any]) -> list[Any]:
    """Convert the items of an array, each with its own converter. Further items stay as they are."""
    done = list(items)
    for at, convert in enumerate(converters[: len(done)]):
        try:
            done[at] = done[at] if convert is None else convert(done[at])
        except PayloadError as error:
            error.within(at)
            raise
    return done


def convert_values(convert: Converter, entries: dict[str, Any]) -> dict[str, Any]:
    """Convert each value of an object."""
    try:
        return {key: convert(one) for key, one in entries.items()}
    except PayloadError as error:
        error.within(None)
        raise


def convert_fields(converters: dict[str, Converter], fields: dict[str, Any], owner: str) -> dict[str, Any]:
    """Return a copy of an object with these fields converted."""
    done = fields.copy()
    for name, convert in converters.items():
        if name in done:
            try:
                done[name] = convert(done[name])
            except PayloadError as error:
                error.within(name, owner)
                raise
    return done
