"""Reads the frames of polars. It does not need pyarrow."""

from __future__ import annotations

from inspect import signature
from typing import Any

import polars as pl

from .._core import min_json_size
from . import pieces
from .cutting import VALUE_BYTES, Pieces, RawColumn, cut
from .pieces import MAX_PLAIN_SCALE, Column
from .polars_queries import run_query

# Some versions warn without this argument, and older ones do not have it.
_EXPLODE = {"empty_as_null": False} if "empty_as_null" in signature(pl.Series.explode).parameters else {}


def read_frame(frame: Any) -> Pieces:
    """Yield the pieces of a `DataFrame`, a `LazyFrame`, or another object with `__arrow_c_stream__`."""
    if not isinstance(frame, pl.DataFrame | pl.LazyFrame):
        frame = pl.DataFrame(frame)
    for part in run_query(frame) if isinstance(frame, pl.LazyFrame) else [frame]:
        yield from cut([RawColumn(one.name, one, _size_of, _column_of) for one in part.get_columns()], part.height)


def _size_of(series: Any) -> int:
    kind, own = series.dtype, VALUE_BYTES * len(series)
    if (lengths := _lengths(series)) is not None:
        return own + int(lengths.cast(pl.Int64).sum())
    if kind == pl.Struct:
        present = _present(series)
        return own + sum(len(name) * len(present) + _size_of(present.struct[name]) for name in series.struct.fields)
    if kind in (pl.List, pl.Array):
        return own + _size_of(_items(series)[0])
    if type(kind).__name__ == "Map":
        return own + sum(map(_size_of, _items(series.map.entries())[0].struct.unnest()))
    if hasattr(kind, "ext_name"):
        return _size_of(series.ext.storage())
    return min_json_size(series.to_list()) if kind == pl.Object else own


def _lengths(series: Any) -> Any:
    """Return numbers whose sum is the length of all texts or bytes. Return None for other types."""
    kind = series.dtype
    if kind == pl.String:
        return series.str.len_bytes()
    if kind == pl.Binary:
        return series.bin.size()
    if kind in (pl.Categorical, pl.Enum):
        if hasattr(series.cat, "len_bytes"):
            return series.cat.len_bytes()
        # A cast of all rows could copy each text many times.
        codes = series.to_physical()
        texts = series.filter(codes.is_first_distinct()).cast(pl.String)
        return texts.str.len_bytes().cast(pl.Int64) * codes.unique_counts()
    return None


def _present(series: Any) -> Any:
    return series.drop_nulls() if series.null_count() else series


def _items(series: Any) -> tuple[Any, Any]:
    """Return the items of all lists or arrays, and the lengths of those that are not missing."""
    # Older versions move items between rows if an array is missing, and give a missing list the length 0.
    present = _present(series)
    lists = present.arr.to_list() if series.dtype == pl.Array else present
    lengths = lists.list.len()
    # They also give an empty list an item.
    filled = lists if lengths.min() else lists.filter(lengths > 0)
    return filled.explode(**_EXPLODE) if len(filled) else pl.Series(dtype=series.dtype.inner), lengths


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
        return pieces.short_floats(series.cast(pl.String).cast(pl.Float64).to_list(), 32)
    if type(kind).__name__ == "Float16":
        return pieces.short_floats(series.to_list(), 16)
    if hasattr(kind, "ext_name"):
        storage = series.ext.storage()
        return (
            pieces.periods(storage.is_null().to_list()) if kind.ext_name() == "pandas.period" else _column_of(storage)
        )
    if kind == pl.Decimal and kind.scale <= MAX_PLAIN_SCALE:
        return pieces.decimals(series.cast(pl.String).to_list())
    return _nested(series) or Column(series.to_list())


def _nested(series: Any) -> Column | None:
    kind = series.dtype
    if kind == pl.Struct:
        names = series.struct.fields
        return pieces.structs(names, [_column_of(series.struct[name]) for name in names], series.is_null().to_list())
    if kind in (pl.List, pl.Array):
        items, lengths = _items(series)
        rest = iter(lengths.to_list())
        return pieces.lists(_column_of(items), [None if null else next(rest) for null in series.is_null().to_list()])
    if type(kind).__name__ == "Map":  # New in polars 2.
        return pieces.maps(_column_of(series.map.entries()))
    return None
