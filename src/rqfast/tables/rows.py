"""Makes a message of each row of a table."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator
from itertools import chain, repeat
from typing import Any

from .._core import check_id, row_json
from ..errors import InvalidMessage
from ..json_forms import field_value, fields_of, plain_row, refused_field
from ..messages import Message, PublishItem, RowField
from ..text import listed
from .cutting import LargeRow, Pieces, cut_piece
from .ids import id_text
from .pieces import Piece
from .query_results import inner_records
from .sources import parts_of, table_reader

_ABSENT: Any = object()


class RowMessages:
    """The messages of one input.

    Args:
        group, key, dedup_id: The name of a field, or a function of the row.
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

    def of(self, source: Any) -> Iterator[PublishItem] | AsyncIterator[PublishItem]:
        """Return the messages of a table, a cursor, or an iterable of rows or of tables."""
        parts = parts_of(source)
        if isinstance(parts, Iterable):
            return chain.from_iterable(map(self._part, parts))
        return self._of_async(parts)

    def close(self) -> None:
        """Stop reading. An error keeps this object alive, and DuckDB runs no query while a result is open."""
        if self._pieces is not None:
            self._pieces.close()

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
        return (self._message(part, part, type(part) is bytes),)

    def _piece(self, piece: Piece | LargeRow) -> Iterable[PublishItem]:
        if isinstance(piece, LargeRow):
            if self._encodes:
                raise self._error(piece.cause, "event")
            piece = piece.convert()
        fields = [field for field in self._fields.values() if field is not None]
        names = [field for field in fields if isinstance(field, str) and field in piece.columns]
        events = piece.encoded_events() if self._encodes else None
        if events is not None and names == fields == [self._group] and (groups := _groups(piece, names[0])):
            self._position += piece.size
            return zip(groups, events, strict=True)
        rows = piece.rows(list(dict.fromkeys(names) if names == fields else piece.columns), names)
        return map(self._message, rows, events or piece.events(), repeat(events is not None))

    def _message(self, row: Any, event: Any, is_json: bool) -> PublishItem:
        group = self._id(row, self._group, "group")
        key = None if self._key is None else self._id(row, self._key, "key") or None
        dedup_id = None if self._dedup_id is None else self._id(row, self._dedup_id, "dedup_id")
        if not is_json:
            try:
                event = row_json(event) if self._encodes else plain_row(event)
            except (TypeError, ValueError) as error:
                field = None if "the field" in str(error) else refused_field(event)
                raise self._error(f"in the field {field!r}: {error}" if field else str(error), "event") from error
        self._position += 1
        return (group, event) if key is None and dedup_id is None else Message(group, event, dedup_id=dedup_id, key=key)

    def _id(self, row: Any, field: RowField, argument: str) -> str:
        """Return the group, the deduplication id or the key of a row. Only a key can be missing, and is then ""."""
        if not isinstance(field, str):
            value = self._call(field, row, argument)
        elif type(row) is not dict or (value := row.get(field, _ABSENT)) is _ABSENT:
            value = self._value(row, field, argument)
        try:
            text = id_text(value)
            if text is not None:
                return check_id(text, argument)
            if argument == "key":
                return ""
            raise ValueError("a missing or empty value")
        except ValueError as error:
            source = f"the field {field!r}" if isinstance(field, str) else "the result of the function"
            rule = (
                "" if isinstance(error, InvalidMessage) else f"{argument} must be text, a whole number or a UUID, got "
            )
            raise self._error(f"in {source}, {rule}{error}", argument) from None

    def _call(self, function: Callable[[Any], Any], row: Any, argument: str) -> Any:
        try:
            return function(row)
        except Exception as error:
            raise self._error(f"the function of {argument}= raised {error!r}", argument) from error

    def _value(self, row: Any, name: str, argument: str) -> Any:
        try:
            value = field_value(row, name, _ABSENT)
        except TypeError as error:
            raise self._error(str(error), "event") from None
        if value is _ABSENT and not isinstance(row, dict | tuple | list | str):
            value = getattr(row, name, _ABSENT)  # A property, or a field that is not stored.
        if value is not _ABSENT:
            return value
        if (fields := fields_of(row)) is None:
            raise self._error(
                f"a row must have named fields, such as a dict or a dataclass, got {type(row).__name__}", argument
            )
        raise self._error(
            f"{argument}= names the field {name!r}, but the row has {listed(map(repr, fields))}", argument
        )

    def _error(self, cause: str, argument: str) -> InvalidMessage:
        return InvalidMessage(f"row {self._position}: {cause}", argument, self._position)


def _groups(piece: Piece, name: str) -> list[str] | None:
    """Return the group of each row, or None if one is wrong."""
    column = piece.columns[name]
    groups = column.values
    try:
        if column.parse is not None or set(map(type, groups)) != {str}:
            groups = list(map(id_text, column.ids()))
    except ValueError:
        return None
    return groups if all(groups) else None
