"""Makes a message of each row of a table."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator
from itertools import chain, repeat
from typing import Any

from .._core import check_id, row_json
from ..encoding.json_forms import field_value, fields_of, is_record, plain_row, refused_field
from ..errors import InvalidMessage
from ..interrupts import raise_interrupt
from ..messages import Message, PublishItem, RowField
from ..texts.text import listed
from .cutting import LargeRow, Pieces, cut_piece
from .ids import id_text
from .paths import ABSENT, MissingKeys, find, last_parent
from .pieces import Column, Piece, dicts
from .query_results import inner_records
from .sources import is_table, parts_of, table_reader

log = logging.getLogger("rqfast")


class RowMessages:
    """The messages of one input.

    Args:
        group, key, dedup_id: The name or the path of a field, or a function of the row.
        encodes: Whether to write the events as JSON. If not, the option `encode` gets them.
    """

    def __init__(self, group: RowField, key: RowField | None, dedup_id: RowField | None, encodes: bool) -> None:
        self._fields = {"group": group, "key": key, "dedup_id": dedup_id}
        for argument, field in self._fields.items():
            if not (field is None or isinstance(field, str) or callable(field)):
                raise TypeError(f"{argument} must be the name of a field or a function, got {type(field).__name__}")
        self._group, self._key, self._dedup_id = group, key, dedup_id
        self._encodes = encodes
        self._position = 0
        self._pieces: Pieces | None = None
        self._is_table = False
        self._missing_keys = MissingKeys(f"key={key!r}", lambda row: _instead(row, str(key)), log.warning)

    def of(self, source: Any) -> Iterator[PublishItem] | AsyncIterator[PublishItem]:
        """Return the messages of a table, a cursor, or an iterable of rows or of tables."""
        parts = parts_of(source)
        self._is_table = is_table(source)
        if isinstance(parts, Iterable):
            return chain.from_iterable(map(self._part, parts))
        return self._of_async(parts)

    def close(self) -> None:
        """Stop reading. An error keeps this object alive, and DuckDB runs no query while a result is open."""
        if self._pieces is not None:
            self._pieces.close()
        self._missing_keys.close()

    async def _of_async(self, parts: AsyncIterable[Any]) -> AsyncIterator[PublishItem]:
        async for part in parts:
            for message in self._part(part):
                yield message

    def _part(self, part: Any) -> Iterable[PublishItem]:
        if type(part) is Piece:
            return chain.from_iterable(map(self._piece, cut_piece(part)))
        read = None if type(part) is dict else table_reader(type(part))  # type: ignore[arg-type]
        if read is not None:
            self._pieces = read(part)
            return chain.from_iterable(map(self._piece, self._pieces))
        if isinstance(part, Message):
            raise self._error("a Message has its own group; omit group=", "group")
        if type(part) is not dict and isinstance(self._group, str) and (records := inner_records(part)):
            return chain.from_iterable(map(self._part, records))
        return (self._message(part, part, part, type(part) is bytes),)

    def _piece(self, piece: Piece | LargeRow) -> Iterable[PublishItem]:
        if isinstance(piece, LargeRow):
            if self._encodes:
                raise self._error(piece.cause, "event")
            piece = piece.convert()
        fields = [field for field in self._fields.values() if field is not None]
        columns = {one: found for one in fields if isinstance(one, str) and (found := piece.column(one, _field))}
        events = piece.encoded_events() if self._encodes else None
        if events is not None and len(columns) == len(fields) == 1 and (groups := _groups(*columns.values())):
            self._position += piece.size
            return zip(groups, events, strict=True)
        ids = dicts(list(columns), [column.ids() for column in columns.values()], piece.size)
        rows = repeat(None) if all(isinstance(one, str) and one in columns for one in fields) else piece.rows()
        return map(self._message, rows, ids, events or piece.events(), repeat(events is not None))

    def _message(self, row: Any, ids: Any, event: Any, is_json: bool) -> PublishItem:
        """Return the message of a row. If `ids` is a dict, a named field is looked up there first."""
        group = self._id(row, ids, self._group, "group")
        key = None if self._key is None else self._id(row, ids, self._key, "key") or None
        dedup_id = None if self._dedup_id is None else self._id(row, ids, self._dedup_id, "dedup_id")
        if not is_json:
            try:
                event = row_json(event) if self._encodes else plain_row(event)
            except (TypeError, ValueError) as error:
                raise_interrupt(error)
                field = None if "the field" in str(error) else refused_field(event)
                raise self._error(f"in the field {field!r}: {error}" if field else str(error), "event") from error
        self._position += 1
        return (group, event) if key is None and dedup_id is None else Message(group, event, dedup_id=dedup_id, key=key)

    def _id(self, row: Any, ids: Any, field: RowField, argument: str) -> str:
        """Return the group, the deduplication id or the key of a row. Only a key can be missing, and is then ""."""
        if not isinstance(field, str):
            value = self._call(field, row, argument)
        elif type(ids) is not dict or (value := ids.get(field, ABSENT)) is ABSENT:
            try:
                value = find(row, field, _field)
            except TypeError as error:
                raise_interrupt(error)
                raise self._error(str(error), "event") from None
            if value is ABSENT:
                self._on_absent(row, field, argument)
                return ""
        if argument == "key":
            self._missing_keys.is_decided = True
        try:
            text = id_text(value)
            if text is not None:
                return check_id(text, argument)
            if argument == "key":
                return ""
            raise ValueError("a missing or empty value")
        except ValueError as error:
            raise_interrupt(error)
            source = f"the field {field!r}" if isinstance(field, str) else "the result of the function"
            rule = (
                "" if isinstance(error, InvalidMessage) else f"{argument} must be text, a whole number or a UUID, got "
            )
            raise self._error(f"in {source}, {rule}{error}", argument) from None

    def _call(self, function: Callable[[Any], Any], row: Any, argument: str) -> Any:
        try:
            return function(row)
        except Exception as error:
            raise_interrupt(error)
            raise self._error(f"the function of {argument}= raised {error!r}", argument) from error

    def _on_absent(self, row: Any, path: str, argument: str) -> None:
        """Raise an error, unless it is the field of the key and other rows may have it."""
        if type(row) is not dict and not is_record(row) and not hasattr(row, "__dict__"):
            raise self._error(
                f"a row must have named fields, such as a dict or a dataclass, got {type(row).__name__}", argument
            )
        if argument != "key" or (self._is_table and not last_parent(row, path, _field)[0]):
            raise self._error(f"{argument}= names the field {path!r}, but {_instead(row, path)}", argument)
        self._missing_keys.add(row)

    def _error(self, cause: str, argument: str) -> InvalidMessage:
        return InvalidMessage(f"row {self._position}: {cause}", argument, self._position)


def _field(value: Any, name: str) -> Any:
    if type(value) is dict:
        return value.get(name, ABSENT)
    found = field_value(value, name, ABSENT)
    if found is not ABSENT or isinstance(value, dict | tuple | list | str):
        return found
    found = getattr(value, name, ABSENT)  # A property, or a field that is not stored.
    return ABSENT if callable(found) else found


def _instead(row: Any, path: str) -> str:
    """Say what a row has instead of a field."""
    start, parent = last_parent(row, path, _field)
    owner = repr(start) if start else "the row"
    if (fields := fields_of(parent)) is None:
        return f"{owner} is {'None' if parent is None else f'of type {type(parent).__name__}'}"
    return f"{owner} has {listed(map(repr, fields)) or 'no fields'}"


def _groups(column: Column) -> list[str] | None:
    """Return the group of each row, or None if one is wrong."""
    groups = column.values
    try:
        if column.parse is not None or set(map(type, groups)) != {str}:
            groups = list(map(id_text, column.ids()))
    except ValueError as error:
        raise_interrupt(error)
        return None
    return groups if all(groups) else None
