"""Recognize the format of an input, and read its records in chunks."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import Literal

from ...._core import json_value_end
from ....errors import ConfigError
from .csv_header import DELIMITERS, HeaderSearch
from .csv_records import QUOTES, read_csv
from .footer import refuse_footer
from .json_records import read_json, read_json_lines
from .records import MAX_RECORD, Chunk, InvalidRecord, Record
from .source import Source
from .table_records import NAMES, BytesAs, TableFile

Format = Literal["jsonl", "json", "csv", "tsv", "parquet", "feather"]


@dataclass(slots=True)
class Reader:
    """The records of a source. Without a `format`, its start sets it.

    Attributes:
        group_field, key_field, dedup_field: The fields of the payload with these ids. Without the first, a record is a
            whole message.
        skip: The option --skip. It can tell which line has the header.
        bytes_as: The option --bytes. Only tables can have bytes.
        as_is: The option --as-is. Rows of CSV that only look wrong are published.
    """

    source: Source
    format: Format | None
    delimiter: str | None
    group_field: str | None
    quoting: bool | None = None
    key_field: str | None = None
    dedup_field: str | None = None
    skip: int = 0
    bytes_as: BytesAs | None = None
    as_is: bool = False
    _table: TableFile | None = field(default=None, init=False)

    @property
    def fields(self) -> list[str]:
        """The names of the fields with ids."""
        return [name for name in (self.group_field, self.key_field, self.dedup_field) if name is not None]

    @property
    def position(self) -> float | None:
        """How much of the source's size was read."""
        return self.source.position if self._table is None else self._table.share * (self.source.size or 0)

    @property
    def unit(self) -> str:
        """What the numbers of records count."""
        return "record" if self.format == "json" else "row" if self.format in NAMES else "line"

    @property
    def is_csv(self) -> bool:
        """Whether the records are rows of CSV or TSV. This is known once a chunk was read."""
        return self.format in (None, "csv", "tsv")

    def may_be_cut(self, last: Record) -> bool:
        """Return whether a program may still be writing the last record. It has no line end, or an open quote."""
        return self.unit == "line" and (self.source.is_cut or last[3] == QUOTES)

    def chunks(self, skip: int, most: int) -> Iterator[Chunk]:
        """Yield the records with a number above `skip` as they arrive, at most `most` at a time.

        Raises:
            CorruptInput, InvalidRecord: The input cannot be read further. All earlier records were yielded.
        """
        for last, found in self._read():
            if last > skip:
                records = [one for one in found if one[0] > skip] if found and found[0][0] <= skip else found
                for start in range(0, len(records) or 1, most):
                    part = records[start : start + most]
                    yield (last if start + most >= len(records) else part[-1][0]), part

    def _read(self) -> Iterator[Chunk]:
        self.format = self.format or self.source.table_format
        if self.format in NAMES:
            if self.group_field is None:
                raise ConfigError(f"{NAMES[self.format]} needs --group-field to name the column of the groups")
            self._table = TableFile(self.source, self.format, self.fields, self.bytes_as)
            return self._table.chunks()
        blocks = self.source.blocks()
        if self.format is None and self.delimiter is None:
            blocks = self._recognize(blocks)
        if self.format == "jsonl":
            return read_json_lines(blocks)
        if self.format == "json":
            return read_json(blocks)
        if self.group_field is None:
            raise InvalidRecord(
                1, "the input is not JSON, and CSV needs --group-field to name the column of the groups"
            )
        delimiters = self.delimiter or ("\t" if self.format == "tsv" else DELIMITERS)
        search = HeaderSearch(self.fields, delimiters, None if self.quoting is False else '"', self.skip)
        rows = read_csv(blocks, search, is_quote_guessed=self.quoting is None, as_is=self.as_is)
        return rows if self.as_is else refuse_footer(rows)

    def _recognize(self, blocks: Iterator[bytes]) -> Iterator[bytes]:
        """Set the format. Return all blocks, including those that were read for that."""
        seen, start = [], b""
        for block in blocks:
            seen.append(block)
            start = (start + block).lstrip(b" \t\r\n\x1a\x1e\xef\xbb\xbf")
            if b"\n" in start or b"\r" in start or re.match(rb"\[\s*\{", start) or sum(map(len, seen)) > MAX_RECORD:
                break
        self.format = _format_of(start, self.source.name.lower().removesuffix(".gz"))
        return chain(seen, blocks)


def _format_of(start: bytes, name: str) -> Format:
    # A title or a column of CSV can also begin with a bracket.
    if re.match(rb"\[\s*([\[\]{\"]|$|-?[\d.]+\s*,)", start):
        return "json"
    if start.startswith(b"{"):
        end = json_value_end(start, 0)
        line = re.split(rb"[\r\n]", start, maxsplit=1)[0].rstrip(b" \t\x1a")
        # A damaged first line must not change the format, because --skip would then count something else.
        is_cut = not 0 <= end <= len(line) and re.match(rb"\s*[\r\n]\{", start[len(line) :]) and line[-1] not in b"[:"
        return "jsonl" if end == len(line) or is_cut else "json"
    if start.startswith(b"[") and name.endswith(".json"):
        return "json"
    # The first cell of a row can be JSON too, but then more cells follow it.
    second = re.match(rb'[^\r\n]*[\r\n]+\{ *"[^\r\n]*(\} *[\r\n]|\Z)', start)
    has_json_lines = second and not name.endswith((".csv", ".tsv"))
    return "jsonl" if not start or has_json_lines or name.endswith((".json", ".jsonl", ".ndjson")) else "csv"
