"""Errors that say where a payload is wrong. They never show its values, because those must not reach the log."""

from __future__ import annotations

from typing import Any, Self, TypeAlias

from .conversions import Converter

Step: TypeAlias = str | int | None
"""A field's name, an item's position, or None for a key of a dict. Such keys are data, for example mail addresses."""


class PayloadError(Exception):
    """A wrong part of a payload. It collects its path while it passes through the converters.

    Args:
        text: What is wrong. `{name}` stands for the nearest field, and `{item}` for the wrong part of that field.
    """

    def __init__(self, text: str) -> None:
        self.text = text
        self.path: list[Step] = []
        self._name = self._item = "the payload"

    def within(self, step: Step, owner: str = "") -> Self:
        """Note that the error is in this item, or in this field of the class `owner`."""
        if not any(type(one) is str for one in self.path):
            if type(step) is str:
                self._name = f"field {owner}.{step}" if owner else f"field {step}"
            self._item = self._name if type(step) is str and not self.path else f"an item of {self._name}"
        self.path.insert(0, step)
        return self

    def describe(self) -> str:
        """Return the message, with a path such as `lines[2].price`."""
        text = self.text.replace("{name}", self._name).replace("{item}", self._item)
        steps = (f".{one}" if type(one) is str else f"[{'...' if one is None else one}]" for one in self.path)
        is_clear = not self.path or (len(self.path) == 1 and self._name in text and self._name != "the payload")
        return text if is_clear else f"{text} (at {''.join(steps).removeprefix('.')})"

    def reported(self) -> Exception:
        """Return the exception for the log, the dead letter and hooks."""
        return ValueError(self.describe())


class WrongValue(PayloadError):
    """A single value that its annotation does not take."""

    def __init__(self, expected: str, value: Any) -> None:
        super().__init__(f"cannot convert {{name}}: expected {expected}, got {kind_of(value)}")


def kind_of(value: Any) -> str:
    """Describe a JSON value without showing it."""
    if value is None:
        return "NoneType; add | None to the annotation if the value can be missing"
    return f"{'other' if value.strip() else 'empty'} text" if type(value) is str else type(value).__name__


def checked(convert: Converter, expected: str) -> Converter:
    """Return a converter that raises `WrongValue` if `convert` refuses a value."""

    def make(value: Any) -> Any:
        try:
            return convert(value)
        except MemoryError:
            raise
        except Exception:
            raise WrongValue(expected, value) from None

    return make
