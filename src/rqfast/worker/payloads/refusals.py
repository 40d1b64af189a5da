"""Removes a payload's values from the errors of pydantic, msgspec and the checks of a user's class.

Such an error keeps its class, because hooks and filters of dead letters select by it.
"""

from __future__ import annotations

import re
import sys
import traceback
import typing
from collections.abc import Collection
from contextlib import suppress
from functools import lru_cache
from typing import Any

from ..._core import load_json
from ...encoding.json_forms import is_kind
from ...texts.text import MAX_LENGTH, WORKER_PACKAGE, describe_exception
from .annotations import class_of
from .errors import PayloadError

HIDDEN = "..."

_WORD = re.compile(r"\w+|[^\x00-\x7f]")
_HIDDEN_WORDS = re.compile(r"\0(\W{0,3}\0)*")
_FIELD_NAME = re.compile(r"[^\W\d][\w-]{0,39}")
_MSGSPEC = re.compile(r"(.*?)( - at (`key` in )?`\$[^`]*`)?", re.DOTALL)
_MSGSPEC_VALUE = re.compile(r"(Invalid (?:enum )?value) .*|(Object contains unknown field) `(.*)`", re.DOTALL)
# The parts of pydantic's messages that are made from the input.
_FROM_INPUT = ("error", "tag", "value", "unit", "reason", "encoding_error", "tz_actual")
# In these, the part `error` is a fixed text.
_FIXED_REASONS = ("date_", "datetime_from", "datetime_parsing", "time_", "json_invalid", "url_")


def refusal(error: Exception, type_: Any, value: Any) -> Exception:
    """Return what to raise if a class has refused a decoded JSON value."""
    if isinstance(error, PayloadError | MemoryError | RecursionError) or isinstance(error.__cause__, MemoryError):
        return error
    return Refusal(error, type_, value)


def parsed(raw: Any) -> Any:
    """Return the value of JSON text, or the text if it is not valid."""
    with suppress(ValueError):
        return load_json(raw)
    return raw


class Refusal(PayloadError):
    """The exception with which a class has refused a value.

    Its text is made only when it is reported, because a union discards most refusals.

    Args:
        text: Replaces the exception's own message.
    """

    def __init__(self, error: Exception, type_: Any, value: Any, text: str = "") -> None:
        super().__init__(text)
        self._error, self._type, self._value = error, type_, value

    def reported(self) -> Exception:
        error = self._error
        if is_kind(type(error), "pydantic_core", "ValidationError"):
            return self._for_pydantic(error)
        if is_kind(type(error), "msgspec", "DecodeError"):
            self.text = _msgspec_text(error, self._value)
            if not isinstance(error, ValueError):  # That is so in older versions.
                return super().reported()
        elif not self.text:
            self.text = f"{_own_text(error, _Words(self._value))} (in {_raised_in(error, self._type)})".lstrip()
        text = self.describe()
        with suppress(AttributeError):  # It can be a frozen dataclass.
            error.args, error.__cause__, error.__context__ = (text,), None, None
            vars(error).pop("__notes__", None)
            if _message(error) in (text, repr(text)):
                return error
        # Its class makes the message from other attributes.
        return ValueError(f"{type(error).__qualname__}: {text}").with_traceback(error.__traceback__)

    def _for_pydantic(self, error: Any) -> Exception:
        core, payload = sys.modules["pydantic_core"], _Words(self._value)
        own_kinds, names = typing.get_args(core.core_schema.ErrorType), _schema_names(class_of(self._type))
        path = [HIDDEN if step is None else step for step in self.path]
        lines = []
        for one in error.errors():
            steps = [step if _is_declared(step, names) else HIDDEN for step in one["loc"]]
            if one["type"] in ("extra_forbidden", "unexpected_keyword_argument") and steps:
                steps[-1] = _unknown_field(str(one["loc"][-1]))
            message = core.PydanticCustomError(one["type"], _pydantic_text(one, payload, own_kinds))
            lines.append({"type": message, "loc": (*path, *steps), "input": None})
        made: Exception = core.ValidationError.from_exception_data(error.title, lines, hide_input=True)
        return made


class _Words:
    """The words of a value."""

    def __init__(self, value: Any) -> None:
        self._text = str(value).casefold()
        self._known = dict.fromkeys(_WORD.findall(self._text), True)

    def hide_in(self, text: str, kept: Collection[str] = ()) -> str:
        """Hide numbers and these words, also if a check has changed their case or cut them."""
        text = _WORD.sub(lambda word: word[0] if word[0] in kept or not self._has(word[0]) else "\0", text[:MAX_LENGTH])
        return _HIDDEN_WORDS.sub(HIDDEN, text)

    def _has(self, word: str) -> bool:
        word = word.casefold()
        if word not in self._known:
            self._known[word] = word[0].isdigit() or (len(word) > 3 and word in self._text)
        return self._known[word]


def _pydantic_text(line: dict[str, Any], payload: _Words, own_kinds: tuple[str, ...]) -> str:
    text: str = line["msg"]
    parts = {} if line["type"].startswith(_FIXED_REASONS) else line.get("ctx", {})
    error = parts.get("error")
    if isinstance(error, BaseException):  # A validator has raised it.
        return text.partition(", ")[0] + ", " + _own_text(error, payload)
    for part in (str(parts[name]) for name in _FROM_INPUT if parts.get(name)):
        text = re.sub(rf"(?<!\w){re.escape(part)}(?!\w)", HIDDEN, text)
    is_custom = line["type"] not in own_kinds or line["type"] == "value_error"
    return _Words(line["input"]).hide_in(text) if is_custom else text


@lru_cache(maxsize=64)
def _schema_names(kind: type) -> frozenset[str]:
    """Return the texts in the schema of a pydantic type. They include its fields, aliases, tags and classes."""
    names, seen, pending = {""}, set(), [getattr(kind, "__pydantic_core_schema__", {})]
    while pending:
        part = pending.pop()
        if isinstance(part, str | type):
            names.add(part if isinstance(part, str) else part.__name__)
        elif isinstance(part, dict | list | tuple) and id(part) not in seen:
            seen.add(id(part))
            pending += [*part, *part.values()] if isinstance(part, dict) else part
    return frozenset(names)


def _is_declared(step: str | int, names: frozenset[str]) -> bool:
    """Return False for a key of a dict. A member of a union has a label such as `list[int]`."""
    return isinstance(step, int) or step in names or (step.endswith("]") and step.partition("[")[0] in names)


def _unknown_field(key: str) -> str:
    """Return a key that a class does not have, unless it looks more like data than like a misspelled field."""
    return key if _FIELD_NAME.fullmatch(key) and sum(map(str.isdigit, key)) < 3 else HIDDEN


def _msgspec_text(error: Exception, value: Any) -> str:
    text, place = _MSGSPEC.fullmatch(str(error)).group(1, 2)  # type: ignore[union-attr]
    if error.__cause__ is not None:  # `__post_init__` has raised it.
        text = _own_text(error.__cause__, _Words(value))
    elif match := _MSGSPEC_VALUE.fullmatch(text):
        text = match[1] or f"{match[2]} `{_unknown_field(match[3])}`"
    return f"{text}{place or ''}"


def _own_text(error: BaseException, payload: _Words) -> str:
    """Return the message of a user's check. The words that are written in its code stay."""
    codes = [frame.f_code for frame, _ in _user_frames(error)]
    written = [one for code in codes for one in (*code.co_consts, *code.co_names) if type(one) is str]
    return payload.hide_in(_message(error), _WORD.findall(" ".join(written)))


def _raised_in(error: Exception, type_: Any) -> str:
    for frame, line in _user_frames(error)[:1]:
        return f"{frame.f_code.co_qualname.rpartition('<locals>.')[2]}, line {line}"
    return class_of(type_).__name__


def _user_frames(error: BaseException) -> list[tuple[Any, int]]:
    others = (WORKER_PACKAGE, "pydantic.")
    return [
        (frame, line)
        for frame, line in traceback.walk_tb(error.__traceback__)
        # A dataclass's `__init__` has no file.
        if not str(frame.f_globals.get("__name__")).startswith(others)
        and "__create_fn__" not in frame.f_code.co_qualname
    ]


def _message(error: BaseException) -> str:
    return describe_exception(error).partition(": ")[2]
