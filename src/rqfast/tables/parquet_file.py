"""Reads a Parquet file in batches of a limited size, and with the exact values of INT96 timestamps."""

from __future__ import annotations

import gc
import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from io import SEEK_END, BytesIO
from itertools import chain
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from ..errors import ConfigError
from ..interrupts import raise_interrupt
from .arrow_columns import range_index, read_batches
from .cutting import PIECE_BYTES, PIECE_ROWS, Pieces
from .pieces import BytesAs

# Without a buffer, pyarrow reads a whole row group at once. With one, versions before 19 fail on some valid files.
BUFFER_SIZE = 1 << 16 if int(pa.__version__.split(".")[0]) >= 19 else 0
# A read unpacks about a piece. It can unpack more to get a few rows, or one long text would slow all rows down.
FEW_ROWS = 32
MAX_READ_BYTES = 16 << 20
# A file does not say where its large rows are. If it can have any, a read is only large enough to be worth its call.
SHORT_READ_ROWS = 256
SHORT_READ_COLUMN_BYTES = 8 << 10
COPIED_BYTES_PER_ROW = 128
# Texts of this length stay in their dictionary if they are in lists.
LONG_TEXT = 128
# An encrypted file can have a plain footer, which then ends with a signature.
SIGNATURE_BYTES = 28

# How a column's description begins in the footer: its type, an optional length, its repetition, and then its name.
_INT96 = re.compile(rb"\x15\x06(?:\x25|\x15[\x80-\xff]*[\x00-\x7f]\x15)(?=[\x00\x02\x04]\x18)")
_TWELVE_BYTES = b"\x15\x0e\x15\x18\x15"


def open_parquet(source: Any, **options: Any) -> Any:
    """Return a `ParquetFile` that needs little memory."""
    return pq.ParquetFile(source, buffer_size=BUFFER_SIZE, pre_buffer=False, page_checksum_verification=True, **options)


def read_parquet(file: Any, bytes_as: BytesAs | None = None) -> Pieces:
    """Yield the pieces of a `ParquetFile`."""
    for column in file.schema if bytes_as == "text" else ():
        # pyarrow reads an interval as 12 bytes, which are often valid UTF-8.
        if column.converted_type == "INTERVAL":
            raise TypeError(f"the column {column.path!r} has intervals; save them as text or as numbers")
    schema = file.schema_arrow
    return read_batches(_Batches(file), schema, range_index(schema, file.metadata.num_rows), bytes_as)


@dataclass(slots=True)
class _Sizes:
    """The unpacked bytes of a row group, as far as they are known before it is read.

    Attributes:
        each: The bytes that each row can have.
        uneven: More bytes, which can all be in a few rows.
        copied: The bytes of the dictionaries that pyarrow copies for each read.
        packed: The columns to read as dictionaries.
    """

    rows: int
    each: int = 1
    uneven: int = 0
    copied: int = 0
    packed: list[int] = field(default_factory=list)

    def add(self, width: int, count: int) -> None:
        """Count the values of a column. Those in lists can be more than the rows."""
        self.each += width * max(1, count // self.rows)
        self.uneven += width * max(0, count - self.rows)

    def rows_per_read(self, columns: int) -> int:
        most = min(PIECE_ROWS, max(FEW_ROWS, PIECE_BYTES // self.each), MAX_READ_BYTES // self.each)
        if self.uneven > MAX_READ_BYTES:
            worth = (SHORT_READ_COLUMN_BYTES * columns + self.copied) * self.rows // self.uneven
            most = min(most, worth, max(SHORT_READ_ROWS, self.copied // COPIED_BYTES_PER_ROW))
        return max(1, most)


class _Batches:
    """The batches of a file. Their INT96 timestamps are 12 bytes each, and texts in lists can be dictionaries."""

    def __init__(self, file: Any) -> None:
        self._file = file
        self._columns = list(file.schema)
        self._source = _source_of(file)
        int96 = [at for at, column in enumerate(self._columns) if column.physical_type == "INT96"]
        if int96 and self._source is not None:
            self._file = open_parquet(self._source, metadata=_with_int96_as_bytes(self._source, len(int96)))
        kinds = [kind for outer in self._file.schema_arrow.types for kind in _leaves(outer)]
        for at in int96:
            if getattr(kinds[at], "unit", None) == "ns":
                raise ConfigError(
                    f"the column {self._columns[at].path!r} has INT96 timestamps, and pyarrow would change dates such "
                    'as 9999-12-31; open this file with coerce_int96_timestamp_unit="us"'
                )
        self._categories = {at for at, kind in enumerate(kinds) if pa.types.is_dictionary(kind)}
        texts = [at for at, column in enumerate(self._columns) if column.physical_type == "BYTE_ARRAY"]
        self._dictionaries: Any = None if self._source is None else self._with_dictionaries(texts)

    def __iter__(self) -> Iterator[Any]:
        # In one call for all row groups, pyarrow would keep each of them in memory.
        groups = map(self._read_group, range(self._file.num_row_groups))
        if self._categories:  # Those of several row groups could be too many for the type of their codes.
            return chain.from_iterable(map(_joined, groups))
        return _joined(chain.from_iterable(groups))

    def _read_group(self, number: int) -> Iterator[Any]:
        rows, packed = self._plan(number)
        file = self._with_dictionaries(packed) if packed else self._file
        yield from file.iter_batches(rows, [number], use_threads=False)

    def _with_dictionaries(self, columns: list[int]) -> Any:
        return open_parquet(self._source, metadata=self._file.metadata, read_dictionary=columns)

    def _plan(self, number: int) -> tuple[int, list[int]]:
        """Return how many rows of a row group to read at once, and the columns to read as dictionaries."""
        group = self._file.metadata.row_group(number)
        rows = max(1, group.num_rows)
        if self._source is None:
            # pyarrow aborts the process if it lacks the key for the details of a column.
            return max(1, min(SHORT_READ_ROWS, PIECE_BYTES * rows // max(1, group.total_byte_size))), []
        # It also aborts if these details are damaged. A read of no rows raises an error instead.
        next(self._dictionaries.reader.iter_batches(0, [number], use_threads=False), None)
        sizes = _Sizes(rows)
        for at, column in enumerate(self._columns):
            if column.physical_type == "BYTE_ARRAY":
                self._add_texts(sizes, number, at, group.column(at))
            else:
                sizes.add(max(8, column.length), group.column(at).num_values if column.max_repetition_level else rows)
        return sizes.rows_per_read(len(self._columns)), sizes.packed

    def _add_texts(self, sizes: _Sizes, number: int, at: int, chunk: Any) -> None:
        stored, count = chunk.total_uncompressed_size, chunk.num_values
        sizes.add(8, count)
        sizes.uneven += stored
        if stored * count <= 2 * MAX_READ_BYTES:  # Even one text in all rows would do no harm.
            return
        if not any("DICTIONARY" in encoding or encoding == "DELTA_BYTE_ARRAY" for encoding in chunk.encodings):
            return
        entries = self._dictionary(number, at)
        if entries is None:
            # The texts can repeat, and their length is unknown.
            sizes.uneven += MAX_READ_BYTES
            return
        longest = pc.max(pc.binary_length(entries)).as_py() or 0
        if at in self._categories:
            sizes.copied += entries.nbytes
        elif count > sizes.rows and longest >= LONG_TEXT and stored <= MAX_READ_BYTES + longest:
            sizes.packed.append(at)  # The list of a single row could fill the memory with copies.
            sizes.copied += entries.nbytes
        else:
            sizes.add(longest, count)

    def _dictionary(self, number: int, at: int) -> Any:
        """Return the texts that a column stores once for many rows, or None if pyarrow cannot tell."""
        try:
            # The first row comes with the whole dictionary.
            array = next(self._dictionaries.reader.iter_batches(1, [number], [at], use_threads=False)).column(0)
        except (pa.ArrowException, OSError, StopIteration) as error:
            raise_interrupt(error)
            return None  # If the file is damaged, the real read reports it.
        while array.type.num_fields:
            array = array.field(0) if pa.types.is_struct(array.type) else array.values
        return array.dictionary if pa.types.is_dictionary(array.type) and len(array.dictionary) else None


def _source_of(file: Any) -> Any:
    """Return the stream of a `ParquetFile`, or None if it cannot be opened again. An encrypted file needs its keys."""
    # pyarrow takes its options only when it opens a file, and has no attribute for the source.
    for source in gc.get_referents(file.reader):
        stream = pa.BufferReader(source) if isinstance(source, pa.Buffer) else source
        if hasattr(stream, "seek"):
            try:
                size = pq.read_metadata(stream).serialized_size
            except (pa.ArrowException, OSError) as error:
                raise_interrupt(error)
                return None
            return None if len(_footer(stream)) == size + SIGNATURE_BYTES else stream
    return None


def _footer(stream: Any) -> bytes:
    stream.seek(-8, SEEK_END)
    size = int.from_bytes(stream.read(4), "little")
    stream.seek(-8 - size, SEEK_END)
    return bytes(stream.read(size))


def _with_int96_as_bytes(stream: Any, count: int) -> Any:
    """Return a footer that declares the INT96 columns as 12 bytes, which Parquet stores in the same way.

    No unit of pyarrow is exact. Nanoseconds overflow outside the years 1677 to 2262. The others drop digits, and
    misread the times before 1970 that older versions of pyarrow wrote.
    """
    footer = _INT96.sub(_TWELVE_BYTES, _footer(stream), count)
    return pq.read_metadata(BytesIO(b"PAR1" + footer + len(footer).to_bytes(4, "little") + b"PAR1"))


def _leaves(kind: Any) -> list[Any]:
    kind = getattr(kind, "storage_type", kind)
    return [leaf for at in range(kind.num_fields) for leaf in _leaves(kind.field(at).type)] or [kind]


def _joined(batches: Iterable[Any]) -> Iterator[Any]:
    """Join short batches, because each piece costs many calls."""
    held: list[Any] = []
    rows = size = 0
    try:
        for batch in batches:
            rows, size = rows + batch.num_rows, size + (own := batch.get_total_buffer_size())
            if held and (rows > PIECE_ROWS or size > PIECE_BYTES or batch.schema != held[0].schema):
                yield from _join(held)
                rows, size = batch.num_rows, own
            held.append(batch)
            if rows >= PIECE_ROWS or size >= PIECE_BYTES:
                yield from _join(held)
                rows = size = 0
    except (pa.ArrowException, OSError) as error:
        raise_interrupt(error)
        yield from _join(held)  # These rows are before the damage.
        raise
    yield from _join(held)


def _join(held: list[Any]) -> list[Any]:
    """Empty a list of batches, and return them as few."""
    batches, held[:] = held.copy(), []
    return pa.Table.from_batches(batches).combine_chunks().to_batches() if len(batches) > 1 else batches
