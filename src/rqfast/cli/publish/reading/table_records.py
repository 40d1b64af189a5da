"""Turn the rows of Parquet and Feather files into records. They get the same events as from `publish_many`."""

from __future__ import annotations

import json
import os
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from importlib.util import find_spec
from itertools import count
from typing import IO, Any

from ...._core import row_json
from ....encoding.json_forms import field_with, plain_row
from ....errors import ConfigError
from ....tables.cutting import LargeRow, Pieces
from ....tables.paths import ABSENT, last_parent
from ....tables.pieces import BytesAs as BytesAs
from ....tables.pieces import InvalidUtf8, Piece
from ....tables.versions import check_version
from ....texts.extras import how_to_install
from ....texts.text import listed
from .records import Chunk, Record, SpelledFields
from .source import CorruptInput, Source

NAMES = {"parquet": "a Parquet file", "feather": "an Arrow (Feather) file"}
CHOOSE_BYTES = "pass --bytes text or --bytes base64"
# A chunk ends after this many rows or bytes.
CHUNK_ROWS = 16_384
CHUNK_SIZE = 4 << 20


class TableFile:
    """The rows of a file in one of these formats.

    Attributes:
        share: The part of the rows that was read, from 0 to 1.
    """

    def __init__(
        self, source: Source, format_name: str, fields: Sequence[str], bytes_as: BytesAs | None = None
    ) -> None:
        self._source, self._format, self._fields = source, format_name, fields
        self._bytes_as = bytes_as
        self._rows = 0
        self.share = 0.0

    def chunks(self) -> Iterator[Chunk]:
        """Yield the rows. The last item of a record has the values of the fields that were named."""
        name = NAMES[self._format]
        if find_spec("pyarrow") is None:
            raise ConfigError(f"{self._source.label} is {name}, which needs pyarrow; {how_to_install('arrow')}")
        # Arrow's own allocator reserves a gigabyte of addresses. Under `ulimit -v`, too few would remain.
        os.environ.setdefault("ARROW_DEFAULT_MEMORY_POOL", "system")
        check_version("pyarrow")
        import pyarrow as pa

        last, size, failure = 0, 0, None
        records: list[Record] = []
        with self._source.seekable() as file:
            try:
                for piece in self._parquet(file) if self._format == "parquet" else self._feather(file):
                    found = list(self._records(piece, last + 1))
                    records += found
                    last += len(found)
                    size += sum([len(record[1]) for record in found])
                    self.share = last / self._rows if self._rows else 0.0
                    if len(records) >= CHUNK_ROWS or size >= CHUNK_SIZE:
                        yield last, records
                        records, size = [], 0
            except MemoryError:
                failure = CorruptInput(
                    f"there is not enough memory to unpack {self._source.label} from row {last + 1} on",
                    "raise the limit of the process or save the file with smaller batches, and ",
                )
            except pa.ArrowNotImplementedError as error:
                failure = CorruptInput(
                    f"pyarrow cannot read {self._source.label}: {error}",
                    "save the file again with common types and options, and ",
                )
            except (pa.ArrowException, OSError, UnicodeDecodeError) as error:
                failure = CorruptInput(f"{self._source.label} is damaged, incomplete or not {name}: {error}")
            except (TypeError, KeyError) as error:  # Such as two columns with one name, or an unknown time zone.
                raise ConfigError(f"{self._source.label} cannot be read: {error}") from None
        if records:
            yield last, records
        if failure:
            raise failure

    def _records(self, piece: Piece | LargeRow, first: int) -> Iterable[Record]:
        if isinstance(piece, LargeRow):
            return [(first, b"", first, piece.cause)]
        ids = zip(*(_ids(piece, field) for field in self._fields), strict=True)
        events = piece.encoded_events()
        if events is None:
            return map(self._record, count(first), piece.events(), ids)
        return zip(count(first), [event.data for event in events], count(first), ids, strict=False)

    def _record(self, number: int, event: dict[str, Any], ids: tuple[Any, ...]) -> Record:
        try:
            return number, row_json(event).data, number, ids
        except TypeError as error:
            # Only programs have the option encode=.
            cause = self._about_bytes(event) or str(error).removesuffix(", or pass the option encode=")
            text = json.dumps(_with_text_keys(plain_row(event)), default=_shown, ensure_ascii=False)
            return number, text.encode(), number, cause

    def _about_bytes(self, event: dict[str, Any]) -> str | None:
        if field := field_with(event, partial(_contains, bytes)):
            return f"JSON cannot hold the bytes in the field {field!r}; {CHOOSE_BYTES}"
        if field := field_with(event, partial(_contains, InvalidUtf8)):
            advice = "; to import all rows in another form, pass --bytes base64" if self._bytes_as == "text" else ""
            return f"the bytes in the field {field!r} must be UTF-8 text{advice}"
        return None

    def _parquet(self, file: IO[bytes]) -> Pieces:
        from ....tables.parquet_file import open_parquet, read_parquet

        table = open_parquet(file)
        self._rows = table.metadata.num_rows
        return read_parquet(table, self._bytes_as)

    def _feather(self, file: IO[bytes]) -> Pieces:
        import pyarrow as pa

        from ....tables.arrow_columns import range_index, read_batches

        start = file.read(6)
        file.seek(0)
        if start.startswith(b"FEA1"):
            raise TypeError("it has the old version 1 of Feather; save it again")
        # Under `ulimit -v`, pyarrow aborts if it cannot start a thread.
        options = pa.ipc.IpcReadOptions(use_threads=False)
        if start != b"ARROW1":
            return read_batches(map(_checked, pa.ipc.open_stream(file, options=options)), None, {}, self._bytes_as)
        reader = pa.ipc.open_file(file, options=options)
        numbers = range(reader.num_record_batches)
        # Older versions of pyarrow must read the batches to count their rows.
        has_count = hasattr(reader, "count_rows")
        self._rows = reader.count_rows() if has_count else sum(len(reader.get_batch(at)) for at in numbers)
        batches = map(_checked, map(reader.get_batch, numbers))
        return read_batches(batches, None, range_index(reader.schema, self._rows), self._bytes_as)


def _checked(batch: Any) -> Any:
    # pyarrow trusts the offsets in such a file, so a damaged one could crash the process.
    batch.validate(full=True)
    return batch


def _contains(kind: type, value: Any) -> bool:
    if isinstance(value, dict):
        return _contains(kind, [*value, *value.values()])
    return any(_contains(kind, item) for item in value) if isinstance(value, list) else type(value) is kind


def _with_text_keys(value: Any) -> Any:
    if isinstance(value, dict):
        return {_shown(key): _with_text_keys(item) for key, item in value.items()}
    return list(map(_with_text_keys, value)) if isinstance(value, list) else value


def _shown(value: Any) -> str:
    # The address of an object would differ when the import continues.
    return value.hex() if isinstance(value, bytes) else str(value).replace(object.__repr__(value), type(value).__name__)


def _ids(piece: Piece, path: str) -> list[Any]:
    """Return the values of a column. A path into a map gives `ABSENT`, and is then looked up in each payload."""
    read = SpelledFields().read
    try:
        if (column := piece.column(path, read)) is not None:
            return column.ids()
    except ValueError as error:
        raise ConfigError(str(error)) from None
    if not last_parent(piece.columns, path, read)[0]:
        raise ConfigError(f"the table must have the column {path!r}; its columns are {listed(piece.columns)}")
    return [ABSENT] * piece.size
