"""Converts JSON objects to dataclasses, named tuples and TypedDicts."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from ..._core import dump_json
from .annotations import fields_without_init, required_fields
from .containers import fields_converter, object_conversion
from .conversions import ANYTHING, Conversion, Converter
from .errors import PayloadError, kind_of
from .refusals import Refusal, refusal


def dataclass_converter(kind: type, fields: dict[str, Conversion]) -> Converter:
    """Return the converter to a dataclass. It also sets the fields with `init=False`."""
    later = {name: one.convert for name, one in fields.items() if name in fields_without_init(kind)}
    create = _by_arguments(kind, {name: one for name, one in fields.items() if name not in later})

    def convert(value: Any) -> Any:
        made = create(value)
        for name, convert_field in later.items():
            if name in value:
                _set_field(made, name, value[name], convert_field)
        return made

    return convert if later else create


def _set_field(made: Any, name: str, value: Any, convert: Converter) -> None:
    """Set a field with `init=False`. If the class has made the same value, or the message has a gap, its own stays."""
    with suppress(AttributeError, TypeError, ValueError):  # It may have no value, or one without a JSON form.
        if dump_json(getattr(made, name)) == dump_json(value):
            return
    try:
        converted = convert(value)
    except PayloadError as error:
        if hasattr(made, name) and value in (None, ""):
            return
        error.within(name, type(made).__name__)
        raise
    with suppress(AttributeError, TypeError, ValueError):  # It can be a property that computes its value.
        object.__setattr__(made, name, converted)


def named_tuple_converter(kind: Any, fields: dict[str, Conversion]) -> Converter:
    """Return the converter to a named tuple. It takes an object or an array."""
    create = _by_arguments(kind, fields)

    def convert(value: Any) -> Any:
        if type(value) is list and len(value) > len(fields):
            raise PayloadError(f"{{item}} must have at most {len(fields)} items for {kind.__name__}, got {len(value)}")
        return create(dict(zip(kind._fields, value, strict=False)) if type(value) is list else value)

    return convert


def _by_arguments(kind: type, fields: dict[str, Conversion]) -> Converter:
    """Return a function that passes the fields of a JSON object to the class."""
    known, required, convert_fields = frozenset(fields), required_fields(kind), fields_converter(fields, kind.__name__)

    def convert(value: Any) -> Any:
        if type(value) is not dict:
            raise _no_object(value, kind)
        arguments = convert_fields(value)
        if not value.keys() <= known:  # A newer publisher may have added fields.
            arguments = {name: one for name, one in arguments.items() if name in known}
        try:
            return kind(**arguments)
        except Exception as error:
            if type(error) is TypeError and not required <= value.keys():
                raise Refusal(error, kind, value, _missing(required, value, kind)) from None
            raise refusal(error, kind, value)  # noqa: B904 - it can be the same error

    return convert


def typed_dict_converter(kind: type, fields: dict[str, Conversion], extra: Conversion) -> Converter:
    """Return the converter to a TypedDict. `extra` is for the fields that it does not name. A closed one drops them."""
    is_closed = getattr(kind, "__closed__", False)
    convert_extra = object_conversion(None, None, extra).convert
    required, convert_fields = required_fields(kind), fields_converter(fields, kind.__name__)

    def convert(value: Any) -> Any:
        if type(value) is not dict:
            raise _no_object(value, kind)
        if not required <= value.keys():
            raise PayloadError(_missing(required, value, kind))
        if is_closed:
            value = {name: one for name, one in value.items() if name in fields}
        elif extra is not ANYTHING:
            value = value | convert_extra({name: one for name, one in value.items() if name not in fields})
        return convert_fields(value)

    return convert


def _missing(required: set[str], value: dict[str, Any], kind: type) -> str:
    names = sorted(required - value.keys())
    verb = "is" if len(names) == 1 else "are"
    return f"the payload must have all fields of {kind.__name__}, but {', '.join(names)} {verb} missing"


def _no_object(value: Any, kind: type) -> PayloadError:
    return PayloadError(f"the payload must be a JSON object for {kind.__name__}, got {kind_of(value)}")
