"""Explains why a value has no JSON form. The texts name fields and types, but never a value."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, MappingView, Sequence, Set
from itertools import takewhile
from typing import Any

from ..interrupts import raise_interrupt
from .json_forms import bad_part, fields_of, is_model, members_of, refused_field

_OR_ENCODE = ", or pass the option encode="


def explain_refusal(value: Any, error: TypeError, dump: Callable[[Any], bytes]) -> str:
    """Return what is wrong with a value for which `dump` has raised `error`, where it is, and how to fix it."""
    cause = str(error)

    def is_bad(part: Any) -> bool:
        # A value can have several faults, so the cause must come from the part that the path names.
        nonlocal cause
        try:
            dump(part)
        except TypeError as own:
            raise_interrupt(own)
            cause = str(own)
            return True
        return False

    path, part = bad_part(value, is_bad, _parts)
    if field := refused_field(part):
        path = f"{path}.{field}".removeprefix(".")
    where = f" in the field {path!r}" if path else ""
    if "key must be str" in cause:
        return f"each dict key must be str{where}{_key_type(part)}; convert the keys to text{_OR_ENCODE}"
    if "surrogates not allowed" in cause:
        return f"there is text with a lone surrogate{where}; remove or replace that character"
    if "integer string conversion" in cause:
        digits = sys.get_int_max_str_digits()
        return f"there is an integer of more than {digits:,} digits{where}; convert it to text, for example with hex()"
    if cause.startswith(("Recursion limit", "maximum recursion", "Stack overflow", "the value is nested")):
        return f"Recursion limit reached{where}; the value must not contain itself, or have more than 254 levels"
    return f"{cause}{where}; {_advice(cause, part)}{_OR_ENCODE}"


def _parts(value: Any) -> Iterable[tuple[Any, Any]]:
    """Return the members that may be the cause. A model has its own rules, and accepts sets, for example."""
    if is_model(value):
        return ()
    if (fields := fields_of(value)) is None:
        return members_of(value)
    # A key that is not text is the cause itself. It is also data, so the path must not show it.
    return takewhile(lambda member: isinstance(member[0], str), fields.items())


def _key_type(value: Any) -> str:
    return next((f", got {type(key).__name__}" for key in fields_of(value) or () if not isinstance(key, str)), "")


def _advice(cause: str, value: Any) -> str:
    if "occurs twice" in cause:
        return "rename or remove one of them"
    if "keys are supported" in cause:  # msgspec
        return "convert the keys to text"
    if isinstance(value, bytes | bytearray | memoryview):
        return "convert it to text, for example with base64"
    if isinstance(value, Set | Sequence | MappingView | Iterator) and not isinstance(value, list | tuple):
        return "convert it to a list"
    return "convert it to text or a number"
