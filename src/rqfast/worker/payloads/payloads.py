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
from functools import partial
from typing import Any, TypeAlias

from ..._core import dump_json, load_json
from ...errors import ConfigError
from .annotations import (
    aliased,
    class_of,
    field_hints,
    is_named_tuple,
    is_struct,
    is_typed_dict,
    required_fields,
    unwrapped,
)
from .containers import array_converter, convert_fields, object_converter, tuple_converter
from .errors import Converter, PayloadError, WrongValue
from .pydantic_payloads import is_pydantic, pydantic_decoder
from .refusals import Refusal, parsed, refusal
from .scalars import convert_with_digits, member_converter, scalar_converter
from .text_values import with_text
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
        return _reporting(decode, type_)
    seen: Seen = {}
    convert = _value_converter(type_, seen)
    if convert is None:
        return load_json
    if Decimal in seen:
        return _reporting(partial(convert_with_digits, convert))
    return _reporting(convert, load=load_json)


def _reporting(convert: Converter, library_type: Any = None, load: Decoder | None = None) -> Decoder:
    """Return a decoder whose errors say where the payload is wrong, and show none of its values."""

    def decode(raw: Any) -> Any:
        try:
            return convert(raw if load is None else load(raw))
        except Exception as error:
            wrong = error if library_type is None else refusal(error, library_type, parsed(raw))
            if not isinstance(wrong, PayloadError):
                raise
        # In the block above, a traceback would also show the first error.
        raise wrong.reported()

    return decode


def _as_bytes(raw: Any) -> bytes:
    return raw.encode() if isinstance(raw, str) else bytes(raw)


def _library_decoder(type_: Any) -> Decoder | None:
    if is_pydantic(type_):
        return pydantic_decoder(type_)
    return sys.modules["msgspec"].json.Decoder(type_).decode if is_struct(type_) else None


def _value_converter(type_: Any, seen: Seen) -> Converter | None:
    """Return the converter of a payload or a field. It also reads numbers and booleans from text."""
    return with_text(type_, converter_of(type_, seen))


def _field_converters(type_: type, hints: dict[str, Any], seen: Seen) -> dict[str, Converter]:
    converters = {}
    for name, hint in hints.items():
        try:
            convert = _value_converter(hint, seen)
        except ConfigError as error:
            raise ConfigError(f"field {type_.__name__}.{name}: {error}") from None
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
        return _value_converter(aliased(type_), seen) or (lambda value: value)
    if (decode := _library_decoder(type_)) is not None:
        return _through_text(type_, decode)
    if dataclasses.is_dataclass(class_of(type_)):
        return _dataclass(class_of(type_), field_hints(type_), seen)
    if is_named_tuple(type_):
        return _named_tuple(class_of(type_), field_hints(type_), seen)
    if is_typed_dict(type_):
        return _typed_dict(class_of(type_), field_hints(type_), seen)
    return scalar_converter(type_)


def _through_text(type_: Any, decode: Decoder) -> Converter:
    """pydantic and msgspec read some types, such as a date in a strict model, only from JSON text."""

    def make(value: Any) -> Any:
        text = dump_json(value)
        try:
            return decode(text)
        except Exception as error:
            raise refusal(error, type_, value)  # noqa: B904 - it can be the same error

    return make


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


def _collection(kind: Any, type_args: tuple[Any, ...], seen: Seen) -> Converter | None:
    length = len(type_args) if kind is tuple and type_args and type_args[-1] is not ... else None
    each = [converter_of(one, seen) for one in type_args[: length or 1]]
    return tuple_converter(each, length) if kind is tuple else array_converter(kind, each)


def _mapping(type_args: tuple[Any, ...], seen: Seen) -> Converter | None:
    convert = converter_of(type_args[1], seen) if len(type_args) == 2 else None
    return None if convert is None else object_converter(convert)


def _dataclass(type_: type, hints: dict[str, Any], seen: Seen) -> Callable[[Any], Any]:
    create = _by_arguments(type_, {one.name: hints[one.name] for one in dataclasses.fields(type_) if one.init}, seen)
    later: dict[str, Converter | None] = {}
    for one in dataclasses.fields(type_):
        if not one.init:
            with suppress(ConfigError):
                # A failure must not leave a half-made converter behind.
                trial = dict(seen)
                later[one.name] = _value_converter(hints[one.name], trial)
                seen |= trial

    def make(value: Any) -> Any:
        made = create(value)
        for name in later.keys() & value.keys():
            _set_field(made, name, value[name], later[name])
        return made

    return make if later else create


def _set_field(made: Any, name: str, value: Any, convert: Converter | None) -> None:
    """Set a field with `init=False`. If the class has made the same value, that one stays."""
    with suppress(ValueError, TypeError, AttributeError):  # The class has its own value, which JSON cannot replace.
        if hasattr(made, name) and dump_json(getattr(made, name)) == dump_json(value):
            return
        try:
            value = value if convert is None else convert(value)
        except PayloadError:
            if value in (None, ""):
                return
        object.__setattr__(made, name, value)


def _named_tuple(type_: type, hints: dict[str, Any], seen: Seen) -> Callable[[Any], Any]:
    create = _by_arguments(type_, hints, seen)

    def make(value: Any) -> Any:
        if type(value) is list and len(value) > len(hints):
            raise PayloadError(f"{{item}} must have at most {len(hints)} items for {type_.__name__}, got {len(value)}")
        return create(dict(zip(hints, value, strict=False)) if type(value) is list else value)

    return make


def _by_arguments(type_: type, hints: dict[str, Any], seen: Seen) -> Callable[[Any], Any]:
    """Return a function that passes the fields of a JSON object to the class."""
    converters = _field_converters(type_, hints, seen)
    known, required, owner = frozenset(hints), required_fields(type_), type_.__name__

    def make(value: Any) -> Any:
        if type(value) is not dict:
            raise _no_object(value, type_)
        # A newer publisher may have added fields.
        fields = value if value.keys() <= known else {name: one for name, one in value.items() if name in known}
        if converters:
            fields = convert_fields(converters, fields, owner)
        try:
            return type_(**fields)
        except Exception as error:
            if type(error) is TypeError and not required <= value.keys():
                raise Refusal(error, type_, value, _missing(required, value, type_)) from None
            raise refusal(error, type_, value)  # noqa: B904 - it can be the same error

    return make


def _typed_dict(type_: Any, hints: dict[str, Any], seen: Seen) -> Callable[[Any], Any]:
    required, converters = required_fields(type_), _field_converters(type_, hints, seen)

    def make(value: Any) -> Any:
        if type(value) is not dict:
            raise _no_object(value, type_)
        if not required <= value.keys():
            raise PayloadError(_missing(required, value, type_))
        return convert_fields(converters, value, type_.__name__)

    return make


def _missing(required: set[str], value: dict[str, Any], type_: Any) -> str:
    names = sorted(required - value.keys())
    verb = "is" if len(names) == 1 else "are"
    return f"the payload must have all fields of {type_.__name__}, but {', '.join(names)} {verb} missing"


def _no_object(value: Any, type_: Any) -> PayloadError:
    return PayloadError(f"the payload must be a JSON object for {type_.__name__}, got {type(value).__name__}")
