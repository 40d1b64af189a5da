"""Turn the rows of CSV and TSV into records. Each is a JSON object whose values are text."""

from __future__ import annotations

import csv
import re
from codecs import BOM_UTF8
from collections.abc import Iterable, Iterator
from dataclasses import replace
from itertools import chain

import orjson

from ...errors import RqfastError
from ...text import count
from ..console import print_error
from .csv_header import MAX_LINES, MAX_SIZE, Header, find_header, names_of, possible_headers, repeated_names
from .records import MAX_RECORD, TOO_LARGE, WRONG_ENCODING, Chunk, InvalidRecord, Record, split_lines
from .source import BLOCK_SIZE

# A record whose first cell with text is the label of a spreadsheet's sums.
TOTALS = re.compile(rb'(?i)\{("[^"]*":"",)*"[^"]*":" *(grand )?(totals?|sum):? *",')
QUOTES = (
    'a cell that begins with a quote must end with one, and a quote inside it must be doubled (""); '
    "pass --no-quoting if quotes are plain text"
)


def read_csv(blocks: Iterable[bytes], field: str, delimiters: str, quoting: bool | None) -> Iterator[Chunk]:
    """Yield the rows below the header that has the column `field`.

    If `quoting` is None, quotes enclose cells, but TSV is refused where they may join separate rows.
    """
    quote = None if quoting is False else '"'
    csv.field_size_limit(2 * MAX_RECORD)
    batches = split_lines(blocks)
    first: list[bytes] = []
    sample: list[str] = []
    for lines in batches:
        first += lines
        sample = [line[:MAX_SIZE].decode("utf-8-sig", "replace") for line in first[:MAX_LINES]]
        if len(first) >= MAX_LINES or sum(map(len, first)) > MAX_RECORD:
            break
        headers = possible_headers(sample, field, delimiters, quote)
        if any(len(one.names) > 1 and one.line < len(first) for one in headers):
            break
    if len(first) < MAX_LINES and not "".join(sample).strip():
        return
    header = find_header(sample, field, delimiters, quote)
    above = header.line - 1
    if "".join(sample[:above]).strip():
        print_error(f"the header is in line {header.line}; ignoring the text above it")
    # Spreadsheets quote the cells of TSV, but databases do not.
    table = _Table(header, quote, is_quote_guessed=quoting is None and header.delimiter == "\t")
    yield from table.chunks(chain([first[above:]], batches))


def refuse_totals(chunks: Iterable[Chunk]) -> Iterator[Chunk]:
    """Pass the chunks on, but refuse a last row that may be the sums of the others."""
    held: list[Record] = []
    for last, found in chunks:
        records = held + found
        held = [records.pop()] if records and TOTALS.match(records[-1][1]) else []
        yield (held[0][0] - 1 if held else last), records
    if held:
        raise InvalidRecord(held[0][2], "the last row looks like totals; remove it, or pass --format to publish it")


class _Table:
    """The rows from the header on."""

    def __init__(self, header: Header, quote: str | None, is_quote_guessed: bool) -> None:
        self._header = header
        self._width = header.plain_width
        self._quote = quote
        self._is_quote_guessed = is_quote_guessed
        # Only a row that begins with one of these can be empty or a header.
        self._header_cells = {"", *(name.casefold() for name in header.names)}
        # The line where the current row begins, and the last line that has arrived.
        self._line = header.line
        self._arrived = header.line - 1

    def chunks(self, batches: Iterable[list[bytes]]) -> Iterator[Chunk]:
        header = self._header
        lines = map(bytes.decode, chain.from_iterable(self._limited(batches)))
        reader = csv.reader(
            lines, delimiter=header.delimiter, quotechar=self._quote, skipinitialspace=header.is_spaced, strict=True
        )
        records: list[Record] = []
        size = 0
        failure: RqfastError | None = None
        try:
            for row in reader:
                next_line = header.line + reader.line_num
                if self._is_quote_guessed and next_line > self._line + 1:
                    self._refuse_joined_rows(row, next_line - 1)
                is_plain = len(row) == self._width and row[0].strip().casefold() not in self._header_cells
                names = self._header.names
                cells = dict(zip(names, row)) if is_plain and self._line > header.line else self._cells(row)  # noqa: B905
                if cells:
                    # The slice is a copy. orjson allocates at least 1 KiB for each result.
                    text = orjson.dumps(cells, None, orjson.OPT_APPEND_NEWLINE)[:-1]
                    records.append((self._line, text, self._line))
                    size += len(text)
                self._line = next_line
                if self._line > self._arrived or size > BLOCK_SIZE:
                    yield self._line - 1, records
                    records, size = [], 0
        except UnicodeDecodeError:
            failure = InvalidRecord(header.line + reader.line_num, WRONG_ENCODING)
        except csv.Error:
            failure = InvalidRecord(self._line, QUOTES)
        except RqfastError as error:
            failure = error
        if records:
            yield self._line - 1, records
        if failure:
            raise failure

    def _limited(self, batches: Iterable[list[bytes]]) -> Iterator[list[bytes]]:
        """Pass the lines on. Stop a row of many lines when it becomes too large."""
        size = 0
        for lines in batches:
            start = self._arrived + 1
            self._arrived += len(lines)
            yield [line.removeprefix(BOM_UTF8) for line in lines]
            size = (size if self._line < start else 0) + sum(map(len, lines[max(0, self._line - start) :]))
            if size > MAX_RECORD:
                raise InvalidRecord(self._line, f"{TOO_LARGE}; check its closing quote")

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
            return {}
        if filled == ["```"] and len(row) < len(names):  # The end of a block that was copied from Markdown.
            return {}
        if not len(filled) <= len(names) <= len(row):
            raise InvalidRecord(
                self._line,
                f"a row must have {count(len(names), 'cell')} like the header in line {header.line}, got {len(row):,} "
                f"with the delimiter {header.delimiter!r}; check its quotes and --delimiter, or remove a footer"
                + ("; pass --no-quoting if quotes are plain text" if self._is_quote_guessed else ""),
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
