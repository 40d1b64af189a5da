"""Decodes payloads to the type of a handler's annotation."""

from __future__ import annotations

import dataclasses
import enum
import sys
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from typing import Any, TypeAlias

from ..._core import dump_json, load_json
from ...errors import ConfigError
from .annotations import aliased, class_of, field_hints, is_named_tuple, is_struct, is_typed_dict, unwrapped
from .pydantic_payloads import is_pydantic, pydantic_decoder
from .scalars import convert_with_digits, member_converter, scalar_converter
from .text_values import Converter, WrongValue, text_converter
from .unions import union_converter

Decoder: TypeAlias = Callable[[Any], Any]
"""A function from stored text (str) or bytes to a value."""

Seen: TypeAlias = dict[Any, Callable[[Any], Any]]
"""The converters of the classes that an annotation contains."""

PLAIN = (dict, list, str, int, float, bool, object, Any, None, type(None))


def decoder_of(type_: Any) -> Decoder | None:
    """Return the decoder for a dataclass, TypedDict, named tuple, pydantic or msgspec type, bytes, or a JSON type.

    Returns:
        None without an annotation, or with `Any`. Then the transport's own decoder is used.

    Raises:
        ConfigError: the type is not supported.
    """
    if type_ is None or type_ is Any:
        return None
    if type_ is bytes:
        return _as_bytes
    if (decode := _library_decoder(type_)) is not None:
        return decode
    seen: Seen = {}
    convert = _value_converter(type_, "the payload", seen)
    if convert is None:
        return load_json
    if Decimal in seen:
        return lambda raw: convert_with_digits(convert, raw)
    return lambda raw: convert(load_json(raw))


def _as_bytes(raw: Any) -> bytes:
    return raw.encode() if isinstance(raw, str) else bytes(raw)


def _library_decoder(type_: Any) -> Decoder | None:
    if is_pydantic(type_):
        return pydantic_decoder(type_)
    return _struct_decoder(type_) if is_struct(type_) else None


def _struct_decoder(type_: Any) -> Decoder:
    msgspec = sys.modules["msgspec"]
    decode: Decoder = msgspec.json.Decoder(type_).decode

    def with_value_errors(text: Any) -> Any:
        try:
            return decode(text)
        except msgspec.DecodeError as error:
            raise ValueError(str(error)) from error

    # In older versions, its errors are no ValueError.
    return decode if issubclass(msgspec.DecodeError, ValueError) else with_value_errors


def _value_converter(type_: Any, name: str, seen: Seen) -> Converter | None:
    """Return the converter of a payload or a field. It also reads numbers and booleans from text."""
    convert, parse = converter_of(type_, seen), text_converter(type_, name)
    if convert is None:
        return parse

    def make(value: Any) -> Any:
        try:
            return convert(value if parse is None else parse(value))
        except WrongValue as error:
            raise ValueError(f"cannot convert {name}: {error}") from None

    return make


def _field_converters(type_: type, hints: dict[str, Any], seen: Seen) -> dict[str, Converter]:
    converters = {}
    for name, hint in hints.items():
        field = f"field {type_.__name__}.{name}"
        try:
            convert = _value_converter(hint, field, seen)
        except ConfigError as error:
            raise ConfigError(f"{field}: {error}") from None
        if convert is not None:
            converters[name] = convert
    return converters


def converter_of(type_: Any, seen: Seen) -> Callable[[Any], Any] | None:
    """Return a function from decoded JSON to a value of the type. None means that no conversion is needed."""
    type_ = unwrapped(type_)
    origin = typing.get_origin(type_) or type_
    if origin in (types.UnionType, typing.Union):
        return _union(type_, seen)
    if origin in (list, tuple, set, frozenset, Sequence):
        return _collection(list if origin is Sequence else origin, typing.get_args(type_), seen)
    is_generic_mapping = origin is not type_ and issubclass(class_of(type_), Mapping) and not is_typed_dict(type_)
    if origin in (dict, Mapping) or is_generic_mapping:
        return _mapping(typing.get_args(type_), seen)
    if origin is typing.Literal:
        return member_converter(
            [one for one in typing.get_args(type_) if isinstance(one, enum.Enum)], lambda value: value
        )
    if type_ in PLAIN or isinstance(type_, typing.TypeVar):
        return None
    if type_ not in seen:
        # A class that contains itself finds its converter here later.
        seen[type_] = lambda value: seen[type_](value)
        seen[type_] = _class(type_, seen)
    return seen[type_]


def _class(type_: Any, seen: Seen) -> Callable[[Any], Any]:
    if aliased(type_) is not None:
        return _value_converter(aliased(type_), type_.__name__, seen) or (lambda value: value)
    if (decode := _library_decoder(type_)) is not None:
        # These libraries read some types, such as a date in a strict model, only from JSON text.
        return lambda value: decode(dump_json(value))
    if dataclasses.is_dataclass(class_of(type_)):
        return _dataclass(class_of(type_), field_hints(type_), seen)
    if is_named_tuple(type_):
        return _named_tuple(class_of(type_), field_hints(type_), seen)
    if is_typed_dict(type_):
        return _typed_dict(class_of(type_), field_hints(type_), seen)
    return scalar_converter(type_)


def _union(type_: Any, seen: Seen) -> Callable[[Any], Any] | None:
    others = [one for one in typing.get_args(type_) if one is not type(None)]
    converters = [converter_of(one, seen) for one in others]
    convert = converters[0]
    if len(others) > 1 and any(converters):
        convert = union_converter(type_, list(zip(others, converters, strict=True)))
        if len(others) == len(typing.get_args(type_)):
            return convert
    if convert is None:
        return None

    def make(value: Any) -> Any:
        try:
            return None if value is None else convert(value)
        except WrongValue:
            if type(value) is str and not value.strip():  # An empty cell of CSV.
                return None
            raise

    return make


def _collection(kind: Any, type_args: tuple[Any, ...], seen: Seen) -> Callable[[Any], Any] | None:
    if kind is tuple and len(type_args) > 1 and type_args[1] is not ...:
        each = [converter_of(one, seen) for one in type_args]
        if any(each):
            return lambda value: tuple(
                make(one) if make else one for make, one in zip(each, _items(value), strict=True)
            )
    convert = converter_of(type_args[0], seen) if type_args else None
    if convert is None:
        return None if kind is list else lambda value: kind(_items(value))
    return lambda value: kind(convert(one) for one in _items(value))


def _items(value: Any) -> Any:
    return value.values() if type(value) is dict else value  # A named tuple is stored with its names.


def _mapping(type_args: tuple[Any, ...], seen: Seen) -> Callable[[Any], Any] | None:
    convert = converter_of(type_args[1], seen) if len(type_args) == 2 else None
    return None if convert is None else lambda value: {name: convert(one) for name, one in value.items()}


def _dataclass(type_: type, hints: dict[str, Any], seen: Seen) -> Callable[[Any], Any]:
    create = _by_arguments(type_, {one.name: hints[one.name] for one in dataclasses.fields(type_) if one.init}, seen)
    later: dict[str, Converter | None] = {}
    for one in dataclasses.fields(type_):
        if not one.init:
            with suppress(ConfigError):
                # A failure must not leave a half-made converter behind.
                trial = dict(seen)
                later[one.name] = converter_of(hints[one.name], trial)
                seen |= trial

    def make(value: Any) -> Any:
        made = create(value)
        for name in later.keys() & value.keys():
            with suppress(ValueError, TypeError, AttributeError):  # The class has its own value for this field.
                if not hasattr(made, name) or dump_json(getattr(made, name)) != dump_json(value[name]):
                    convert = later[name]
                    object.__setattr__(made, name, value[name] if convert is None else convert(value[name]))
        return made

    return make if later else create


def _named_tuple(type_: type, hints: dict[str, Any], seen: Seen) -> Callable[[Any], Any]:
    create = _by_arguments(type_, hints, seen)
    return lambda value: create(dict(zip(hints, value, strict=False)) if type(value) is list else value)


def _by_arguments(type_: type, hints: dict[str, Any], seen: Seen) -> Callable[[Any], Any]:
    """Return a function that passes the fields of a JSON object to the class."""
    converters = _field_converters(type_, hints, seen)
    known = frozenset(hints)

    def make(value: Any) -> Any:
        _check_object(value, type_)
        unknown = value.keys() - known
        if unknown:
            # A newer publisher may have added fields.
            value = {name: one for name, one in value.items() if name in known}
        if not converters:
            return type_(**value)
        return type_(**{name: converters[name](one) if name in converters else one for name, one in value.items()})

    return make


def _typed_dict(type_: Any, hints: dict[str, Any], seen: Seen) -> Callable[[Any], Any]:
    required = _required(type_, hints)
    converters = _field_converters(type_, hints, seen)

    def make(value: Any) -> Any:
        _check_object(value, type_)
        missing = sorted(required - value.keys())
        if missing:
            raise ValueError(
                f"the payload must have all fields of {type_.__name__}, but {', '.join(missing)} is missing"
            )
        return {name: converters[name](one) if name in converters else one for name, one in value.items()}

    return make


def _required(type_: Any, hints: dict[str, Any]) -> set[str]:
    # `__required_keys__` alone is wrong if the annotations are strings (`from __future__ import annotations`).
    return {
        name
        for name, hint in hints.items()
        if typing.get_origin(hint) is typing.Required
        or (name in type_.__required_keys__ and typing.get_origin(hint) is not typing.NotRequired)
    }


def _check_object(value: Any, type_: Any) -> None:
    if not isinstance(value, dict):
        raise ValueError(f"the payload must be a JSON object for {type_.__name__}, got {type(value).__name__}")
