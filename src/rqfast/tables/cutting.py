"""Cuts a table into pieces by the size of their JSON, before any value is converted.

A table can keep a text once for many rows, so its own size says little. Each size here is a lower bound. A text counts
with its length, and each value with `VALUE_BYTES` more.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from mmap import mmap
from typing import Any, NamedTuple

from .._core import MAX_EVENT_SIZE, min_json_size
from .pieces import Column, Piece

# With fewer rows, the calls into a library would cost more than its values.
PIECE_ROWS = 2048
PIECE_BYTES = 2 << 20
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


Pieces = Iterator[Piece | LargeRow]


def cut(columns: Sequence[RawColumn], rows: int) -> Pieces:
    """Yield all rows of a table."""
    for start in range(0, rows, PIECE_ROWS):
        yield from _cut(columns, start, min(start + PIECE_ROWS, rows))


def cut_piece(piece: Piece) -> Pieces:
    """Yield the rows of a cursor's piece, whose values are Python's objects already."""
    return cut([RawColumn(name, one.values, min_json_size, Column) for name, one in piece.columns.items()], piece.size)


def _cut(columns: Sequence[RawColumn], start: int, end: int) -> Pieces:
    rows = end - start
    names = [str(column.name) for column in columns]
    parts = [(column, column.array[start:end]) for column in columns]
    sizes = [column.measure(part) for column, part in parts]
    size = sum(sizes)

    def convert() -> Piece:
        return Piece.of(names, [column.convert(part) for column, part in parts], rows)

    if rows > 1 and size > PIECE_BYTES:
        step = -(-rows // (size // PIECE_BYTES + 1))
        for at in range(start, end, step):
            yield from _cut(columns, at, min(at + step, end))
    elif size > MAX_EVENT_SIZE:
        yield LargeRow(
            f"event must have at most {MAX_EVENT_SIZE:,} bytes as JSON, got {size:,} or more, most of them in the "
            f"field {names[sizes.index(max(sizes))]!r}; store large data elsewhere and publish its address",
            convert,
        )
    else:
        piece = convert()
        _check_memory(RESERVED_PER_BYTE * size)
        yield piece


def _check_memory(size: int) -> None:
    """Raise `MemoryError` if a limit such as `ulimit -v` leaves too few addresses. orjson would crash instead."""
    try:
        mmap(-1, size + 1).close()
    except OSError:
        raise MemoryError(f"the next rows need {size:,} bytes of memory; raise the limit of the process") from None
