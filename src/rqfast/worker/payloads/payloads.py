"""Decodes payloads to the type of a handler's annotation."""

from __future__ import annotations

import enum
import sys
import types
import typing
from collections import Counter, defaultdict
from collections.abc import Callable, Hashable, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Any, NoReturn, TypeAlias

from ..._core import dump_json, load_json
from ...errors import ConfigError
from .annotations import (
    aliased,
    class_of,
    extra_hint,
    field_hints,
    fields_without_init,
    is_named_tuple,
    is_record,
    is_struct,
    is_typed_dict,
    unwrapped,
)
from .containers import array_conversion, object_conversion, tuple_conversion
from .conversions import ANYTHING, Conversion, Converter
from .errors import PayloadError, checked
from .plain_values import PLAIN, plain_conversion
from .pydantic_payloads import is_pydantic, pydantic_decoder
from .records import dataclass_converter, named_tuple_converter, typed_dict_converter
from .refusals import parsed, refusal
from .scalars import convert_with_digits, literal_conversion, scalar_converter, unsupported
from .shapes import describe_type
from .unions import optional_conversion, union_conversion

Decoder: TypeAlias = Callable[[Any], Any]
"""A function from stored text (str) or bytes to a value."""

Seen: TypeAlias = dict[Any, Conversion]
"""The conversions of the classes that an annotation contains."""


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
    convert = _conversion(type_, seen).convert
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


def _conversion(type_: Any, seen: Seen) -> Conversion:
    """Return the conversion from decoded JSON to a value of the type."""
    type_ = unwrapped(type_)
    origin = typing.get_origin(type_) or type_
    if origin is Any or origin is object:
        return ANYTHING
    if origin is typing.Union or _is_plain(type_):
        return _union(type_, seen)
    if origin in (list, tuple, set, frozenset, Sequence):
        return _collection(list if origin is Sequence else origin, type_, seen)
    is_generic_mapping = origin is not type_ and issubclass(class_of(type_), Mapping) and not is_typed_dict(type_)
    if origin in (dict, Mapping) or is_generic_mapping:
        return _mapping(origin, typing.get_args(type_), seen)
    if origin is typing.Literal:
        return literal_conversion(type_)
    if type_ not in seen:
        # A class that contains itself finds its converter here later.
        seen[type_] = Conversion(lambda value: seen[type_].convert(value))
        seen[type_] = Conversion(_class(type_, seen)) if aliased(type_) is None else _conversion(aliased(type_), seen)
    return seen[type_]


def _is_plain(type_: Any) -> bool:
    return isinstance(type_, type) and type_ in PLAIN


def _class(type_: Any, seen: Seen) -> Converter:
    if (decode := _library_decoder(type_)) is not None:
        return _through_text(type_, decode)
    if not is_record(type_):
        return scalar_converter(type_)
    if is_typed_dict(type_):
        return typed_dict_converter(class_of(type_), _fields(type_, seen), _conversion(extra_hint(type_), seen))
    converter = named_tuple_converter if is_named_tuple(type_) else dataclass_converter
    return converter(class_of(type_), _fields(type_, seen))


def _fields(type_: Any, seen: Seen) -> dict[str, Conversion]:
    """Return the conversions of a record's fields."""
    kind, hints, later, found = class_of(type_), field_hints(type_), fields_without_init(type_), {}
    for name, hint in hints.items():
        trial = dict(seen) if name in later else seen  # A failure must not leave a half-made conversion behind.
        try:
            found[name] = _conversion(hint, trial)
            seen |= trial
        except ConfigError as error:
            if name not in later:
                raise ConfigError(f"field {kind.__name__}.{name}: {error}") from None
            found[name] = Conversion(partial(_refuse, f"cannot convert {{name}}: {error}"))
    return found


def _refuse(text: str, value: Any) -> NoReturn:
    raise PayloadError(text)


def _through_text(type_: Any, decode: Decoder) -> Converter:
    """pydantic and msgspec read some types, such as a date in a strict model, only from JSON text."""

    def make(value: Any) -> Any:
        text = dump_json(value)
        try:
            return decode(text)
        except Exception as error:
            raise refusal(error, type_, value)  # noqa: B904 - it can be the same error

    return make


def _union(type_: Any, seen: Seen) -> Conversion:
    members = [unwrapped(one) for one in typing.get_args(type_) or [type_]]
    if all(map(_is_plain, members)):
        return plain_conversion(members)
    others = [one for one in members if one is not types.NoneType]
    # The plain members read text together, so that "1" is an int whatever their order is.
    plain = plain_conversion(list(filter(_is_plain, others)))
    choices = [(one, plain if _is_plain(one) else _conversion(one, seen)) for one in others]
    conversion = union_conversion(type_, choices) if len(choices) > 1 else choices[0][1]
    return conversion if len(others) == len(members) else optional_conversion(conversion)


def _collection(kind: type, type_: Any, seen: Seen) -> Conversion:
    arguments = typing.get_args(type_)
    if any(getattr(one, "__unpacked__", False) for one in arguments):
        raise unsupported(type_)
    # `tuple[()]` has no arguments either, but it has the attribute.
    if kind is tuple and hasattr(type_, "__args__") and ... not in arguments:
        return tuple_conversion([_conversion(one, seen) for one in arguments])
    return array_conversion(kind, _conversion(arguments[0], seen) if arguments else ANYTHING)


def _mapping(kind: Any, arguments: tuple[Any, ...], seen: Seen) -> Conversion:
    arguments += (int,) if kind is Counter else ()
    keys, values = arguments if len(arguments) == 2 else (Any, Any)
    make = checked(partial(defaultdict, None) if kind is defaultdict else kind, f"a value of {kind.__name__}")
    return object_conversion(None if issubclass(dict, kind) else make, _keys(keys, seen), _conversion(values, seen))


def _keys(type_: Any, seen: Seen) -> Converter | None:
    """Return the converter of a dict's keys, or None if they stay text."""
    conversion = ANYTHING if type_ is Hashable else _conversion(type_, seen)
    if str in conversion.kept.types:
        return None
    converters = [conversion.convert]
    if issubclass(class_of(unwrapped(type_)), enum.Enum):
        converters.append(lambda key: conversion.convert(plain_conversion([int]).convert(key)))
    problem = f"the keys of {{item}} must be values of {describe_type(type_)}"

    def convert(key: str) -> Any:
        for one in converters:
            with suppress(PayloadError):
                return one(key)
        raise PayloadError(problem)

    return convert
