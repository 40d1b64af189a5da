"""Reads the tables and streams of pyarrow."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from itertools import chain, repeat
from typing import Any

import pyarrow as pa

from ..interrupts import raise_interrupt
from . import pieces
from .arrow_layout import BYTES, TEXTS, VIEWS, entries_of, members_of, runs_of, size_of
from .cutting import PIECE_BYTES, Pieces, RawColumn, cut
from .indexes import SAVED_INDEX, LooseIndex
from .pieces import MAX_PLAIN_SCALE, BytesAs, Column


def read_stream(table: Any) -> Pieces:
    """Yield the pieces of an object with `__arrow_c_stream__`."""
    if isinstance(table, pa.RecordBatch | pa.Table):
        batches = table.to_batches() if isinstance(table, pa.Table) else [table]
        yield from read_batches(batches, table.schema, range_index(table.schema, table.num_rows))
    elif isinstance(table, pa.RecordBatchReader):
        yield from read_batches(table, None, {})
    else:
        with pa.RecordBatchReader.from_stream(table) as reader:
            yield from read_batches(reader, None, {})


def range_index(schema: Any, rows: int) -> dict[str, range]:
    """Return the named index of a frame whose ids are evenly spaced. pandas saves only its start and its end."""
    try:
        ranges = {
            index["name"]: range(index["start"], index["stop"], index["step"])
            for index in (schema.pandas_metadata or {}).get("index_columns", ())
            if isinstance(index, dict) and index["name"] not in (None, *schema.names)
        }
    except (ValueError, TypeError, KeyError) as error:
        raise_interrupt(error)
        return {}
    return {name: ids for name, ids in ranges.items() if len(ids) == rows}


def read_batches(
    batches: Iterable[Any], schema: Any, index: dict[str, range], bytes_as: BytesAs | None = None
) -> Pieces:
    """Yield the pieces of batches. Without a schema, each has its own. `index` has more columns."""
    done = 0
    for batch in batches:
        columns = [RawColumn(name, ids[done:], len, lambda part: Column(list(part))) for name, ids in index.items()]
        columns += [
            RawColumn(
                _name_of(field, schema or batch.schema),
                array,
                size_of,
                partial(column_of, field=field, bytes_as=bytes_as),
            )
            for field, array in zip(schema or batch.schema, batch.columns, strict=True)
        ]
        yield from cut(columns, batch.num_rows)
        done += batch.num_rows
        del batch, columns  # A batch can be large, so free it before the next one is read.


def _name_of(field: Any, schema: Any) -> Any:
    """Return the name of a column. Only pandas' description knows whether a saved index had a name."""
    if not SAVED_INDEX.fullmatch(field.name):
        return field.name
    try:
        names = {one["field_name"]: one["name"] for one in (schema.pandas_metadata or {}).get("columns", ())}
    except (ValueError, TypeError, KeyError) as error:
        raise_interrupt(error)
        names = {}
    name = names.get(field.name)
    return LooseIndex(None if name == field.name else name)


def column_of(array: Any, field: Any = None, bytes_as: BytesAs | None = None) -> Column:
    """Return the values of an `Array` or a `ChunkedArray`. `field` is its description in the table's schema."""
    kind = array.type
    field = pa.field("", kind) if field is None else field
    if not len(array):
        return Column([])
    if isinstance(array, pa.ChunkedArray):
        chunks = [column_of(chunk, field, bytes_as) for chunk in array.chunks if len(chunk)]
        return chunks[0]._replace(values=[value for chunk in chunks for value in chunk.values])
    if (column := _extension(array, field, bytes_as)) is not None:
        return column
    if pa.types.is_dictionary(kind):
        return _from_dictionary(array, bytes_as)
    if pa.types.is_run_end_encoded(kind):
        values, repeats = runs_of(array)
        column = column_of(values, None, bytes_as)
        return column._replace(values=list(chain.from_iterable(map(repeat, column.values, repeats))))
    declared = getattr(field.type, "storage_type", field.type)
    if kind.num_fields:
        return _nested(array, declared, bytes_as)
    if kind.id not in BYTES:
        return _text(array) or _number(array) or _temporal(array) or Column(array.to_pylist())
    if pa.types.is_timestamp(declared):
        return pieces.int96_timestamps(array.to_pylist(), declared.unit)
    return pieces.binaries(array.to_pylist(), bytes_as)


def _extension(array: Any, field: Any, bytes_as: BytesAs | None) -> Column | None:
    # pyarrow knows the types of pandas only if pandas was imported.
    name = getattr(field.type, "extension_name", None) or (field.metadata or {}).get(b"ARROW:extension:name")
    if name in ("pandas.period", b"pandas.period"):
        return pieces.periods(array.is_null().to_pylist())
    if not isinstance(array, pa.ExtensionArray):
        return None
    if type(array[0]).as_py is pa.ExtensionScalar.as_py:
        return column_of(array.storage, field, bytes_as)
    return Column(array.to_pylist())  # The type has its own objects, such as UUIDs.


def _from_dictionary(array: Any, bytes_as: BytesAs | None) -> Column:
    entries = array.dictionary
    if len(entries) <= len(array) and size_of(entries) <= PIECE_BYTES:
        known = column_of(entries, None, bytes_as)
        return known._replace(values=[None if at is None else known.values[at] for at in array.indices.to_pylist()])
    if entries.type.id not in VIEWS:
        return column_of(array.dictionary_decode(), None, bytes_as)
    # pyarrow cannot decode a dictionary of views.
    values = [None if at is None else entries[at].as_py() for at in array.indices.to_pylist()]
    return pieces.binaries(values, bytes_as) if entries.type.id in BYTES else Column(values)


def _text(array: Any) -> Column | None:
    if array.type.id not in TEXTS:
        return None
    try:
        return Column(array.to_pylist())
    except UnicodeDecodeError:
        return pieces.binaries([one.as_buffer().to_pybytes() if one.is_valid else None for one in array], "text")


def _number(array: Any) -> Column | None:
    kind = array.type
    if pa.types.is_float32(kind):
        # As a float of Python, 0.1 would become 0.10000000149011612.
        return pieces.short_floats(array.cast(pa.string()).cast(pa.float64()).to_pylist(), 32)
    if pa.types.is_float16(kind):
        return pieces.short_floats(array.cast(pa.float64()).to_pylist(), 16)
    if pa.types.is_decimal(kind) and 0 <= kind.scale <= MAX_PLAIN_SCALE:
        return pieces.decimals(array.cast(pa.string()).to_pylist())
    return None


def _temporal(array: Any) -> Column | None:
    kind = array.type
    if pa.types.is_timestamp(kind):
        return pieces.timestamps(_ticks(array), kind.unit, kind.tz)
    if pa.types.is_date(kind):
        return pieces.dates(_ticks(array)) if pa.types.is_date32(kind) else pieces.dates64(_ticks(array))
    if pa.types.is_time(kind):
        return pieces.times_of_day(_ticks(array), kind.unit)
    if pa.types.is_duration(kind):
        return Column(list(map(_duration, array)))
    return None


def _duration(scalar: Any) -> Any:
    try:
        return scalar.as_py()
    except (OverflowError, ValueError) as error:
        raise_interrupt(error)
        return pieces.TimeOutOfRange()


def _ticks(array: Any) -> list[int | None]:
    ticks: list[int | None] = array.view(pa.int32() if array.type.bit_width == 32 else pa.int64()).to_pylist()
    return ticks


def _nested(array: Any, declared: Any, bytes_as: BytesAs | None) -> Column:
    kind = array.type
    if pa.types.is_struct(kind):
        fields = [column_of(child, field, bytes_as) for child, field in zip(array.flatten(), declared, strict=True)]
        return pieces.structs([field.name for field in kind], fields, array.is_null().to_pylist())
    if pa.types.is_map(kind):
        return pieces.maps(_nested(entries_of(array), declared, bytes_as))
    if pa.types.is_union(kind):
        return Column([column_of(member, None, bytes_as).values[0] for member in members_of(array)])
    return pieces.lists(column_of(array.flatten(), declared.field(0), bytes_as), array.value_lengths().to_pylist())
