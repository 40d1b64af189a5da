"""Converts arrays and objects. A value of another shape is refused."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from operator import call
from typing import Any

from ..._core import Kept, fields_to_convert
from .conversions import ANYTHING, Conversion, Converter
from .errors import PayloadError, kind_of

_NUMBERS = Kept(items=Kept([int, float]))


def array_conversion(kind: type, each: Conversion) -> Conversion:
    """Return the conversion to a list, a set or a tuple of any length."""
    kept = Kept([list]) if each is ANYTHING else Kept(items=each.kept)
    are_floats = each.kept.types == {float}

    def convert(value: Any) -> Any:
        if type(value) is not list:
            raise _no_array(value, kind)
        if not kept.includes(value):
            value = (are_floats and _as_floats(value)) or _items(map(each.convert, value))
        try:
            return value if kind is list else kind(value)
        except TypeError:
            raise PayloadError("{item} must have only items that can be in a set") from None

    return Conversion(convert, kept if kind is list else Kept())


def tuple_conversion(positions: list[Conversion]) -> Conversion:
    """Return the conversion to a tuple with one item for each position."""
    converters = [one.convert for one in positions]

    def convert(value: Any) -> Any:
        if type(value) is not list:
            raise _no_array(value, tuple)
        if len(value) != len(converters):
            raise PayloadError(f"{{item}} must have {len(converters)} items, got {len(value)}")
        return tuple(_items(map(call, converters, value)))

    return Conversion(convert)


def _as_floats(items: list[Any]) -> list[float] | None:
    """Convert a series of numbers at once. Return None if an item needs a closer look."""
    with suppress(OverflowError):
        if _NUMBERS.includes(items) and (floats := list(map(float, items))) == items:
            return floats
    return None


def _items(converted: Iterator[Any]) -> list[Any]:
    done: list[Any] = []
    try:
        done.extend(converted)
    except PayloadError as error:
        error.within(len(done))
        raise
    return done


def _no_array(value: Any, kind: type) -> PayloadError:
    # The order of an object's keys means nothing, so its values must not become the items of a tuple.
    advice = "; declare a NamedTuple to read an object" if kind is tuple and type(value) is dict else ""
    return PayloadError(f"{{item}} must be a JSON array, got {kind_of(value)}{advice}")


def object_conversion(make: Converter | None, keys: Converter | None, values: Conversion) -> Conversion:
    """Return the conversion to a dict. Without `keys`, its keys stay text. `make` turns it into another mapping."""
    kept = Kept([dict]) if values is ANYTHING else Kept(values=values.kept)

    def convert(value: Any) -> Any:
        if type(value) is not dict:
            raise PayloadError(f"{{item}} must be a JSON object, got {kind_of(value)}")
        if not kept.includes(value):
            value = _convert_values(values.convert, value)
        if keys is not None:
            value = _convert_keys(keys, value)
        return value if make is None else make(value)

    return Conversion(convert, kept if make is None and keys is None else Kept())


def _convert_values(convert: Converter, entries: dict[str, Any]) -> dict[str, Any]:
    try:
        return {key: convert(one) for key, one in entries.items()}
    except PayloadError as error:
        error.within(None)
        raise


def _convert_keys(convert: Converter, entries: dict[str, Any]) -> dict[Any, Any]:
    done = {convert(key): one for key, one in entries.items()}
    if len(done) < len(entries):
        raise PayloadError("{item} must have different keys, but two of them are the same after their conversion")
    return done


def fields_converter(fields: dict[str, Conversion], owner: str) -> Callable[[dict[str, Any]], dict[str, Any]]:
    """Return a function that converts these fields of an object. Other fields stay as they are."""
    kept = {name: one.kept for name, one in fields.items()}
    converters = {name: one.convert for name, one in fields.items()}

    def convert_fields(value: dict[str, Any]) -> dict[str, Any]:
        names = fields_to_convert(value, kept)
        done = value.copy() if names else value
        for name in names:
            try:
                done[name] = converters[name](value[name])
            except PayloadError as error:
                error.within(name, owner)
                raise
        return done

    return convert_fields
