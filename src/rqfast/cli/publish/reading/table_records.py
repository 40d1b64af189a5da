"""Turn the rows of Parquet and Feather files into records. They get the same events as from `publish_many`."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from importlib.util import find_spec
from itertools import count
from typing import IO, Any, Literal

from ...._core import row_json
from ....errors import ConfigError
from ....extras import how_to_install
from ....json_forms import plain_row
from ....tables.pieces import Piece
from ....text import listed
from .records import Chunk, Record, spellings
from .source import CorruptInput, Source

BytesAs = Literal["text", "base64"]

NAMES = {"parquet": "a Parquet file", "feather": "an Arrow (Feather) file"}
# Without a buffer, pyarrow reads a whole row group at once.
BUFFER_SIZE = 1 << 16
# A chunk ends after this many rows or bytes.
CHUNK_ROWS = 16_384
CHUNK_SIZE = 4 << 20


class TableFile:
    """The rows of a file in one of these formats.

    Attributes:
        share: The part of the rows that was read, from 0 to 1.
    """

    def __init__(self, source: Source, format_name: str, fields: Sequence[str], bytes_as: BytesAs | None) -> None:
        self._source, self._format, self._fields = source, format_name, fields
        self._bytes_as = bytes_as
        self._rows = 0
        self.share = 0.0

    def chunks(self) -> Iterator[Chunk]:
        """Yield the rows. The last item of a record has the values of the fields that were named."""
        name = NAMES[self._format]
        if find_spec("pyarrow") is None:
            raise ConfigError(f"{self._source.label} is {name}, which needs pyarrow; {how_to_install('arrow')}")
        import pyarrow as pa

        last, size, failure = 0, 0, None
        records: list[Record] = []
        with self._source.seekable() as file:
            try:
                for piece in self._parquet(file) if self._format == "parquet" else self._feather(file):
                    records += _records(piece, last + 1, self._fields)
                    last += piece.size
                    size += piece.size * len(records[-1][1])
                    self.share = last / self._rows if self._rows else 0.0
                    if len(records) >= CHUNK_ROWS or size >= CHUNK_SIZE:
                        yield last, records
                        records, size = [], 0
            except (pa.ArrowException, OSError, UnicodeDecodeError) as error:
                failure = CorruptInput(f"{self._source.label} is damaged, incomplete or not {name}: {error}")
            except (TypeError, KeyError) as error:  # Such as two columns with one name, or an unknown time zone.
                raise ConfigError(f"{self._source.label} cannot be read: {error}") from None
        if records:
            yield last, records
        if failure:
            raise failure

    def _parquet(self, file: IO[bytes]) -> Iterator[Piece]:
        import pyarrow.parquet as pq

        from ....tables.arrow_columns import read_parquet

        table = pq.ParquetFile(file, buffer_size=BUFFER_SIZE, pre_buffer=False, page_checksum_verification=True)
        self._rows = table.metadata.num_rows
        return read_parquet(table)

    def _feather(self, file: IO[bytes]) -> Iterator[Piece]:
        import pyarrow as pa

        from ....tables.arrow_columns import range_index, read_batches

        start = file.read(6)
        file.seek(0)
        if start.startswith(b"FEA1"):
            raise TypeError("it has the old version 1 of Feather; save it again")
        if start != b"ARROW1":
            return read_batches(map(_checked, pa.ipc.open_stream(file)))
        reader = pa.ipc.open_file(file)
        numbers = range(reader.num_record_batches)
        # Older versions of pyarrow must read the batches to count their rows.
        has_count = hasattr(reader, "count_rows")
        self._rows = reader.count_rows() if has_count else sum(len(reader.get_batch(at)) for at in numbers)
        return read_batches(map(_checked, map(reader.get_batch, numbers)), range_index(reader.schema, self._rows))


def _checked(batch: Any) -> Any:
    # pyarrow trusts the offsets in such a file, so a damaged one could crash the process.
    batch.validate(full=True)
    return batch


def _records(piece: Piece, first: int, fields: Sequence[str]) -> Iterator[Record]:
    ids = zip(*(piece.columns[_column(piece, field)].objects() for field in fields), strict=True)
    events = piece.encoded_events()
    if events is None:
        return map(_record, count(first), piece.events(), ids)
    return zip(count(first), [event.data for event in events], count(first), ids, strict=False)


def _record(number: int, event: dict[str, Any], ids: tuple[Any, ...]) -> Record:
    try:
        return number, row_json(event).data, number, ids
    except TypeError as error:
        # Only programs have the option encode=.
        cause = str(error).removesuffix(", or pass the option encode=")
        return number, json.dumps(plain_row(event), default=_shown, ensure_ascii=False).encode(), number, cause


def _shown(value: Any) -> str:
    return value.hex() if isinstance(value, bytes) else str(value)


def _column(piece: Piece, field: str) -> str:
    found = [field] if field in piece.columns else spellings(field, piece.columns)
    if len(found) > 1:
        raise ConfigError(f"the column {field!r} can be {' or '.join(found)}; pass its exact name")
    if not found:
        raise ConfigError(f"the table must have the column {field!r}; its columns are {listed(piece.columns)}")
    return found[0]
