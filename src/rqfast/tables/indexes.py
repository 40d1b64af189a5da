"""Decides whether an index of pandas that cannot become a field may be left out."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import date, datetime, time
from decimal import Decimal
from types import NoneType
from typing import TYPE_CHECKING, Any
from uuid import UUID

from ..interrupts import raise_interrupt

if TYPE_CHECKING:
    from .pieces import Column

# pandas saves such an index under such a name.
SAVED_INDEX = re.compile(r"__index_level_\d+__")
_SCALARS = {str, int, float, bool, NoneType, bytes, date, datetime, time, Decimal, UUID}


@dataclass(frozen=True, slots=True)
class LooseIndex:
    """The name of a column that is an index without a name, or with the name of another column."""

    name: Any = None

    def __str__(self) -> str:
        return "index" if self.name is None else str(self.name)


def without_indexes(columns: list[tuple[Any, Column]]) -> list[tuple[Any, Column]]:
    """Return the names and columns that become fields. Raise `TypeError` if that would lose the data of an index."""
    named = [(LooseIndex() if SAVED_INDEX.fullmatch(str(name)) else name, column) for name, column in columns]
    fields = [(name, column) for name, column in named if not isinstance(name, LooseIndex)]
    for index, column in named:
        if not isinstance(index, LooseIndex):
            continue
        has_row_numbers = index.name is None and set(map(type, column.values)) <= {int, NoneType}
        if not has_row_numbers and not any(_is_copy(column, field) for _, field in fields):
            raise TypeError(_refusal(index))
    return fields


def _is_copy(index: Column, field: Column) -> bool:
    if not set(map(type, index.values)) | set(map(type, field.values)) <= _SCALARS:
        return False
    if index.values == field.values:
        return True
    try:
        # This is the index of `frame.index = pd.to_datetime(frame["at"])`.
        return index.parse == datetime.fromisoformat and _times(index) == _times(field)
    except (TypeError, ValueError) as error:
        raise_interrupt(error)
        return False


def _times(column: Column) -> list[datetime | None]:
    return [None if one is None else datetime.fromisoformat(str(one)) for one in column.values]


def _refusal(index: LooseIndex) -> str:
    if index.name is None:
        cause, advice = "has no name, and its values are no row numbers", "a name"
    else:
        cause, advice = f"{index.name!r} has the name of a column with other values", "another name"
    return (
        f"the frame's index {cause}; to store it, give it {advice} with pandas' rename_axis(). To leave it out, use "
        "reset_index(drop=True)"
    )
