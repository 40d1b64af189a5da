"""Cuts a table into pieces by the size of their JSON, before any value is converted.

A table can keep a text once for many rows, so its own size says little. Each size here is a lower bound. A text counts
with its length, and each value with `VALUE_BYTES` more.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass
from functools import partial
from mmap import mmap
from typing import Any, NamedTuple

from .._core import MAX_EVENT_SIZE, min_json_size
from ..interrupts import raise_interrupt
from .pieces import Column, Piece

# With fewer rows, the calls into a library would cost more than its values.
PIECE_ROWS = 2048
PIECE_BYTES = 2 << 20
# Most rows are small, so several pieces are measured at once.
MEASURED_ROWS = 8 * PIECE_ROWS
# A digit and a comma.
VALUE_BYTES = 2
# orjson reserves up to 16 bytes for each byte of a text, and its result is copied.
RESERVED_PER_BYTE = 18


class RawColumn(NamedTuple):
    """A column in the form of its library. Both functions take a slice of the array."""

    name: Any
    array: Any
    measure: Callable[[Any], int]
    convert: Callable[[Any], Column]


@dataclass(frozen=True, slots=True)
class LargeRow:
    """A row that is too large for a message. Only the option `encode` could make it fit."""

    cause: str
    convert: Callable[[], Piece]


Pieces = Generator[Piece | LargeRow, None, None]


def cut(columns: Sequence[RawColumn], rows: int) -> Pieces:
    """Yield all rows of a table."""
    for start in range(0, rows, MEASURED_ROWS):
        yield from _cut(columns, start, min(start + MEASURED_ROWS, rows))


def cut_piece(piece: Piece) -> Pieces:
    """Yield the rows of a cursor's piece, whose values are Python's objects already."""
    return cut([RawColumn(name, one.values, min_json_size, Column) for name, one in piece.columns.items()], piece.size)


def _cut(columns: Sequence[RawColumn], start: int, end: int) -> Pieces:
    rows = end - start
    sizes = [column.measure(column.array[start:end]) for column in columns]
    size = sum(sizes)
    if rows > 1 and size > PIECE_BYTES:
        step = -(-rows // (size // PIECE_BYTES + 1))
        for at in range(start, end, step):
            yield from _cut(columns, at, min(at + step, end))
    elif size > MAX_EVENT_SIZE:
        largest = columns[sizes.index(max(sizes))]
        yield LargeRow(
            f"event must have at most {MAX_EVENT_SIZE:,} bytes as JSON, got {size:,} or more, most of them in the "
            f"field {str(largest.name)!r}; store large data elsewhere and publish its address",
            partial(_convert, columns, start, end),
        )
    else:
        for at in range(start, end, PIECE_ROWS):
            piece = _convert(columns, at, min(at + PIECE_ROWS, end))
            if at == start:
                _check_memory(RESERVED_PER_BYTE * size)
            yield piece


def _convert(columns: Sequence[RawColumn], start: int, end: int) -> Piece:
    values = [column.convert(column.array[start:end]) for column in columns]
    return Piece.of([column.name for column in columns], values, end - start)


def _check_memory(size: int) -> None:
    """Raise `MemoryError` if a limit such as `ulimit -v` leaves too few addresses. orjson would crash instead."""
    try:
        mmap(-1, size + 1).close()
    except OSError as error:
        raise_interrupt(error)
        raise MemoryError(f"the next rows need {size:,} bytes of memory; raise the limit of the process") from None
