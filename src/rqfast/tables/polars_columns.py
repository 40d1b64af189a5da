"""Reads the frames of polars. It does not need pyarrow."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import polars as pl

from . import pieces
from .pieces import MAX_PLAIN_SCALE, PIECE_ROWS, Column, Piece


def read_frame(frame: Any) -> Iterator[Piece]:
    """Yield the pieces of a `DataFrame`, a `LazyFrame`, or another object with `__arrow_c_stream__`."""
    if not isinstance(frame, pl.LazyFrame):
        parts = [frame if isinstance(frame, pl.DataFrame) else pl.DataFrame(frame)]
    else:
        parts = frame.collect_batches() if hasattr(frame, "collect_batches") else [frame.collect()]
    for part in parts:
        for rows in part.iter_slices(PIECE_ROWS):
            yield Piece.of(rows.columns, map(_column_of, rows.get_columns()), rows.height)


def _column_of(series: Any) -> Column:
    kind = series.dtype
    if kind == pl.Datetime:
        return pieces.timestamps(series.to_physical().to_list(), kind.time_unit, kind.time_zone)
    if kind == pl.Date:
        return pieces.dates(series.to_physical().to_list())
    if kind == pl.Time:
        return pieces.times_of_day(series.to_physical().to_list(), "ns")
    if kind == pl.Float32:
        # As a float of Python, 0.1 would become 0.10000000149011612.
        return Column(series.cast(pl.String).cast(pl.Float64).to_list())
    if kind == pl.Decimal and kind.scale <= MAX_PLAIN_SCALE:
        return pieces.decimals(series.cast(pl.String).to_list())
    return _nested(series) or Column(series.to_list())


def _nested(series: Any) -> Column | None:
    kind = series.dtype
    if kind == pl.Struct:
        names = series.struct.fields
        return pieces.structs(names, [_column_of(series.struct[name]) for name in names], series.is_null().to_list())
    if kind == pl.Array:
        return _nested(series.arr.to_list())
    if kind == pl.List:
        # `explode` would give an empty list an item.
        lengths = series.list.len()
        filled = series.filter(lengths > 0)
        items = _column_of(filled.explode()) if len(filled) else Column([])
        # Older versions give a missing list the length 0.
        return pieces.lists(items, lengths.set(series.is_null(), None).to_list())
    if type(kind).__name__ == "Map":  # New in polars 2.
        return pieces.maps(_column_of(series.map.entries()))
    return None
