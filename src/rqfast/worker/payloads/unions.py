"""Finds the member of a union that a JSON value was made from. It refuses to guess between two."""

from __future__ import annotations

import itertools
from contextlib import suppress
from typing import Any

from ..._core import dump_json, load_json
from ...errors import ConfigError
from .shapes import Shape, shape_of
from .text_values import Converter, WrongValue, text_converter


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

    parsers = [text_converter(type_, "a value") or (lambda value: value) for type_, _ in members]

    def choose(value: Any) -> Any:
        found = []
        for (shape, convert), parse in zip(choices, parsers, strict=True):
            if shape.fits(value):
                with suppress(Exception):  # A class can refuse a value with any error.
                    found.append(parse(value) if convert is None else convert(parse(value)))
        if not found:
            raise WrongValue(f"a value of {union}", value)
        return found[0] if len(found) == 1 else _closest(found, value, union)

    return choose


def _closest(found: list[Any], value: Any, union: Any) -> Any:
    """Return the result that would be stored as this value, or else the one that keeps most of its fields."""
    scores = [_likeness(one, value) for one in found]
    best = [one for one, score in zip(found, scores, strict=True) if score == max(scores)]
    if any(one != best[0] for one in best[1:]):
        raise ValueError(f"the value fits several types of {union}; give each class a field with its own Literal")
    return best[0]


def _likeness(result: Any, value: Any) -> tuple[bool, int]:
    try:
        again = load_json(dump_json(result))
    except TypeError:
        return False, 0
    return again == value, len(again.keys() & value.keys()) if type(again) is type(value) is dict else 0
