"""Decodes payloads to the type of a handler's annotation."""

from __future__ import annotations

import dataclasses
import enum
import json
import sys
import types
import typing
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from datetime import date, time
from decimal import Decimal
from typing import Any, TypeAlias
from uuid import UUID

from .._core import dump_json, load_json
from ..errors import ConfigError
from .pydantic_payloads import is_pydantic, pydantic_decoder
from .text_values import Converter, WrongValue, checked, text_converter

Decoder: TypeAlias = Callable[[Any], Any]
"""A function from stored text (str) or bytes to a value."""

Seen: TypeAlias = dict[Any, Callable[[Any], Any]]
"""The converters of the classes that an annotation contains."""

PLAIN = (dict, list, str, int, float, bool, object, Any, None, type(None))

# The digits of each float in the current payload, by the float's id.
_digits: ContextVar[dict[int, str]] = ContextVar("digits")


def decoder_of(type_: Any) -> Decoder | None:
    """Return the decoder for a dataclass, TypedDict, pydantic or msgspec type, bytes, or a JSON type.

    Returns:
        None without an annotation, or with `Any`. Then the transport's own decoder is used.

    Raises:
        ConfigError: the type is not supported.
    """
    if type_ is None or type_ is Any:
        return None
    if type_ is bytes:
        return _as_bytes
    if is_pydantic(type_):
        return pydantic_decoder(type_)
    if _is_msgspec(type_):
        import msgspec  # type: ignore[import-not-found, unused-ignore]

        return typing.cast(Decoder, msgspec.json.Decoder(type_).decode)
    seen: Seen = {}
    convert = _value_converter(type_, "the payload", seen)
    if convert is None:
        return load_json
    if Decimal in seen:
        return lambda raw: _convert_with_digits(convert, raw)
    return lambda raw: convert(load_json(raw))


def _as_bytes(raw: Any) -> bytes:
    return raw.encode() if isinstance(raw, str) else bytes(raw)


def _convert_with_digits(convert: Callable[[Any], Any], raw: Any) -> Any:
    """Decode a payload so that a Decimal gets all digits of a JSON number."""
    digits: dict[int, str] = {}

    def parse_float(text: str) -> float:
        number = float(text)
        digits[id(number)] = text
        return number

    token = _digits.set(digits)
    try:
        return convert(json.loads(raw, parse_float=parse_float) if isinstance(raw, str | bytes) else raw)
    finally:
        _digits.reset(token)


def _decimal(value: Any) -> Decimal:
    return Decimal(_digits.get().get(id(value), str(value)) if type(value) is float else str(value))


def _is_msgspec(type_: Any) -> bool:
    # Compare names, because msgspec may not be installed.
    return any(f"{kind.__module__}.{kind.__name__}" == "msgspec.Struct" for kind in getattr(type_, "__mro__", ()))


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
    if isinstance(type_, typing.NewType):
        return converter_of(type_.__supertype__, seen)
    origin = typing.get_origin(type_) or type_
    if origin in (types.UnionType, typing.Union):
        return _optional(type_, seen)
    if origin in (list, tuple, set, frozenset, Sequence):
        return _collection(list if origin is Sequence else origin, typing.get_args(type_), seen)
    if origin in (dict, Mapping) or (origin is not type_ and isinstance(origin, type) and issubclass(origin, Mapping)):
        return _mapping(typing.get_args(type_), seen)
    if origin in (typing.Annotated, typing.Required, typing.NotRequired):
        return converter_of(typing.get_args(type_)[0], seen)
    if origin is typing.Literal or type_ in PLAIN or isinstance(type_, typing.TypeVar):
        return None
    if type_ not in seen:
        # A class that contains itself finds its converter here later.
        seen[type_] = lambda value: seen[type_](value)
        seen[type_] = _class(type_, seen)
    return seen[type_]


def _class(type_: Any, seen: Seen) -> Callable[[Any], Any]:
    if type(type_).__name__ == "TypeAliasType":  # The statement `type` of Python 3.12.
        return _value_converter(type_.__value__, type_.__name__, seen) or (lambda value: value)
    if is_pydantic(type_):
        # A strict model takes a date as text only from JSON.
        decode = pydantic_decoder(type_)
        return lambda value: decode(dump_json(value))
    if dataclasses.is_dataclass(origin := typing.get_origin(type_) or type_) and isinstance(origin, type):
        variables = getattr(origin, "__parameters__", ())
        return _dataclass(origin, seen, dict(zip(variables, typing.get_args(type_), strict=False)))
    if typing.is_typeddict(type_):
        return _typed_dict(type_, seen)
    if isinstance(type_, type) and issubclass(type_, date | time):
        example = "2026-01-31" if issubclass(type_, date) else "14:30"
        return checked(lambda text: type_.fromisoformat(str.strip(text).upper()), f"ISO 8601 text such as {example}")
    if isinstance(type_, type) and issubclass(type_, enum.Enum):
        return checked(type_, f"a value of {type_.__name__}")
    if type_ is Decimal:
        return checked(_decimal, "a number such as 1.5")
    if type_ is UUID:
        return checked(lambda value: UUID(str(value).strip().lower()), "a UUID")
    if _is_msgspec(type_):
        import msgspec

        return lambda value: msgspec.convert(value, type_)
    raise _unsupported(type_)


def _unsupported(type_: Any) -> ConfigError:
    name = getattr(type_, "__name__", type_)
    if getattr(type_, "__module__", "").partition(".")[0] in sys.stdlib_module_names:
        advice = "a JSON type such as str or float. A pydantic model can also have fields such as timedelta and bytes"
    else:
        advice = "a dataclass, a TypedDict, a pydantic or msgspec type, or a JSON type"
    return ConfigError(f"cannot decode JSON to {name}; pass decode= to the subscription, or replace {name} by {advice}")


def _optional(type_: Any, seen: Seen) -> Callable[[Any], Any] | None:
    others = [one for one in typing.get_args(type_) if one is not type(None)]
    if len(others) != 1:
        converters = [converter_of(one, seen) for one in others]
        if all(one is None for one in converters):
            return None
        raise ConfigError(f"cannot choose between the types of {type_}; pass decode= to the subscription")
    convert = converter_of(others[0], seen)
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
            return lambda value: tuple(make(one) if make else one for make, one in zip(each, value, strict=True))
    convert = converter_of(type_args[0], seen) if type_args else None
    if convert is None:
        return None if kind is list else kind
    return lambda value: kind(convert(one) for one in value)


def _mapping(type_args: tuple[Any, ...], seen: Seen) -> Callable[[Any], Any] | None:
    convert = converter_of(type_args[1], seen) if len(type_args) == 2 else None
    return None if convert is None else lambda value: {name: convert(one) for name, one in value.items()}


def _filled(hint: Any, arguments: dict[Any, Any]) -> Any:
    """Put the arguments of a generic class into the annotation of one of its fields."""
    if isinstance(hint, typing.TypeVar):
        return arguments.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if arguments and typing.get_args(hint) else ()
    return hint[tuple(arguments.get(one, one) for one in variables)] if variables else hint


def _dataclass(type_: type, seen: Seen, arguments: dict[Any, Any]) -> Callable[[Any], Any]:
    hints = {name: _filled(hint, arguments) for name, hint in typing.get_type_hints(type_).items()}
    names = [one.name for one in dataclasses.fields(type_) if one.init]
    converters = _field_converters(type_, {name: hints[name] for name in names}, seen)
    known = frozenset(names)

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


def _typed_dict(type_: Any, seen: Seen) -> Callable[[Any], Any]:
    hints = typing.get_type_hints(type_, include_extras=True)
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
