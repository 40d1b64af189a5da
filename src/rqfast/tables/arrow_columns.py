"""Reads the tables, streams and Parquet files of pyarrow."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from . import pieces
from .pieces import MAX_PLAIN_SCALE, PIECE_ROWS, Column, Piece

# A piece of a Parquet file with large rows has about this many bytes.
PIECE_BYTES = 4 << 20


class Period:
    """A period of pandas, which Arrow keeps as a bare number. It has no JSON form."""


def read_stream(table: Any) -> Iterator[Piece]:
    """Yield the pieces of an object with `__arrow_c_stream__`."""
    if isinstance(table, pa.RecordBatch | pa.Table):
        batches = table.to_batches() if isinstance(table, pa.Table) else [table]
        return read_batches(batches, range_index(table.schema, table.num_rows))
    return read_batches(table if isinstance(table, pa.RecordBatchReader) else pa.RecordBatchReader.from_stream(table))


def read_parquet(file: Any) -> Iterator[Piece]:
    """Yield the pieces of a `ParquetFile`."""
    return read_batches(_parquet_batches(file), range_index(file.schema_arrow, file.metadata.num_rows))


def _parquet_batches(file: Any) -> Iterator[Any]:
    # In one call for all row groups, pyarrow would keep each of them in memory.
    for number in range(file.num_row_groups):
        group = file.metadata.row_group(number)
        rows = max(1, min(PIECE_ROWS, PIECE_BYTES * group.num_rows // max(1, group.total_byte_size)))
        yield from file.iter_batches(rows, [number], use_threads=False)


def range_index(schema: Any, rows: int) -> dict[str, Iterator[int]]:
    """Return the named index of a frame whose ids are evenly spaced. pandas saves only its start and its end."""
    try:
        ranges = {
            index["name"]: range(index["start"], index["stop"], index["step"])
            for index in (schema.pandas_metadata or {}).get("index_columns", ())
            if isinstance(index, dict) and index["name"] not in (None, *schema.names)
        }
    except (ValueError, TypeError, KeyError):
        return {}
    return {name: iter(ids) for name, ids in ranges.items() if len(ids) == rows}


def read_batches(batches: Iterable[Any], index: dict[str, Iterator[int]] | None = None) -> Iterator[Piece]:
    """Yield the pieces of batches. `index` has more columns."""
    index = index or {}
    for batch in batches:
        for start in range(0, batch.num_rows, PIECE_ROWS):
            part = batch.slice(start, PIECE_ROWS)
            ids = [Column(list(islice(numbers, part.num_rows))) for numbers in index.values()]
            columns = [*ids, *map(_field_column, part.schema, part.columns)]
            yield Piece.of([*index, *part.schema.names], columns, part.num_rows)


def _field_column(field: Any, array: Any) -> Column:
    # pyarrow knows the type only if pandas was imported.
    name = getattr(field.type, "extension_name", None) or (field.metadata or {}).get(b"ARROW:extension:name")
    if name in ("pandas.period", b"pandas.period"):
        return Column([None if null else Period() for null in array.is_null().to_pylist()])
    return column_of(array)


def column_of(array: Any) -> Column:
    """Return the values of an `Array` or a `ChunkedArray`."""
    kind = array.type
    if isinstance(array, pa.ChunkedArray):
        return column_of(array.combine_chunks())
    if pa.types.is_dictionary(kind):
        return _from_dictionary(array)
    if pa.types.is_run_end_encoded(kind):
        return column_of(pc.run_end_decode(array))
    if pa.types.is_float32(kind):
        # As a float of Python, 0.1 would become 0.10000000149011612.
        return Column(array.cast(pa.string()).cast(pa.float64()).to_pylist())
    if pa.types.is_decimal(kind) and 0 <= kind.scale <= MAX_PLAIN_SCALE:
        return pieces.decimals(array.cast(pa.string()).to_pylist())
    return _temporal(array) or _nested(array) or Column(array.to_pylist())


def _from_dictionary(array: Any) -> Column:
    if len(array.dictionary) > len(array) and not pa.types.is_string_view(array.type.value_type):
        return column_of(array.dictionary_decode())
    known = column_of(array.dictionary)
    return Column([None if at is None else known.values[at] for at in array.indices.to_pylist()], known.parse)


def _temporal(array: Any) -> Column | None:
    kind = array.type
    if pa.types.is_timestamp(kind):
        return pieces.timestamps(_ticks(array), kind.unit, kind.tz)
    if pa.types.is_date(kind):
        return pieces.dates(_ticks(array.cast(pa.date32(), safe=False)))
    if pa.types.is_time(kind):
        return pieces.times_of_day(_ticks(array), kind.unit)
    return None


def _ticks(array: Any) -> list[int | None]:
    ticks: list[int | None] = array.view(pa.int32() if array.type.bit_width == 32 else pa.int64()).to_pylist()
    return ticks


def _nested(array: Any) -> Column | None:
    kind = array.type
    if pa.types.is_struct(kind):
        fields = [column_of(field) for field in array.flatten()]
        return pieces.structs([field.name for field in kind], fields, array.is_null().to_pylist())
    if pa.types.is_map(kind):
        return pieces.maps(column_of(array.cast(pa.list_(pa.struct([kind.key_field, kind.item_field])))))
    if isinstance(array, pa.ExtensionArray) or not pa.types.is_nested(kind) or pa.types.is_union(kind):
        return None
    return pieces.lists(column_of(array.flatten()), array.value_lengths().to_pylist())
