"""Turn the rows of CSV and TSV into records. Each is a JSON object whose values are text."""

from __future__ import annotations

import csv
import re
from codecs import BOM_UTF8
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain
from typing import Any

import orjson

from ....errors import RqfastError
from ....texts.text import count
from ...common.console import print_error
from .csv_header import MAX_LINES, MAX_SIZE, Header, HeaderSearch, names_of, repeated_names
from .float_ids import FloatIds
from .records import (
    MAX_RECORD,
    TOO_LARGE,
    WRONG_ENCODING,
    Chunk,
    InvalidRecord,
    LongLine,
    Record,
    is_damaged,
    split_lines,
)
from .source import BLOCK_SIZE

QUOTES = (
    'a cell that begins with a quote must end with one, and a quote inside it must be doubled (""); '
    "pass --no-quoting if quotes are plain text"
)


def read_csv(blocks: Iterable[bytes], search: HeaderSearch, is_quote_guessed: bool, as_is: bool) -> Iterator[Chunk]:
    """Yield the rows below the header. If quotes are only a guess, TSV is refused where they may join separate rows."""
    csv.field_size_limit(2 * MAX_RECORD)
    batches = split_lines(blocks)
    first: list[bytes] = []
    sample: list[str] = []
    for lines in batches:
        if type(lines[0]) is LongLine:
            raise InvalidRecord(len(first) + 1, TOO_LARGE)
        first += lines
        sample = [line[:MAX_SIZE].decode("utf-8-sig", "replace") for line in first[:MAX_LINES]]
        if len(first) >= MAX_LINES or sum(map(len, first)) > MAX_RECORD or search.is_decided(sample):
            break
    if len(first) < MAX_LINES and not "".join(sample).strip():
        return
    header = search.find(sample)
    above = header.line - 1
    if "".join(sample[:above]).strip():
        print_error(f"the header is in line {header.line}; ignoring the text above it")
    if is_damaged(first[above]):
        raise InvalidRecord(header.line, WRONG_ENCODING)
    ids = FloatIds([] if as_is else search.fields, header.names)
    # Spreadsheets quote the cells of TSV, but databases do not.
    table = _Table(header, search.quote, is_quote_guessed and header.delimiter == "\t", ids)
    yield from table.chunks(chain([first[above:]], batches))


class _Table:
    """The rows from the header on."""

    def __init__(self, header: Header, quote: str | None, is_quote_guessed: bool, ids: FloatIds) -> None:
        self._ids = ids
        self._header = header
        self._width = header.plain_width
        self._quote = quote
        self._is_quote_guessed = is_quote_guessed
        # Only a row that begins with one of these can be empty or a header.
        self._header_cells = {"", *(name.casefold() for name in header.names)}
        # The line where the current row begins, and the last line that has arrived.
        self._line = header.line
        self._arrived = header.line - 1
        # The lines that arrived last, and the number of the first of them.
        self._batch: tuple[int, list[bytes]] = 0, []
        self._has_repeated_header = False

    def chunks(self, batches: Iterable[list[bytes]]) -> Iterator[Chunk]:
        header = self._header
        reader = csv.reader(
            chain.from_iterable(self._limited(batches)),
            delimiter=header.delimiter,
            quotechar=self._quote,
            skipinitialspace=header.is_spaced,
            strict=True,
        )
        records: list[Record] = []
        size = 0
        failure: RqfastError | None = None
        try:
            for row in self._rows(reader):
                next_line = header.line + reader.line_num
                if self._is_quote_guessed and row and next_line > self._line + 1:
                    self._refuse_joined_rows(row, next_line - 1)
                if record := self._record(row, next_line):
                    records.append(record)
                    size += len(record[1])
                self._line = next_line
                if self._line > self._arrived or size > BLOCK_SIZE:
                    yield self._line - 1, records
                    records, size = [], 0
        except RqfastError as error:
            failure = error
        if records:
            yield self._line - 1, records
        if failure:
            raise failure

    def _rows(self, reader: Any) -> Iterator[list[str] | None]:
        """Yield the rows, and None for a line with a wrong quote."""
        first = self._header.line
        while True:
            try:
                yield from reader
                return
            except csv.Error:
                # If an open quote has taken in more lines, nobody knows where the next row begins.
                if first + reader.line_num > self._line + 1:
                    raise InvalidRecord(self._line, QUOTES) from None
            yield None

    def _record(self, row: list[str] | None, next_line: int) -> Record | None:
        line = self._line
        try:
            if row is None:
                raise ValueError(QUOTES)
            is_plain = len(row) == self._width and row[0].strip().casefold() not in self._header_cells
            cells = dict(zip(self._header.names, row)) if is_plain and line > self._header.line else self._cells(row)  # noqa: B905
            if not cells:
                return None
            # The slice is a copy. orjson allocates at least 1 KiB for each result.
            return line, orjson.dumps(cells, None, orjson.OPT_APPEND_NEWLINE)[:-1], line, self._ids.cause(cells)
        except (TypeError, ValueError) as error:
            start, lines = self._batch
            text = b"".join(lines[line - start : next_line - start]).rstrip(b"\r\n")
            return line, text, line, WRONG_ENCODING if is_damaged(text) else str(error)

    def _limited(self, batches: Iterable[list[bytes]]) -> Iterator[list[str]]:
        """Pass the lines on as text, and keep those of the current row. Stop a row when it becomes too large."""
        for lines in batches:
            if type(lines[0]) is LongLine:
                raise InvalidRecord(self._arrived + 1, TOO_LARGE)
            start, earlier = self._batch
            unfinished = earlier[self._line - start :]
            if sum(map(len, unfinished)) > MAX_RECORD:
                raise InvalidRecord(self._line, f"{TOO_LARGE}; check its closing quote")
            self._batch = self._line, unfinished + lines
            self._arrived += len(lines)
            # orjson later refuses the row with a byte that is not UTF-8.
            yield [line.removeprefix(BOM_UTF8).decode(errors="surrogateescape") for line in lines]

    def _refuse_joined_rows(self, row: list[str], last: int) -> None:
        """Refuse a row of several lines if each line is also a whole row."""
        widths = [line.count("\t") + 1 for line in re.split(r"[\r\n]", "\t".join(row)) if line.strip(" ")]
        if len(widths) > 1 and min(widths) >= len(self._header.names) and any("\t" in cell for cell in row):
            raise InvalidRecord(
                self._line,
                f"quotes join the lines up to {last}, but each looks like a row; pass --no-quoting if quotes are plain "
                "text, or --quoting if they enclose a cell",
            )

    def _cells(self, row: list[str]) -> dict[str, str]:
        """Return the cells by name. Return none for an empty row, or for the header, which joined files repeat."""
        header, names, filled = self._header, self._header.names, names_of(row)
        if not filled or self._line == header.line:
            return {}
        if filled[-1].casefold() in self._header_cells and (repeated := repeated_names(filled, names)):
            if repeated != names:
                print_error(f"line {self._line} repeats the header in another order; using it for the rows below")
                self._header = replace(header, line=self._line, names=repeated)
                self._width = self._header.plain_width
            elif not self._has_repeated_header:
                print_error(f"line {self._line} repeats the header; such lines are not published")
                self._has_repeated_header = True
            return {}
        if filled == ["```"] and len(row) < len(names):  # The end of a block that was copied from Markdown.
            return {}
        if not header.fits(row):
            raise ValueError(
                f"a row must have {count(len(names), 'cell')} like the header in line {header.line}, got {len(row):,} "
                f"with the delimiter {header.delimiter!r}; check its quotes and --delimiter, or remove a footer"
                + ("; pass --no-quoting if quotes are plain text" if self._is_quote_guessed else "")
            )
        cells = {}
        for place, (name, cell) in enumerate(zip(names, row, strict=False), 1):
            if name or cell:
                cells[name or self._made_up_name(place)] = cell
        return cells

    def _made_up_name(self, place: int) -> str:
        name = f"column {place}"
        while name in self._header.names:
            name += "_"
        return name
