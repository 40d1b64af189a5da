"""A piece of a table as columns of plain values. Each library gives the same ones, and so the same events."""

from __future__ import annotations

from base64 import b64encode
from collections import UserList
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, tzinfo
from decimal import Decimal
from itertools import islice, repeat
from typing import Any, Literal, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from .._core import JsonText, dump_json, int96_texts, iso_texts, join_columns, row_json
from ..encoding.json_forms import is_nan, record
from ..interrupts import raise_interrupt
from .ids import MAX_EXACT_FLOAT
from .indexes import without_indexes
from .paths import ABSENT, FieldReader, find

BytesAs = Literal["text", "base64"]

MILLISECONDS_PER_DAY = 86_400_000
# Up to this scale, a library writes a decimal as Python does. Beyond it, Python writes some with an exponent.
MAX_PLAIN_SCALE = 6


# These classes replace values that have no JSON form. The error names the class, the row and the field.


class Period:
    """A period of pandas, which Arrow keeps as a bare number."""


class TimeOutOfRange:
    """A time of day before 00:00 or from 24:00 on, or a duration that Python cannot hold."""


class DateWithTimeOfDay:
    """A date64 of Arrow that is no whole day."""


class MapWithRepeatedKey(UserList[Any]):
    """The keys and values of a map in which one value would hide another."""


class InvalidUtf8(bytes):
    """Bytes that should have been text."""


class FloatThatMayHaveLostDigits:
    """An id in a float32 or a float16 that stands for several whole numbers."""


class Column(NamedTuple):
    """The values of a column.

    Attributes:
        parse: If the values are the text of dates or decimals, it makes such an object of one.
        max_exact: If they were short floats, the number from which they have lost digits.
        fields: If they are structs, each field as a column without values.
    """

    values: list[Any]
    parse: Callable[[str], Any] | None = None
    max_exact: int | None = None
    fields: dict[str, Column] | None = None

    def ids(self) -> list[Any]:
        """Return the values for groups, keys or deduplication ids."""
        if (limit := self.max_exact) is None:
            return self.objects()
        return [FloatThatMayHaveLostDigits() if one and abs(one) >= limit else one for one in self.objects()]

    def objects(self) -> list[Any]:
        """Return the values as a function of the row gets them. An id such as 7.0 is 7, so that it can go into text."""
        if (parse := self.parse) is not None:
            return [parse(value) if type(value) is str else value for value in self.values]
        if set(map(type, self.values)).isdisjoint((float, Decimal)):
            return self.values
        return list(map(_exact, self.values))


def _exact(value: Any) -> Any:
    if type(value) is float and value.is_integer() and abs(value) < MAX_EXACT_FLOAT:
        return int(value)
    return None if is_nan(value) else value


def dates(days: list[int | None]) -> Column:
    return Column(iso_texts(days, "D"), date.fromisoformat)


def dates64(milliseconds: list[int | None]) -> Column:
    column = dates([None if tick is None else tick // MILLISECONDS_PER_DAY for tick in milliseconds])
    for at, tick in enumerate(milliseconds):
        if tick and tick % MILLISECONDS_PER_DAY:
            column.values[at] = DateWithTimeOfDay()
    return column


def timestamps(ticks: list[int | None], unit: str, zone: tzinfo | str | None) -> Column:
    return Column(iso_texts(ticks, unit, _zone(zone) if isinstance(zone, str) else zone), datetime.fromisoformat)


def int96_timestamps(values: list[bytes | None], unit: str) -> Column:
    return Column(int96_texts(values, unit), datetime.fromisoformat)


def times_of_day(ticks: list[int | None], unit: str) -> Column:
    day = "1970-01-01T"
    texts = [
        text.removeprefix(day) if type(text) is str and text.startswith(day) else text and TimeOutOfRange()
        for text in iso_texts(ticks, unit)
    ]
    return Column(texts, time.fromisoformat)


def periods(is_null: list[bool]) -> Column:
    return Column([None if null else Period() for null in is_null])


def short_floats(values: list[float | None], bits: Literal[16, 32]) -> Column:
    return Column(values, max_exact=2**11 if bits == 16 else 2**24)


def binaries(values: list[bytes | None], bytes_as: BytesAs | None) -> Column:
    if bytes_as == "base64":
        return Column([None if value is None else b64encode(value).decode() for value in values])
    return Column([None if value is None else _text(value) for value in values] if bytes_as else values)


def _text(value: bytes) -> str | InvalidUtf8:
    try:
        return value.decode()
    except UnicodeDecodeError:
        return InvalidUtf8(value)


def decimals(texts: list[str | None]) -> Column:
    return Column(texts, Decimal)


def _zone(name: str) -> tzinfo | None:
    if name == "UTC":
        return UTC
    return datetime.strptime(name, "%z").tzinfo if name.startswith(("+", "-")) else ZoneInfo(name)


def lists(items: Column, lengths: list[int | None]) -> Column:
    """Return a column of lists, given the items of all of them."""
    rest = iter(items.values)
    return Column([None if length is None else list(islice(rest, length)) for length in lengths])


def structs(names: Sequence[str], fields: Sequence[Column], is_null: list[bool]) -> Column:
    """Return a column of dicts, given a column for each of their fields."""
    rows = dicts(names, [field.values for field in fields], len(is_null))
    kinds = {name: field._replace(values=[]) for name, field in zip(names, fields, strict=True)}
    return Column([None if null else row for row, null in zip(rows, is_null, strict=True)], fields=kinds)


def maps(entries: Column) -> Column:
    """Return a column of dicts, given lists of structs with a key and a value. JSON has only keys of text."""
    return Column([None if row is None else _map(row) for row in entries.values])


def _map(entries: list[dict[str, Any]]) -> dict[Any, Any] | MapWithRepeatedKey:
    found = {key if type(key) is str else _key(key): value for key, value in map(dict.values, entries)}
    return found if len(found) == len(entries) else MapWithRepeatedKey([tuple(one.values()) for one in entries])


def _key(key: Any) -> Any:
    """Return the text of a map's key. A key without one is refused with its event."""
    if isinstance(key, int | float | Decimal | UUID):
        return str(key)
    return object() if isinstance(key, list | dict | MapWithRepeatedKey) else key


def dicts(names: Sequence[str], columns: Sequence[list[Any]], size: int) -> Iterator[dict[str, Any]]:
    record(names, names)  # This refuses a repeated name.
    rows = zip(*columns, strict=True) if columns else repeat((), size)
    return map(dict, map(zip, repeat(names), rows))


@dataclass(frozen=True, slots=True)
class Piece:
    """Some rows of a table."""

    columns: dict[str, Column]
    size: int

    @classmethod
    def of(cls, names: Iterable[Any], columns: Iterable[Column], size: int) -> Piece:
        """Return a piece without the index of pandas.

        Raises:
            TypeError: That index has data, or two columns have the same name.
        """
        kept = without_indexes(list(zip(names, columns, strict=True)))
        return cls(record([str(name) for name, _ in kept], [column for _, column in kept]), size)

    def events(self) -> Iterator[dict[str, Any]]:
        """Return the events of the rows, as dicts."""
        return dicts(list(self.columns), [column.values for column in self.columns.values()], self.size)

    def encoded_events(self) -> list[JsonText] | None:
        """Return the events as JSON, several times as fast as row by row. Return None if a value has no JSON form."""
        try:
            texts = [row_json(column.values).data for column in self.columns.values()]
            return join_columns([dump_json(name) for name in self.columns], texts, self.size)
        except (TypeError, ValueError) as error:
            raise_interrupt(error)
            return None

    def rows(self) -> Iterator[dict[str, Any]]:
        """Return the rows as Python objects."""
        return dicts(list(self.columns), [column.objects() for column in self.columns.values()], self.size)

    def column(self, path: str, read: FieldReader) -> Column | None:
        """Return a column or a field of a struct. The fields of maps and dicts differ by row, so they give None."""

        def inner(parent: Piece | Column, name: str) -> Any:
            if isinstance(parent, Piece):
                return read(parent.columns, name)
            fields = parent.fields or {}
            if (spelled := read({one: one for one in fields}, name)) is ABSENT:
                return ABSENT
            return fields[spelled]._replace(values=[row and row[spelled] for row in parent.values])

        found: Column = find(self, path, inner)
        return None if found is ABSENT else found
