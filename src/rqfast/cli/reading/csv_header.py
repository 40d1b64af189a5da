"""Find the header and the delimiter of a CSV file. The header is the row that names the column of the groups."""

from __future__ import annotations

import csv
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass

from ...text import listed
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


def possible_headers(lines: list[str], field: str, delimiters: str, quote: str | None) -> list[Header]:
    """Return the rows that contain `field`, from top to bottom."""
    found = []
    for delimiter in delimiters:
        for line, row in _rows(lines, delimiter, quote):
            if spellings(field, row):
                text = lines[line - 1].rstrip().rstrip(delimiter)
                is_spaced = 0 < text.count(delimiter) == text.count(delimiter + " ")
                found.append(Header(line, delimiter, is_spaced, names_of(row)))
    return sorted(found, key=lambda header: header.line)


def find_header(lines: list[str], field: str, delimiters: str, quote: str | None) -> Header:
    """Return the header among the first lines of a file, or raise `InvalidRecord`."""
    found = possible_headers(lines, field, delimiters, quote)
    if not found:
        raise _no_header(lines, field, delimiters, quote)
    # A title such as "Customer" or "Customer,all" can also contain the name.
    header = max(found, key=lambda one: min(len(one.names), 3))
    header = next(one for one in found if one is header or repeated_names(header.names, one.names))
    others = [one.delimiter for one in found if one.line == header.line and len(one.names) > 1]
    if len(others) > 1:
        raise InvalidRecord(header.line, f"the delimiter can be {' or '.join(map(repr, others))}; pass --delimiter")
    repeated = [name for name, times in Counter(header.names).items() if name and times > 1]
    if repeated:
        raise InvalidRecord(
            header.line, f"each column must have its own name, but the header repeats {listed(repeated)}"
        )
    return header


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
