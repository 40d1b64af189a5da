"""Reads the tables, streams and Parquet files of pyarrow."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from . import pieces
from .pieces import MAX_PLAIN_SCALE, PIECE_ROWS, Column, Piece

# A piece of a Parquet file with large rows has about this many bytes.
PIECE_BYTES = 4 << 20


def read_stream(table: Any) -> Iterator[Piece]:
    """Yield the pieces of an object with `__arrow_c_stream__`."""
    if isinstance(table, pa.RecordBatch):
        return read_batches([table])
    return read_batches(table if isinstance(table, pa.RecordBatchReader) else pa.RecordBatchReader.from_stream(table))


def read_parquet(file: Any) -> Iterator[Piece]:
    """Yield the pieces of a `ParquetFile`."""
    # In one call for all row groups, pyarrow would keep each of them in memory.
    for number in range(file.num_row_groups):
        group = file.metadata.row_group(number)
        rows = max(1, min(PIECE_ROWS, PIECE_BYTES * group.num_rows // max(1, group.total_byte_size)))
        yield from read_batches(file.iter_batches(rows, [number], use_threads=False))


def read_batches(batches: Iterable[Any]) -> Iterator[Piece]:
    for batch in batches:
        for start in range(0, batch.num_rows, PIECE_ROWS):
            part = batch.slice(start, PIECE_ROWS)
            yield Piece.of(part.schema.names, map(column_of, part.columns), part.num_rows)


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
