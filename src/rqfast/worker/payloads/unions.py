"""Finds the member of a union that a JSON value was made from. It refuses to guess between two."""

from __future__ import annotations

import itertools
import typing
from types import NoneType
from typing import Any

from ..._core import Kept, dump_json, load_json
from ...errors import ConfigError
from .annotations import fields_without_init
from .conversions import ANYTHING, JSON_TYPES, Conversion
from .errors import PayloadError, WrongValue
from .members import Record, larger_record, meant_record, records_in
from .shapes import Shape, describe_type, shape_of


def optional_conversion(conversion: Conversion) -> Conversion:
    """Return a conversion that also takes null, and an empty cell of CSV."""

    def convert(value: Any) -> Any:
        try:
            return None if value is None else conversion.convert(value)
        except PayloadError:
            if type(value) is str and not value.strip():
                return None
            raise

    return conversion if conversion is ANYTHING else Conversion(convert, conversion.kept | Kept([NoneType]))


def union_conversion(union: Any, members: list[tuple[Any, Conversion]]) -> Conversion:
    """Return the conversion to one member, given each member's type and conversion.

    Raises:
        ConfigError: the values of one member always look like those of another.
    """
    seen: dict[Any, Shape] = {}
    shapes = [shape_of(type_, seen) for type_, _ in members]
    for one, other in itertools.permutations(shapes, 2):
        if not (one.is_json() and other.is_json()) and one.covers(other):
            raise ConfigError(
                f"cannot choose between the types of {union}, because they look alike in JSON; give each class a "
                "field with its own Literal, or pass decode= to the subscription"
            )
    choice = _Union(describe_type(union), shapes, [conversion for _, conversion in members])
    return Conversion(choice.choose, choice.kept)


class _Union:
    """The shapes and converters of a union's members."""

    def __init__(self, name: str, shapes: list[Shape], conversions: list[Conversion]) -> None:
        self._name, self._shapes = name, shapes
        self._records = records_in(shapes)
        self._dropping = {one.member: one for one in self._records if one.drops and one.shape is shapes[one.member]}
        self._converters = [one.convert for one in conversions]
        self._candidates = {
            given: [(at, *_text_tag(shape)) for at, shape in enumerate(shapes) if shape.may_take(given)]
            for given in JSON_TYPES
        }
        # A class must get its chance, also if a JSON type would keep the value.
        wanted = {given for given in JSON_TYPES for one in shapes if one.may_take(given) and not one.is_json()}
        self.kept = Kept()
        for shape, conversion in zip(shapes, conversions, strict=True):
            if not any(map(shape.may_take, wanted)):
                self.kept |= conversion.kept

    def choose(self, value: Any) -> Any:
        if self.kept.includes(value):
            return value
        found: dict[int, Any] = {}
        errors: dict[int, Exception] = {}
        try:
            for at, tag, texts in self._candidates[type(value)]:
                if texts and tag in value and value[tag] not in texts:
                    continue
                try:
                    found[at] = self._converters[at](value)
                except MemoryError, RecursionError:
                    raise
                except Exception as error:  # A class can refuse a value with any error.
                    errors[at] = error
            if not found:
                raise self._blame(meant_record(self._records, value), errors, value)
            at = next(iter(found)) if len(found) == 1 else self._closest(found, value)
            if at in self._dropping and type(value) is dict and not value.keys() <= self._shapes[at].parts.keys():
                refusing = [one for one in self._records if one.member not in found]
                if (larger := larger_record(refusing, self._dropping[at], value)) is not None:
                    raise self._blame(larger, errors, value)
            return found[at]
        finally:
            errors.clear()  # Their tracebacks refer to this frame.

    def _blame(self, meant: Record | None, errors: dict[int, Exception], value: Any) -> Exception:
        """Return the error of the member that a value was meant for."""
        if meant is not None:
            if meant.member not in errors:  # A tag has ruled it out, so its converter refuses the value too.
                self._converters[meant.member](value)
            return errors[meant.member]
        for at, error in errors.items():
            if type(value) in (list, dict) and self._shapes[at].kind not in ("record", "choice"):
                return error
        return WrongValue(f"a value of {self._name}", value)

    def _closest(self, found: dict[int, Any], value: Any) -> int:
        """Return the member whose result would be stored as this value, or else the one that keeps most of it."""
        scores = {at: self._likeness(at, one, value) for at, one in found.items()}
        known = min(map(len, scores.values()))
        highest = max(score[:known] for score in scores.values())
        best = [at for at, score in scores.items() if score[:known] == highest]
        if any(found[at] != found[best[0]] for at in best[1:]):
            raise PayloadError(
                f"{{item}} fits several types of {self._name}; give each class a field with its own Literal"
            )
        return best[0]

    def _likeness(self, at: int, result: Any, value: Any) -> tuple[int, ...]:
        """Return whether a result is equal to the value, how many fields it keeps, and how many values."""
        try:
            again = load_json(dump_json(result))
        except TypeError, ValueError:  # It has a set or a secret, for example. Its class still knows its fields.
            records = [one for one in self._records if one.member == at and type(value) is dict]
            return False, max((len(one.fields(value)) for one in records), default=0)
        fields = len(again.keys() & value.keys()) if type(again) is type(value) is dict else 0
        return again == value, fields, _count_same(again, value)


def _text_tag(shape: Shape) -> tuple[str, tuple[str, ...]]:
    """Return a field of a class that takes only certain texts, and these. Checking it is faster than a refusal."""
    if shape.kind == "record" and not shape.is_checked:
        later = fields_without_init(shape.hint)
        for name, part in shape.parts.items():
            texts = typing.get_args(part.hint)
            if part.kind == "choice" and set(map(type, texts)) == {str} and name not in later:
                return name, texts
    return "", ()


def _count_same(one: Any, other: Any) -> int:
    """Count the single values that two JSON values share. Here, 1 differs from 1.0 and from True."""
    if type(one) is not type(other):
        return 0
    if type(one) is dict:
        return sum(_count_same(one[key], other[key]) for key in one.keys() & other.keys())
    return sum(map(_count_same, one, other)) if type(one) is list else one == other
