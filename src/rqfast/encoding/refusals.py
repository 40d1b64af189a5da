"""Explains why a value has no JSON form. The texts name fields and types, but never a value."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, MappingView, Sequence, Set
from itertools import islice, takewhile
from typing import Any

from ..interrupts import raise_interrupt
from .json_forms import MAX_PATH, bad_part, fields_of, is_model, members_of, refused_field, step_to

_OR_ENCODE = ", or pass the option encode="
# How many members of a value are searched for the one that is too large.
MAX_SEARCHED = 1000


class TooLarge(Exception):
    """A value is certainly too large for a message. The core makes an `InvalidMessage` of it."""


class WouldChange(TypeError):
    """JSON would hold something else in place of a value.

    Attributes:
        path: Where it is within its model, such as ".lines[2].price".
    """

    def __init__(self, what: str, advice: str, path: str = "") -> None:
        super().__init__(what, advice, path)
        self.what, self.advice, self.path = what, advice, path

    def describe(self, outer_path: str = "") -> str:
        """Return what is wrong, where it is, and how to fix it."""
        return f"there is {self.what}{_in_field(outer_path + self.path)}; {self.advice}"


def not_finite(number: float, is_row: bool, path: str = "") -> WouldChange:
    """Return the refusal of NaN or infinity."""
    if number == number:
        gap = "a missing value" if is_row else "None"
        return WouldChange("an infinite number", f"replace it with {gap} or with text", path)
    advice = "replace it with None or with text"
    if not is_row:
        advice += ". If it is a gap in a table, pass the rows to publish_many with group="
    return WouldChange("a NaN", advice, path)


def _in_field(path: str) -> str:
    return f" in the field {path.removeprefix('.')[:200]!r}" if path else ""


def explain_size(value: Any, dump: Callable[[Any], bytes], limit: int) -> str:
    """Return the words after "got" for a value that is too large. They name a field that is too large by itself."""
    path = ""
    for _ in range(MAX_PATH):
        if (found := _large_member(value, dump, limit)) is None:
            break
        name, value = found
        path += step_to(name)
    return f"more{_in_field(path)}"


def _large_member(value: Any, dump: Callable[[Any], bytes], limit: int) -> tuple[Any, Any] | None:
    size = 0
    try:
        for name, one in islice(members_of(value), MAX_SEARCHED):
            try:
                size += len(dump(one))
            except TooLarge:
                return name, one
            except TypeError as error:  # A model can hold values that only its library writes.
                raise_interrupt(error)
                if isinstance(one, bytes | bytearray) and len(one) > limit:
                    return name, one
            if size > limit:
                break
    except TypeError as error:
        raise_interrupt(error)
    return None


def explain_refusal(value: Any, error: TypeError, dump: Callable[[Any], bytes]) -> str:
    """Return what is wrong with a value for which `dump` has raised `error`, where it is, and how to fix it."""

    def is_bad(part: Any) -> bool:
        # A value can have several faults, so the cause must come from the part that the path names.
        nonlocal error
        try:
            dump(part)
        except TypeError as own:
            raise_interrupt(own)
            error = own
            return True
        return False

    path, part = bad_part(value, is_bad, _parts)
    if isinstance(error, WouldChange):
        return error.describe(path)
    cause = str(error)
    if field := refused_field(part):
        path = f"{path}.{field}".removeprefix(".")
    where = _in_field(path)
    if "key must be str" in cause:
        return f"each dict key must be str{where}{_key_type(part)}; convert the keys to text{_OR_ENCODE}"
    if "surrogates not allowed" in cause:
        return f"there is text with a lone surrogate{where}; remove or replace that character"
    if "integer string conversion" in cause:
        digits = sys.get_int_max_str_digits()
        return f"there is an integer of more than {digits:,} digits{where}; convert it to text, for example with hex()"
    if cause.startswith(("Recursion limit", "maximum recursion", "Stack overflow", "the value is nested")):
        return f"Recursion limit reached{where}; the value must not contain itself, or have more than 254 levels"
    private = "declare a private field with repr=False, " if path.rpartition(".")[2].startswith("_") else ""
    return f"{cause}{where}; {private}{_advice(cause, part)}{_OR_ENCODE}"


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
    if hasattr(type(value), "get_secret_value"):
        return "to store the secret as plain text, publish the result of get_secret_value()"
    if isinstance(value, bytes | bytearray | memoryview):
        return "convert it to text, for example with base64"
    if isinstance(value, Set | Sequence | MappingView | Iterator) and not isinstance(value, list | tuple):
        return "convert it to a list"
    return "convert it to text or a number"
