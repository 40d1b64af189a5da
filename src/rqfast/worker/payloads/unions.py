"""Finds the member of a union that a JSON value was made from. It refuses to guess between two."""

from __future__ import annotations

import itertools
from typing import Any

from ..._core import dump_json, load_json
from ...errors import ConfigError
from .errors import Converter, PayloadError, WrongValue
from .members import Record, larger_record, meant_record, records_in
from .shapes import Shape, describe_type, shape_of
from .text_values import with_text


def union_converter(union: Any, members: list[tuple[Any, Converter | None]]) -> Converter:
    """Return a function from decoded JSON to a value of one member, given each member's type and converter.

    Raises:
        ConfigError: the values of one member always look like those of another.
    """
    seen: dict[Any, Shape] = {}
    choices = [(shape_of(type_, seen), convert) for type_, convert in members]
    for (one, converts), (other, other_converts) in itertools.permutations(choices, 2):
        if (converts or other_converts) and one.covers(other):
            raise ConfigError(
                f"cannot choose between the types of {union}, because they look alike in JSON; give each class a "
                "field with its own Literal, or pass decode= to the subscription"
            )

    converters = [with_text(type_, convert) or (lambda value: value) for type_, convert in members]
    return _Union(describe_type(union), [shape for shape, _ in choices], converters).choose


class _Union:
    """The shapes and converters of a union's members."""

    def __init__(self, name: str, shapes: list[Shape], converters: list[Converter]) -> None:
        self._name, self._shapes, self._converters = name, shapes, converters
        self._records = records_in(shapes)
        self._dropping = {one.member: one for one in self._records if one.drops and one.shape is shapes[one.member]}

    def choose(self, value: Any) -> Any:
        found: dict[int, Any] = {}
        errors: dict[int, Exception] = {}
        try:
            for at, shape in enumerate(self._shapes):
                if shape.fits(value):
                    try:
                        found[at] = self._converters[at](value)
                    except MemoryError:
                        raise
                    except Exception as error:  # A class can refuse a value with any error.
                        errors[at] = error
            if not found:
                raise self._blame(meant_record(self._records, value), errors, value)
            at = next(iter(found)) if len(found) == 1 else _closest(found, value, self._name)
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
            return errors.get(meant.member) or meant.shape.misfit(value)
        for at, shape in enumerate(self._shapes):
            if shape.kind != "record" and shape.holds(value):
                return errors.get(at) or shape.misfit(value)
        return WrongValue(f"a value of {self._name}", value)


def _closest(found: dict[int, Any], value: Any, union: str) -> int:
    """Return the member whose result would be stored as this value, or else the one that keeps most of its fields."""
    scores = {at: _likeness(one, value) for at, one in found.items()}
    best = [at for at, score in scores.items() if score == max(scores.values())]
    if any(found[at] != found[best[0]] for at in best[1:]):
        raise PayloadError(f"{{item}} fits several types of {union}; give each class a field with its own Literal")
    return best[0]


def _likeness(result: Any, value: Any) -> tuple[bool, int]:
    try:
        again = load_json(dump_json(result))
    except TypeError:
        return False, 0
    return again == value, len(again.keys() & value.keys()) if type(again) is type(value) is dict else 0
