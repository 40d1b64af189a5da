"""Recognizes the tables and cursors of other libraries, and reads them piece by piece."""

from __future__ import annotations

import os
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from functools import lru_cache
from importlib import import_module
from importlib.util import find_spec
from typing import Any

from ..encoding.json_forms import fields_of, is_kind, record
from ..errors import ConfigError
from ..texts.extras import how_to_install
from .cutting import Pieces
from .pieces import Column, Piece
from .versions import check_version

# How many rows one `fetchmany` gets.
FETCH_ROWS = 1000

TableReader = Callable[[Any], Pieces]


@lru_cache(maxsize=1024)
def table_reader(kind: type) -> TableReader | None:
    """Return the function that reads this class of tables, or None if it is no table."""
    if is_kind(kind, "pandas", "DataFrame"):
        return _reader("pandas", "pandas_columns", "read_frame")
    if is_kind(kind, "polars", "DataFrame") or is_kind(kind, "polars", "LazyFrame"):
        return _reader("polars", "polars_columns", "read_frame")
    if is_kind(kind, "pyarrow.parquet", "ParquetFile"):
        return _reader("pyarrow", "parquet_file", "read_parquet")
    if is_kind(kind, "pyarrow", "Table") or is_kind(kind, "pyarrow", "RecordBatch"):
        check_version("pyarrow")  # In old versions, they have no stream.
    if not hasattr(kind, "__arrow_c_stream__") or is_kind(kind, "pandas", "Series"):
        return None
    if is_kind(kind, "polars", "Series"):
        return lambda series: _reader("polars", "polars_columns", "read_frame")(series.struct.unnest())
    if find_spec("pyarrow"):
        return _stream_reader(kind)
    if hasattr(kind, "fetchmany"):
        return None
    if find_spec("polars"):
        return _reader("polars", "polars_columns", "read_frame")
    raise ConfigError(f"reading a {kind.__name__} needs pyarrow; {how_to_install('arrow')}")


def _stream_reader(kind: type) -> TableReader:
    if not is_kind(kind, "duckdb", "DuckDBPyRelation"):
        return _reader("pyarrow", "arrow_columns", "read_stream")
    check_version("duckdb")
    return _reader("pyarrow", "duckdb_results", "read_relation")


def _reader(library: str, module: str, name: str) -> TableReader:
    check_version(library)
    read: TableReader = getattr(import_module(f"{__package__}.{module}"), name)
    return read


def is_table(source: Any) -> bool:
    """Return whether all rows of an input have the same columns."""
    return table_reader(type(source)) is not None or _is_cursor(source)  # type: ignore[arg-type]


def _is_cursor(source: Any) -> bool:
    return hasattr(source, "fetchmany") and hasattr(source, "description")


def parts_of(source: Any) -> Iterable[Any] | AsyncIterable[Any]:
    """Return the rows of an input, or the tables that it consists of. Nothing is read yet."""
    if table_reader(type(source)):  # type: ignore[arg-type]
        return [source]
    is_cursor = _is_cursor(source)
    if isinstance(source, AsyncIterable) and not isinstance(source, Iterable):
        return _fetch_async(source) if is_cursor else source
    if is_cursor:
        return _fetch(source)
    if isinstance(source, str | bytes | os.PathLike):
        raise TypeError("the input must be a table, got text or a path; open the file first, as with ParquetFile(path)")
    if isinstance(source, Mapping) or not isinstance(source, Iterable):
        raise TypeError(f"the input must be a frame, a cursor or an iterable of rows, got {type(source).__name__}")
    return source


def _fetch(cursor: Any) -> Iterator[Any]:
    rows = _first(cursor, cursor.fetchmany(FETCH_ROWS))
    while rows:
        yield from _parts(cursor, rows)
        rows = cursor.fetchmany(FETCH_ROWS)


async def _fetch_async(cursor: Any) -> AsyncIterator[Any]:
    rows = _first(cursor, await cursor.fetchmany(FETCH_ROWS))
    while rows:
        for part in _parts(cursor, rows):
            yield part
        rows = await cursor.fetchmany(FETCH_ROWS)


def _first(cursor: Any, rows: Sequence[Any]) -> Sequence[Any]:
    if not rows and cursor.description is None:
        raise TypeError("the cursor has no result; run its SELECT before you pass it")
    return rows


def _parts(cursor: Any, rows: Sequence[Any]) -> Iterable[Any]:
    """Return rows that have their own names as they are, and tuples as one piece."""
    # A cursor on the server knows its columns only after the first fetch.
    names = [column[0] for column in cursor.description or ()]
    record(names, names)  # This refuses a repeated name.
    if fields_of(rows[0]) is not None or not hasattr(rows[0], "__getitem__"):
        return rows
    return [Piece.of(names, [Column(list(values)) for values in zip(*rows, strict=True)], len(rows))]
