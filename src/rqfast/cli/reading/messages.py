"""Turn records into messages."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from orjson import Fragment

from ..._core import dump_json, json_numbers, load_json
from ...errors import InvalidMessage
from ...messages import Message, PublishItem
from ...text import listed
from ...units import parse_duration
from .json_records import WRAPPED
from .reader import Reader
from .records import WRONG_ENCODING, Record, spellings

FIELDS = Message.__dataclass_fields__.keys()
# Common mistakes, by the text at which the parser stops.
MISTAKES = {
    r"(?i)-?(nan|inf)": "JSON has no NaN or Infinity, so write null",
    r"//|/\*|#": "JSON has no comments",
    "['\u201c\u201d]": "JSON needs straight double quotes",
    "```": "JSON has no Markdown fences",
    r"True|False|None": "JSON needs true, false and null",
}


@dataclass(slots=True)
class MessageFormat:
    """How a record becomes a message.

    Attributes:
        reader: Where the records come from. With its `group_field`, a record is only a payload, else a whole message.
        group_prefix: Goes before the name of each group.
        dedup_field, key_field: The fields of the payload with its deduplication id and its key.
        defaults: Arguments of the message that the record does not have.
        run: Together with the number of the record, the deduplication id of a message that has none. Messages with
            if_waiting cannot have one.
    """

    reader: Reader
    group_prefix: str
    dedup_field: str | None
    key_field: str | None
    defaults: Mapping[str, Any]
    run: str | None
    _spelled: dict[str, str] = field(default_factory=dict, init=False)

    def messages(self, records: Iterable[Record]) -> Iterator[PublishItem]:
        """Yield the message of each record. One without options is a tuple, which is published fastest.

        Raises:
            InvalidMessage: A record is not a message. `item` is its position.
        """
        group_field, prefix, is_table = self.reader.group_field, self.group_prefix, self.reader.is_table
        is_plain = not self.defaults and self.dedup_field is None and self.key_field is None and self.run is None
        for position, (number, text, line) in enumerate(records):
            try:
                value = load_json(text)
                if group_field is None:
                    group, payload, event, options = _whole_message(text, value)
                else:
                    payload, event, options = value, Fragment(text), {}
                    group = value.get(group_field) if type(value) is dict else None
                    if type(group) is not str or not group or (is_table and group != group.strip()):
                        group = self._id(value, group_field)
                if prefix and group and isinstance(group, str):
                    group = prefix + group
                if is_plain and not options:
                    yield group, event
                else:
                    yield Message(group, event, **self._options(number, payload, options))
            except json.JSONDecodeError as error:
                cause = f"invalid JSON: {describe_json_error(error, text, line)}"
                if 0 < len(error.doc) <= error.pos or "after document" in error.msg:
                    cause += "; if the file does not have one record per line, pass --format json"
                raise InvalidMessage(cause, "event", position) from None
            except ValueError as error:
                raise InvalidMessage(str(error), "event", position) from None

    def _options(self, number: int, payload: Any, own: dict[str, Any]) -> dict[str, Any]:
        options = {**self.defaults, **own}
        if self.key_field is not None:
            options["key"] = self._id(payload, self.key_field, may_be_empty=True) or None
        if self.dedup_field is not None:
            options["dedup_id"] = self._id(payload, self.dedup_field)
        elif self.run is not None and options.get("dedup_id") is None and options.get("if_waiting") is None:
            options["dedup_id"] = f"{self.run}:{number}"
        return options

    def _id(self, payload: Any, name: str, may_be_empty: bool = False) -> str:
        """Return the value of a field that is used as an id."""
        if type(payload) is not dict:
            raise ValueError(f"the payload must be an object with the field {name!r}, got {type(payload).__name__}")
        value = payload[name if name in payload else self._spelling(payload, name)]
        if type(value) is str and self.reader.is_table:
            value = value.strip()  # A stray space in a cell must not put a customer into a second group.
        if type(value) is str and value:
            return value
        if type(value) is int:
            return str(value)
        is_empty = value in (None, "")
        if is_empty and may_be_empty:
            return ""
        raise ValueError(f"{_needs(name)}, got {'an empty value' if is_empty else type(value).__name__}")

    def _spelling(self, payload: dict[str, Any], name: str) -> str:
        if self._spelled.get(name) not in payload:
            found = spellings(name, payload)
            if len(found) > 1:
                raise ValueError(f"the field {name!r} can be {' or '.join(found)}; pass its exact name")
            if not found:
                raise ValueError(f"{_needs(name)}; its fields are {listed(payload) or 'none'}{_wrapped(payload)}")
            self._spelled[name] = found[0]
        return self._spelled[name]


def describe_json_error(error: json.JSONDecodeError, text: bytes, line: int) -> str:
    """Return why a text that begins in this line is not JSON."""
    if text.decode(errors="ignore").encode() != text:
        return WRONG_ENCODING
    found = error.doc[error.pos : error.pos + 8]
    cause = next((cause for pattern, cause in MISTAKES.items() if re.match(pattern, found)), error.msg)
    if "depth" in cause or "recursion" in cause:
        return "the record is nested too deeply"
    place = f"line {line + error.lineno - 1}" if error.lineno > 1 else "the record"
    return f"{cause} at column {error.colno} of {place}"


def _needs(name: str) -> str:
    return f"the payload must have a text or a whole number in the field {name!r}"


def _wrapped(value: Any) -> str:
    """Return advice if the value may be an envelope around the records."""
    items = value.values() if isinstance(value, dict) else ()
    return f"; {WRAPPED}" if any(isinstance(one, list) and one and isinstance(one[0], dict) for one in items) else ""


def _whole_message(text: bytes, value: Any) -> tuple[Any, Any, Fragment, dict[str, Any]]:
    """Return the group, the payload, the payload with the digits of the text, and the options."""
    if type(value) is not dict or "group_id" not in value or "event" not in value:
        raise ValueError(
            f'a line must be an object with "group_id" and "event", unless --group-field is used{_wrapped(value)}'
        )
    has_options = len(value) > 2
    try:
        event = dump_json(value["event"])
        if json_numbers(dump_json(value) if has_options else event) != json_numbers(text):
            event = dump_json(json.loads(text, parse_float=Fragment, parse_int=Fragment)["event"])
    except (TypeError, RecursionError):
        raise ValueError("the event is nested too deeply") from None
    if has_options:
        _check_options(value)
    return value.pop("group_id"), value.pop("event"), Fragment(event), value


def _check_options(value: dict[str, Any]) -> None:
    if unknown := value.keys() - FIELDS:
        raise ValueError(f"unknown field {listed(sorted(unknown))}; a message can have {', '.join(FIELDS)}")
    for name in ("delay", "expires"):
        if isinstance(value.get(name), str):
            try:
                value[name] = parse_duration(value[name])
            except ValueError as error:
                raise ValueError(f"{name} {error}") from None
