"""Turn records into messages."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from orjson import Fragment

from ...._core import JsonText, dump_json, json_numbers, load_json
from ....errors import InvalidMessage
from ....messages import Message, PublishItem
from ....tables.ids import id_text
from ....tables.paths import ABSENT, FieldReader, MissingKeys, find, last_parent
from ....texts.text import listed
from ....texts.units import parse_duration
from ...common.console import print_error
from .reader import Reader
from .records import WRONG_ENCODING, Record, SpelledFields, is_damaged
from .shapes import has_ids, table_advice, wrapper_advice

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
        defaults: Arguments of the message that the record does not have.
    """

    reader: Reader
    group_prefix: str
    defaults: Mapping[str, Any]
    _read: FieldReader = field(default_factory=lambda: SpelledFields().read, init=False)
    _missing_keys: MissingKeys = field(init=False)

    def __post_init__(self) -> None:
        name = self.reader.key_field or ""
        self._missing_keys = MissingKeys(f"--key-field {name!r}", lambda one: self._instead(one, name), print_error)

    def close(self) -> None:
        """Warn if no record had the field of the key."""
        self._missing_keys.close()

    def messages(self, records: Iterable[Record]) -> Iterator[PublishItem]:
        """Yield the message of each record. One without options is a tuple, which is published fastest.

        Raises:
            InvalidMessage: A record is not a message. `item` is its position.
        """
        group_field, prefix, is_csv = self.reader.group_field, self.group_prefix, self.reader.is_csv
        is_plain = not self.defaults and self.reader.fields in ([], [group_field])
        for position, (_, text, line, known) in enumerate(records):
            try:
                if type(known) is str:
                    raise ValueError(known)
                if group_field is None:
                    group, payload, event, options = _whole_message(text, load_json(text))
                else:
                    payload, event, options = known or load_json(text), JsonText(text), None
                    group = known[0] if known else payload.get(group_field) if type(payload) is dict else None
                    if type(group) is not str or not group or (is_csv and group != group.strip()):
                        group = self._id(payload, text, group_field)
                if prefix and group and isinstance(group, str):
                    group = prefix + group
                if is_plain and not options:
                    yield group, event
                else:
                    yield Message(group, event, **self._options(payload, text, options or {}))
            except json.JSONDecodeError as error:
                cause = f"invalid JSON: {describe_json_error(error, text, line)}"
                if 0 < len(error.doc) <= error.pos or "after document" in error.msg:
                    cause += "; if the file does not have one record per line, pass --format json"
                raise InvalidMessage(cause, "event", position) from None
            except ValueError as error:
                raise InvalidMessage(str(error), "event", position) from None

    def _options(self, payload: Any, record: bytes, own: dict[str, Any]) -> dict[str, Any]:
        options = {**self.defaults, **own}
        if "headers" in own and "headers" in self.defaults and isinstance(own["headers"], dict | None):
            options["headers"] = self.defaults["headers"] | (own["headers"] or {})
        if self.reader.key_field is not None:
            if key := self._id(payload, record, self.reader.key_field, is_key=True):
                options["key"] = key
            elif own.get("key") is None:
                options.pop("if_waiting", None)  # Without a key, there is no message to skip for or to replace.
        if self.reader.dedup_field is not None:
            options["dedup_id"] = self._id(payload, record, self.reader.dedup_field)
        return options

    def _id(self, payload: Any, record: bytes, name: str, is_key: bool = False) -> str:
        """Return the value of a field that is used as an id. Only a key can be missing, and is then ""."""
        if type(payload) is tuple:
            value = payload[0 if name == self.reader.group_field else self.reader.fields.index(name)]
        else:
            value = payload.get(name, ABSENT) if type(payload) is dict else ABSENT
        if value is ABSENT:
            payload = load_json(record) if type(payload) is tuple else payload
            if (value := find(payload, name, self._read)) is ABSENT:
                self._on_absent(payload, name, is_key)
                return ""
        if is_key:
            self._missing_keys.is_decided = True
        if type(value) is str and self.reader.is_csv:
            value = value.strip()  # A stray space in a cell must not put a customer into a second group.
        try:
            text = id_text(value)
        except ValueError as error:
            advice = table_advice(payload, self._has_group)
            raise ValueError(_joined(f"{_needs(name)}, got {error}", advice)) from None
        if text is None and not is_key:
            raise ValueError(f"{_needs(name)}, got an empty value")
        return text or ""

    def _on_absent(self, payload: Any, name: str, is_key: bool) -> None:
        """Raise an error, unless it is the field of the key and other records may have it."""
        if is_key and not self.reader.is_csv:
            self._missing_keys.add(payload)
        elif type(payload) is dict:
            if name != self.reader.group_field or self.reader.is_csv:
                raise ValueError(_joined(_needs(name), self._instead(payload, name)))
            if advice := table_advice(payload, self._has_group):
                raise ValueError(_joined(_needs(name), advice))
            advice = wrapper_advice(payload, self._has_group)
            raise ValueError(_joined(_needs(name), self._instead(payload, name), advice))
        else:
            raise ValueError(f"the payload must be an object with the field {name!r}, got {type(payload).__name__}")

    def _has_group(self, value: Any) -> bool:
        name = self.reader.group_field
        return name is not None and find(value, name, self._read) is not ABSENT

    def _instead(self, payload: Any, name: str) -> str:
        """Say what a payload has instead of a field."""
        start, parent = last_parent(payload, name, self._read)
        if type(parent) is not dict:
            cause = "null" if parent is None else "not an object"
            if self.reader.is_csv:
                cause = f"text, like all cells, and the columns are {listed(payload)}"
            return f"{repr(start) if start else 'its payload'} is {cause}"
        if has_ids(parent) and not self.reader.is_csv:
            return f"{repr(start) if start else 'its payload'} looks keyed by ids"
        names = listed(parent) or "none"
        return f"the fields of {start!r} are {names}" if start else f"its fields are {names}"


def describe_json_error(error: json.JSONDecodeError, text: bytes, line: int) -> str:
    """Return why a text that begins in this line is not JSON."""
    if is_damaged(text):
        return WRONG_ENCODING
    found = error.doc[error.pos : error.pos + 8]
    cause = next((cause for pattern, cause in MISTAKES.items() if re.match(pattern, found)), error.msg)
    if "depth" in cause or "recursion" in cause:
        return "the record is nested too deeply"
    place = f"line {line + error.lineno - 1}" if error.lineno > 1 else "the record"
    return f"{cause} at column {error.colno} of {place}"


def _needs(name: str) -> str:
    return f"the payload must have a text or a whole number in the field {name!r}"


def _joined(*parts: str | None) -> str:
    return "; ".join(filter(None, parts))


def _is_message(value: Any) -> bool:
    return type(value) is dict and "group_id" in value and "event" in value


def _whole_message(text: bytes, value: Any) -> tuple[Any, Any, JsonText, dict[str, Any] | None]:
    """Return the group, the payload, the payload with the digits of the text, and the options."""
    if not _is_message(value):
        needs = 'a line must be an object with "group_id" and "event", unless --group-field is used'
        raise ValueError(_joined(needs, table_advice(value, _is_message) or wrapper_advice(value, _is_message)))
    has_options = len(value) > 2
    try:
        event = dump_json(value["event"])
        if json_numbers(dump_json(value) if has_options else event) != json_numbers(text):
            event = dump_json(json.loads(text, parse_float=Fragment, parse_int=Fragment)["event"])
    except TypeError, RecursionError:
        raise ValueError("the event is nested too deeply") from None
    if has_options:
        _check_options(value)
    return value.pop("group_id"), value.pop("event"), JsonText(event), value


def _check_options(value: dict[str, Any]) -> None:
    if unknown := value.keys() - FIELDS:
        raise ValueError(f"unknown field {listed(sorted(unknown))}; a message can have {', '.join(FIELDS)}")
    for name in ("delay", "expires"):
        if isinstance(value.get(name), str):
            try:
                value[name] = parse_duration(value[name])
            except ValueError as error:
                raise ValueError(f"{name} {error}") from None
