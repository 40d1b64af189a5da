"""Describes how the values of an annotation look in JSON."""

from __future__ import annotations

import enum
import re
import sys
import types
import typing
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import date, time
from decimal import Decimal
from typing import Any
from uuid import UUID

from ..._core import dump_json, load_json
from .annotations import aliased, class_of, field_hints, is_record, is_struct, unwrapped
from .plain_values import PLAIN
from .pydantic_payloads import is_pydantic


@dataclass(eq=False, slots=True)
class Shape:
    """How the values of a type look in JSON.

    Attributes:
        kind: "any", "scalar", "text" (a class such as UUID), "choice", "list", "tuple", "dict", "record" or "union".
        values: The class of a scalar or a text, or the JSON of each choice.
        parts: The shapes of fields, positions or members. The items of a list or a dict have the key 0.
        is_checked: The type's own library refuses the values that do not fit.
        hint: The annotation, for errors.
    """

    kind: str = "any"
    values: list[Any] = field(default_factory=list)
    parts: dict[Any, Shape] = field(default_factory=dict)
    is_checked: bool = False
    hint: Any = None

    def may_take(self, given: type) -> bool:
        """Return False if no JSON value of this type can have this shape."""
        if self.kind == "union":
            return any(part.may_take(given) for part in self.parts.values())
        if self.is_checked or self.kind in ("any", "choice"):
            return True
        if self.kind in ("scalar", "text"):
            return given not in (list, dict)
        return given is (list if self.kind in ("list", "tuple") else dict)

    def is_json(self) -> bool:
        """Return True if the annotation has only the types of JSON, so that no class can be mistaken for another."""
        if self.kind == "choice":
            choices = typing.get_args(self.hint)
            return bool(choices) and not any(isinstance(one, enum.Enum) for one in choices)
        if self.kind in ("scalar", "text", "record", "tuple") or aliased(self.hint) is not None:
            return self.kind == "scalar" and self.hint in PLAIN
        return class_of(self.hint) not in (tuple, set, frozenset) and all(map(Shape.is_json, self.parts.values()))

    def covers(self, other: Shape, assumed: frozenset[tuple[Shape, Shape]] = frozenset()) -> bool:
        """Return True if the JSON of each value of `other` is also that of a value of this shape."""
        if self.kind == "any" or self is other or (self, other) in assumed:
            return True
        assumed |= {(self, other)}
        if other.kind == "union":
            return all(self.covers(part, assumed) for part in other.parts.values())
        if self.kind == "union":
            return any(part.covers(other, assumed) for part in self.parts.values())
        if (self.kind, other.kind) in (("list", "tuple"), ("dict", "record")):
            return all(self.parts[0].covers(part, assumed) for part in other.parts.values())
        if self.kind == "scalar" and other.kind in ("text", "choice"):
            written = [str] if other.kind == "text" else [type(load_json(text)) for text in other.values]
            return set(written) == set(self.values)
        if self.kind != other.kind or self.parts.keys() != other.parts.keys():
            return False
        parts = (part.covers(other.parts[name], assumed) for name, part in self.parts.items())
        return set(self.values) >= set(other.values) and all(parts)


def describe_type(type_: Any) -> str:
    """Return an annotation as it is usually written, without the names of modules."""
    return (
        type_.__name__ if isinstance(type_, type) else re.sub(r"(?<![\w'\"])(?<!\.)[A-Za-z_][\w.<>]*\.", "", str(type_))
    )


def shape_of(type_: Any, seen: dict[Any, Shape]) -> Shape:
    """Return the shape of an annotation. `seen` has those of the classes that were already found."""
    type_ = unwrapped(type_)
    if aliased(type_) is None and not (is_record(type_) or is_pydantic(type_) or is_struct(type_)):
        return replace(_plain_shape(type_, seen), hint=type_)
    if type_ not in seen:
        # A class that contains itself finds its shape here.
        shape = seen[type_] = Shape("record" if aliased(type_) is None else "union", hint=type_)
        shape.is_checked = is_pydantic(type_) or is_struct(type_)
        shape.parts = {name: shape_of(hint, seen) for name, hint in _parts_of(type_).items()}
    return seen[type_]


def _parts_of(type_: Any) -> dict[Any, Any]:
    if aliased(type_) is not None:
        return {0: aliased(type_)}
    if is_struct(type_):
        fields = sys.modules["msgspec"].structs.fields(type_)
        config = class_of(type_).__struct_config__  # type: ignore[attr-defined]
        tag = {} if config.tag is None else {config.tag_field: typing.Literal[config.tag]}
        return {one.encode_name: one.type for one in fields} | tag
    if is_pydantic(type_):
        fields = getattr(type_, "__pydantic_fields__", None) or getattr(type_, "model_fields", None)
        # Rules such as a pattern can tell two fields of the same type apart. So can a class without known fields.
        own = typing.Literal[id(type_)]  # type: ignore[valid-type]
        return {name: own if one.metadata else one.annotation for name, one in fields.items()} if fields else {0: own}
    return field_hints(type_)


def _plain_shape(type_: Any, seen: dict[Any, Shape]) -> Shape:
    origin, arguments, kind = typing.get_origin(type_), typing.get_args(type_), class_of(type_)
    if origin is typing.Literal or (issubclass(kind, enum.Enum) and not issubclass(kind, enum.Flag)):
        return Shape("choice", [dump_json(one) for one in arguments or type_ if not isinstance(one, bytes)])
    if origin in (types.UnionType, typing.Union) or (kind is tuple and arguments and arguments[-1] is not ...):
        parts = {at: shape_of(one, seen) for at, one in enumerate(arguments)}
        return Shape("tuple" if kind is tuple else "union", parts=parts)
    if kind in (list, tuple, set, frozenset, Sequence):
        return Shape("list", parts={0: shape_of(arguments[0] if arguments else Any, seen)})
    if issubclass(kind, Mapping):
        return Shape("dict", parts={0: shape_of(arguments[1] if len(arguments) == 2 else Any, seen)})
    if issubclass(kind, date | time | UUID | Decimal):
        return Shape("text", [kind])
    bases = [int] if issubclass(kind, enum.Flag) else [base for base in (bool, *PLAIN) if issubclass(kind, base)]
    return Shape("scalar", bases[:1]) if bases else Shape()
