"""Find the header and the delimiter of a CSV file. The header is the row that names the column of the groups."""

from __future__ import annotations

import csv
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from ....texts.text import listed
from .records import WRONG_ENCODING, InvalidRecord, spellings

DELIMITERS = ",;\t|"
# The header must be within this many lines, and have at most this many bytes.
MAX_LINES = 100
MAX_SIZE = 1 << 20


@dataclass(frozen=True, slots=True)
class Header:
    """A row with the names of columns. `is_spaced` means that a space follows each delimiter."""

    line: int
    delimiter: str
    is_spaced: bool
    names: list[str]

    @property
    def plain_width(self) -> int | None:
        """The number of columns, if each has a name."""
        return len(self.names) if all(self.names) else None

    def fits(self, row: list[str]) -> bool:
        """Return True if a row has a cell for each name. Any further cells must be empty."""
        return len(names_of(row)) <= len(self.names) <= len(row)


@dataclass(frozen=True, slots=True)
class HeaderSearch:
    """The search for the header among the first lines of a file. It never takes a row of data for it.

    Attributes:
        fields: The columns that the options name. The first has the groups.
        skip: The number of lines that the user does not want.
    """

    fields: list[str]
    delimiters: str
    quote: str | None
    skip: int

    def is_decided(self, lines: list[str]) -> bool:
        """Return True if more lines would not help. A pipe must not wait for them."""
        return any(len(one.names) > 1 and self._rows_below(one, lines) for one in self._candidates(lines))

    def find(self, lines: list[str]) -> Header:
        """Return the header, or raise `InvalidRecord`."""
        found = self._candidates(lines)
        if not found:
            raise _no_header(lines, self.fields[0], self.delimiters, self.quote)
        # A title such as "Customer" or "Customer,all" can also contain the name.
        header = max((one for one in found if one.line == found[0].line), key=lambda one: len(one.names))
        for lower in found:
            if lower.line > header.line and self._is_title(header, lower, lines):
                header = lower
        self._check_above(header, lines)
        others = [one.delimiter for one in found if one.line == header.line and len(one.names) > 1]
        if len(others) > 1:
            raise InvalidRecord(header.line, f"the delimiter can be {' or '.join(map(repr, others))}; pass --delimiter")
        repeated = [name for name, times in Counter(header.names).items() if name and times > 1]
        if repeated:
            raise InvalidRecord(
                header.line, f"each column must have its own name, but the header repeats {listed(repeated)}"
            )
        return header

    def _candidates(self, lines: list[str]) -> list[Header]:
        """Return the rows with all named columns, or else those with the column of the groups, from top to bottom."""
        found = []
        for delimiter in self.delimiters:
            for line, row in _rows(lines, delimiter, self.quote):
                if spellings(self.fields[0], row):
                    found.append(Header(line, delimiter, _is_spaced(lines[line - 1], delimiter), names_of(row)))
        found.sort(key=lambda header: header.line)
        return [one for one in found if all(spellings(name, one.names) for name in self.fields)] or found

    def _rows_below(self, header: Header, lines: list[str]) -> dict[int, bool]:
        """Return the line of each row below a header, and whether the row has its width."""
        return {
            line: header.fits(row)
            for line, row in _rows(lines, header.delimiter, self.quote)
            if line > header.line and names_of(row)
        }

    def _is_title(self, upper: Header, lower: Header, lines: list[str]) -> bool:
        """Return True if `upper` is only a title above the header `lower`. Refuse a file that allows both readings."""
        if len(lower.names) < 2 or repeated_names(lower.names, upper.names):
            return False
        rows, own_rows = self._rows_below(upper, lines), self._rows_below(lower, lines)
        # A row that fits the upper header is data. So is a line inside a cell.
        is_data = rows.get(lower.line, True)
        if (is_data and len(upper.names) > 1) or lower.line not in rows or not next(iter(own_rows.values()), False):
            return False
        if self.skip >= lower.line - 1 and not is_data:
            return True
        if is_data and not all(own_rows.values()):
            return False
        if is_data:
            raise InvalidRecord(
                lower.line,
                f"this can be the header, or a row below the header in line {upper.line}; pass --delimiter "
                f"{lower.delimiter!r} if it is the header, else --delimiter {upper.delimiter!r}",
            )
        if rows.get(lower.line - 1) and all(fit for at, fit in rows.items() if at < lower.line):
            raise _two_headers(upper.line, lower)
        return True

    def _check_above(self, header: Header, lines: list[str]) -> None:
        """Refuse a header that may be a row of a table, whose own header lacks the column."""
        if self.skip >= header.line - 1:
            return
        for delimiter in self.delimiters:
            rows = {line: row for line, row in _rows(lines, delimiter, self.quote) if line <= header.line and any(row)}
            if len(rows) < 2 or not {header.line - 1, header.line} <= rows.keys():
                continue
            line, first = next(iter(rows.items()))
            is_like = _is_spaced(lines[line - 1], delimiter) == _is_spaced(lines[header.line - 1], delimiter)
            if len(first) > 1 and all(first) and is_like and all(len(row) == len(first) for row in rows.values()):
                raise _two_headers(line, header)


def _two_headers(line: int, lower: Header) -> InvalidRecord:
    return InvalidRecord(
        lower.line,
        f"this can be the header, or a row below the header in line {line}; if it is the header, pass --skip "
        f"{lower.line - 1} or remove the lines above it, else check that row and --group-field",
    )


def _is_spaced(line: str, delimiter: str) -> bool:
    text = line.rstrip().rstrip(delimiter)
    return 0 < text.count(delimiter) == text.count(delimiter + " ")


def names_of(row: list[str]) -> list[str]:
    """Return the cells without surrounding spaces, and without the empty ones at the end."""
    names = [cell.strip() for cell in row]
    while names and not names[-1]:
        names.pop()
    return names


def repeated_names(cells: list[str], names: list[str]) -> list[str] | None:
    """Return `names` in the order of the cells if these repeat them, in any order and letter case."""
    spelled = {name.casefold(): name for name in names} | {name: name for name in names}
    found = [spelled.get(cell) or spelled.get(cell.casefold(), cell) for cell in cells]
    return found if len(names) > 1 and sorted(filter(None, found)) == sorted(filter(None, names)) else None


def _rows(lines: list[str], delimiter: str, quote: str | None) -> Iterator[tuple[int, list[str]]]:
    reader, line = csv.reader(lines, delimiter=delimiter, quotechar=quote, skipinitialspace=True), 1
    with suppress(csv.Error):
        for row in reader:
            yield line, row
            line = reader.line_num + 1


def _no_header(lines: list[str], field: str, delimiters: str, quote: str | None) -> InvalidRecord:
    rows = (row for delimiter in delimiters for row in _rows(lines, delimiter, quote))
    line, widest = max(rows, key=lambda row: len(names_of(row[1])), default=(1, []))
    names = listed(names_of(widest))
    if "\ufffd" in names or "\0" in names:
        return InvalidRecord(line, WRONG_ENCODING)
    if lines[line - 1].lstrip().startswith(("{", "[", "<")):
        return InvalidRecord(1, "the input is neither CSV nor JSON; remove any text before the JSON, or pass --format")
    return InvalidRecord(
        line,
        f"CSV must have a header with the column {field!r}, got {names}; check --group-field, --delimiter and --format",
    )
