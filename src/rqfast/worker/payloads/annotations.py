"""Looks into the annotations of payloads."""

from __future__ import annotations

import dataclasses
import types
import typing
from collections.abc import Sequence
from typing import Any

from ...encoding.json_forms import is_kind
from .type_hints import field_hint, own_annotations

_QUALIFIERS = ("Required", "NotRequired", "ReadOnly", "Final")


def unwrapped(type_: Any) -> Any:
    """Return a type without the wrappers that do not change its values, such as `Annotated` and `NewType`."""
    origin = typing.get_origin(type_)
    if isinstance(type_, typing.NewType):
        return unwrapped(type_.__supertype__)
    if isinstance(type_, typing.TypeVar):
        return _limit_of(type_)
    if origin is typing.Annotated or (getattr(origin, "_name", None) in _QUALIFIERS):
        return unwrapped(typing.get_args(type_)[0])
    if origin is not None and is_kind(class_of(type_), "sqlalchemy.orm", "Mapped"):
        return unwrapped(typing.get_args(type_)[0])
    # A field whose annotation is a descriptor converts its value itself.
    return Any if hasattr(class_of(type_), "__set__") else types.NoneType if type_ is None else type_


def _limit_of(variable: typing.TypeVar) -> Any:
    """Return the types that a type variable of a handler allows."""
    limits = variable.__constraints__ or [variable.__bound__ or Any]
    limits = [typing.evaluate_forward_ref(one) if isinstance(one, typing.ForwardRef) else one for one in limits]
    return unwrapped(typing.Union[*limits])


def aliased(type_: Any) -> Any:
    """Return what a `type` statement stands for. Return None for other types."""
    alias = typing.get_origin(type_) or type_
    if type(alias).__name__ != "TypeAliasType":
        return None
    value = types.NoneType if alias.__value__ is None else alias.__value__
    return _filled(value, _values_of(alias.__type_params__, type_))


def class_of(type_: Any) -> type:
    """Return the class of a type such as `Page[Order]`. It is `object` if the type has none."""
    origin = typing.get_origin(type_) or type_
    return origin if isinstance(origin, type) else object


def is_struct(type_: Any) -> bool:
    return is_kind(class_of(type_), "msgspec", "Struct")


def is_named_tuple(type_: Any) -> bool:
    return issubclass(class_of(type_), tuple) and hasattr(class_of(type_), "_fields")


def is_typed_dict(type_: Any) -> bool:
    # `typing.is_typeddict` does not know those of typing_extensions.
    return issubclass(class_of(type_), dict) and hasattr(class_of(type_), "__required_keys__")


def is_record(type_: Any) -> bool:
    """Return True for a dataclass, a named tuple or a TypedDict."""
    return dataclasses.is_dataclass(class_of(type_)) or is_named_tuple(type_) or is_typed_dict(type_)


def field_hints(type_: Any) -> dict[str, Any]:
    """Return the annotations of a record's fields, with the arguments of generic classes put in."""
    kind: Any = class_of(type_)
    arguments = _arguments(type_)
    owners = {name: base for base in reversed(kind.__mro__) for name in own_annotations(base)}
    if dataclasses.is_dataclass(kind):
        names = [field.name for field in dataclasses.fields(kind)]
    else:
        names = list(getattr(kind, "_fields", owners))
    hints = {name: field_hint(owners[name], name) for name in names if name in owners}
    return {name: _filled(hints.get(name, Any), arguments.get(owners.get(name), {})) for name in names}


def extra_hint(type_: Any) -> Any:
    """Return the annotation that a TypedDict has in `extra_items=`, or `Any`."""
    hint = getattr(class_of(type_), "__extra_items__", Any)
    is_missing = repr(hint).endswith("NoExtraItems") or hint is typing.Never
    return Any if is_missing else _filled(hint, _arguments(type_)[class_of(type_)])


def fields_without_init(type_: Any) -> set[str]:
    """Return the fields of a dataclass that have `init=False`. Other records have none."""
    kind = class_of(type_)
    return {one.name for one in dataclasses.fields(kind) if not one.init} if dataclasses.is_dataclass(kind) else set()


def required_fields(type_: Any) -> set[str]:
    """Return the fields of a record that have no default."""
    kind: Any = class_of(type_)
    if dataclasses.is_dataclass(kind):
        fields = dataclasses.fields(kind)
        return {one.name for one in fields if one.init and one.default is one.default_factory is dataclasses.MISSING}
    if is_named_tuple(type_):
        return set(kind._fields) - getattr(kind, "_field_defaults", {}).keys()
    # `__required_keys__` alone is wrong if the annotations are strings (`from __future__ import annotations`).
    return {
        name
        for name, hint in field_hints(type_).items()
        if typing.get_origin(hint) is typing.Required
        or (name in kind.__required_keys__ and typing.get_origin(hint) is not typing.NotRequired)
    }


def _arguments(type_: Any) -> dict[Any, dict[Any, Any]]:
    """Return the values of the type variables, for a generic class and for each of its bases."""
    kind = class_of(type_)
    own = _values_of(getattr(kind, "__parameters__", ()), type_)
    found = {kind: own}
    for base in vars(kind).get("__orig_bases__", kind.__bases__):
        if class_of(base) not in (object, typing.Generic):
            found = _arguments(_filled(base, own)) | found
    return found


def _values_of(variables: Sequence[Any], type_: Any) -> dict[Any, Any]:
    """Return the arguments of a generic type. As for a type checker, a missing one is its default or `Any`."""
    defaults = {one: one.__default__ if one.has_default() else Any for one in variables if type(one) is typing.TypeVar}
    return defaults | dict(zip(variables, typing.get_args(type_), strict=False))


def _filled(hint: Any, arguments: dict[Any, Any]) -> Any:
    """Put the arguments of a generic class into the annotation of one of its fields."""
    if isinstance(hint, typing.TypeVar):
        return arguments.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if arguments and typing.get_args(hint) else ()
    return hint[tuple(arguments.get(one, one) for one in variables)] if variables else hint
