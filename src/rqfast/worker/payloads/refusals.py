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

# A search for a part of a word reads the whole payload. After this many different words, new ones are hidden unseen.
MAX_SEARCHED = 500

_WORD = re.compile(r"[^\W_]+|[^\x00-\x7f]")
_HIDDEN_WORDS = re.compile(r"\0([\W_]{0,3}\0)*")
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
        error, own = self._error, None
        if is_kind(type(error), "pydantic_core", "ValidationError"):
            return self._for_pydantic(error)
        if is_kind(type(error), "msgspec", "DecodeError"):
            self.text = _msgspec_text(error, self._value)
            if not isinstance(error, ValueError):  # That is so in older versions.
                return super().reported()
        elif not self.text:
            own = _own_text(error, _Words(self._value))
            self.text = f"{own} (in {_raised_in(error, self._type)})".lstrip()
        text = self.describe()
        with suppress(AttributeError):  # It can be a frozen dataclass.
            error.args, error.__cause__, error.__context__ = (text,), None, None
            vars(error).pop("__notes__", None)
            if _message(error) in (text, repr(text), own) and not isinstance(error, BaseExceptionGroup):
                return error
        # Its class makes the message from other attributes, and that has a value.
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
            rule = one.get("ctx", {}) if one["type"] in own_kinds else {}
            rule = {name: part for name, part in rule.items() if name not in _FROM_INPUT}
            message = core.PydanticCustomError(one["type"], _pydantic_text(one, payload, own_kinds), rule or None)
            lines.append({"type": message, "loc": (*path, *steps), "input": None})
        made: Exception = core.ValidationError.from_exception_data(error.title, lines, hide_input=True)
        return made


class _Words:
    """The words of a value."""

    def __init__(self, value: Any) -> None:
        text = str(value).casefold()
        # `str` writes a line break as a backslash and a letter, which would join the next word.
        words = _WORD.findall(text + " " + re.sub(r"\\[nrt]", " ", text))
        self._words, self._letters = set(words), "".join(words)
        self._searched: dict[str, bool] = {}

    def includes(self, constant: str | float) -> bool:
        """Return whether all words of a constant are among these."""
        return self._words.issuperset(_WORD.findall(str(constant).casefold()))

    def hide_in(self, text: str, kept: Collection[str] = ()) -> str:
        """Hide numbers and these words, also if a check has changed their case, or has cut or joined them."""
        text = _WORD.sub(lambda word: word[0] if word[0] in kept or not self._has(word[0]) else "\0", text[:MAX_LENGTH])
        return _HIDDEN_WORDS.sub(HIDDEN, text)

    def _has(self, word: str) -> bool:
        word = word.casefold()
        if word[0].isdigit() or word in self._words:
            return True
        if len(word) > 3 and word not in self._searched and len(self._searched) < MAX_SEARCHED:
            self._searched[word] = word in self._letters
        return len(word) > 3 and self._searched.get(word, True)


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
    # A validator can use any other model.
    models = [sys.modules["pydantic.main"].BaseModel] if "pydantic.main" in sys.modules else []
    for model in models:
        models += model.__subclasses__()
        fields = getattr(model, "__pydantic_fields__", {})
        names.update(fields, (one.alias or "" for one in fields.values()))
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
    written: list[str] = []
    for frame, _ in _user_frames(error):
        code = frame.f_code
        constants = [*code.co_consts, *(frame.f_globals.get(name) for name in code.co_names if name.isupper())]
        # A check may compare a value with a constant, and then show the value.
        constants = [one for one in constants if type(one) in (str, int, float) and not payload.includes(one)]
        written += [*(name for name in code.co_names if not name.isupper()), *map(str, constants)]
    return payload.hide_in(_message(error), set(_WORD.findall(" ".join(written))))


def _raised_in(error: Exception, type_: Any) -> str:
    kind = class_of(type_)
    for frame, line in _user_frames(error):
        code = frame.f_code
        # Libraries generate `__init__`, so its lines say nothing.
        if frame.f_globals.get("__name__") == kind.__module__ and code.co_name != "__init__":
            return f"{code.co_qualname.rpartition('<locals>.')[2]}, line {line}"
    return kind.__name__


def _user_frames(error: BaseException) -> list[tuple[Any, int]]:
    others, frames = (WORKER_PACKAGE, "pydantic."), traceback.walk_tb(error.__traceback__)
    return [(frame, line) for frame, line in frames if not str(frame.f_globals.get("__name__")).startswith(others)]


def _message(error: BaseException) -> str:
    return describe_exception(error).partition(": ")[2]
