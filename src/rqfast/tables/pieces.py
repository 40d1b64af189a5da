"""A piece of a table as columns of plain values. Each library gives the same ones, and so the same events."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, tzinfo
from decimal import Decimal
from itertools import islice, repeat
from typing import Any, NamedTuple
from zoneinfo import ZoneInfo

from .._core import JsonText, dump_json, iso_texts, join_columns, row_json
from ..json_forms import is_nan, record
from .ids import MAX_EXACT_FLOAT

# With fewer rows, the calls into a library would cost more than its values.
PIECE_ROWS = 2048
# Up to this scale, a library writes a decimal as Python does. Beyond it, Python writes some with an exponent.
MAX_PLAIN_SCALE = 6
# pandas saves an index without a name under such a name.
_UNNAMED_INDEX = re.compile(r"__index_level_\d+__")


class Column(NamedTuple):
    """The values of a column. If they are the text of dates or decimals, `parse` makes such an object of one."""

    values: list[Any]
    parse: Callable[[str], Any] | None = None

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


def timestamps(ticks: list[int | None], unit: str, zone: tzinfo | str | None) -> Column:
    return Column(iso_texts(ticks, unit, _zone(zone) if isinstance(zone, str) else zone), datetime.fromisoformat)


def times_of_day(ticks: list[int | None], unit: str) -> Column:
    texts = iso_texts(ticks, unit)
    return Column([text[len("1970-01-01T") :] if type(text) is str else text for text in texts], time.fromisoformat)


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
    rows = _dicts(names, [field.values for field in fields], len(is_null))
    return Column([None if null else row for row, null in zip(rows, is_null, strict=True)])


def maps(entries: Column) -> Column:
    """Return a column of dicts, given lists of structs with a key and a value. JSON has only keys of text."""
    return Column(
        [None if row is None else {str(key): value for key, value in map(dict.values, row)} for row in entries.values]
    )


def _dicts(names: Sequence[str], columns: Sequence[list[Any]], size: int) -> Iterator[dict[str, Any]]:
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
        """Return a piece without the index of pandas. Raise `TypeError` if two columns have the same name."""
        named = record(map(str, names), columns)
        return cls({name: column for name, column in named.items() if not _UNNAMED_INDEX.fullmatch(name)}, size)

    def events(self) -> Iterator[dict[str, Any]]:
        """Return the events of the rows, as dicts."""
        return _dicts(list(self.columns), [column.values for column in self.columns.values()], self.size)

    def encoded_events(self) -> list[JsonText] | None:
        """Return the events as JSON, several times as fast as row by row. Return None if a value has no JSON form."""
        try:
            texts = [row_json(column.values).data for column in self.columns.values()]
            return join_columns([dump_json(name) for name in self.columns], texts, self.size)
        except (TypeError, ValueError):
            return None

    def rows(self, names: Sequence[str]) -> Iterator[dict[str, Any]]:
        """Return these fields of the rows as Python objects."""
        return _dicts(names, [self.columns[name].objects() for name in names], self.size)
