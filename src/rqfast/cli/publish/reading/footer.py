"""Notice last rows of CSV that are no data, such as sums or notes. Their shape shows that in any language."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Iterator

import orjson

from ...common.console import print_error
from .records import Chunk, Record

# A record whose first cell with text is the label of a spreadsheet's sums.
TOTALS = re.compile(rb'(?i)\{("[^"]*":"",)*"[^"]*":" *(grand )?(totals?|sum):? *",')
MAX_FOOTER = 10
# The last rows are compared with at most this many rows or bytes.
SAMPLE_ROWS = 1000
SAMPLE_SIZE = 1 << 20

Row = dict[str, str]


def refuse_totals(chunks: Iterable[Chunk]) -> Iterator[Chunk]:
    """Pass the chunks on, but refuse a last row that calls itself the sums of the others."""
    held: list[Record] = []
    for last, found in chunks:
        records = held + found
        held = [records.pop()] if records and TOTALS.match(records[-1][1]) else []
        yield (held[0][0] - 1 if held else last), records
    for number, text, line, _ in held:
        yield last, [(number, text, line, "the last row looks like totals; remove it, or pass --format to publish it")]


def warn_of_footer(chunks: Iterable[Chunk]) -> Iterator[Chunk]:
    """Pass the chunks on. At their end, warn if the last rows differ from the others as a footer does."""
    sample: list[Record] = []
    tail: list[Record] = []
    size, rows = 0, 0
    for last, found in chunks:
        yield last, found
        records = tail + [one for one in found if one[3] is None]
        rows += len(records) - len(tail)
        tail = records[-MAX_FOOTER:]
        for record in records[:-MAX_FOOTER][: SAMPLE_ROWS - len(sample)]:
            if size < SAMPLE_SIZE:
                sample.append(record)
                size += len(record[1])
    known = [_filled(record) for record in sample + tail]
    if count := _footer_size(known, is_complete=rows == len(known)):
        place = f"line {tail[-1][2]} looks" if count == 1 else f"lines {tail[-count][2]} to {tail[-1][2]} look"
        print_error(
            f"{place} like a footer, such as totals or a note, but each row becomes a message; if it is one, remove it "
            "from the file, and delete its messages"
        )


def _filled(record: Record) -> Row:
    return {name: text for name, cell in orjson.loads(record[1]).items() if (text := cell.strip())}


def _footer_size(rows: list[Row], is_complete: bool) -> int:
    # The rows above must be the majority, or they would not show what is usual.
    for count in range(min(MAX_FOOTER, max(len(rows) - 2, 0)), 0, -1):
        body = _Body(rows[:-count], is_complete)
        if all(body.doubts(row) >= 2 for row in rows[-count:]):
            return count
    return 0


class _Body:
    """What the rows above a possible footer have in common. `is_complete` means that these are all of them."""

    def __init__(self, rows: list[Row], is_complete: bool) -> None:
        self._rows = rows
        self._is_complete = is_complete
        self._always_filled = set(rows[0]).intersection(*rows)

    def doubts(self, row: Row) -> int:
        """Count the signs that a row is a footer. Ordinary rows can have one of them."""
        if not row:
            return 0
        name, label = next(iter(row.items()))
        above = [one[name] for one in self._rows if name in one]
        if label in above or _number(label) is not None:
            return 0
        gaps = len(self._always_filled - row.keys())
        is_lone = len(row) == 1 and gaps > 1
        return bool(gaps) + is_lone + _oddness(label, above) + max(self._sum(name, row[name]) for name in row)

    def _sum(self, name: str, cell: str) -> int:
        """Return 1 if a cell is the sum of its column, and 2 if that is unlikely to be chance."""
        total = _number(cell)
        if total is None:
            return 0
        numbers = [number for one in self._rows if (number := _number(one.get(name, "")))]
        if len(numbers) < 2:
            return 0
        if not self._is_complete:
            return int(abs(total) > sum(map(abs, numbers)))
        return math.isclose(total, sum(numbers)) * (1 if len(numbers) < 3 else 2)


def _oddness(label: str, above: list[str]) -> int:
    """Return 1 if a label has another form than each cell above it, and 2 if it also reads like words among codes."""
    forms = set(map(_form, above))
    if not above or _form(label) in forms or len(forms) > max(1, len(above) // 3):
        return 0
    is_wordy = " " in label and not any(" " in cell for cell in above)
    return 2 if all("9" in form for form in forms) and (is_wordy or not any("a" in form for form in forms)) else 1


def _form(cell: str) -> str:
    """Return "a-9" for "AB-12"."""
    return re.sub(r"\d+", "9", re.sub(r"[^\W\d_]+", "a", cell[:100]))


def _number(cell: str) -> float | None:
    """Return an amount such as "-1,234.50", "$12" or "1.234,50 €". Return None for other text."""
    found = re.fullmatch(r"(-?)[$€£¥]? ?(-?)(\d[\d.,' ]*?)(?:[.,](\d{1,2}|\d{4,}))? ?[$€£¥%]?", cell[:40])
    if found is None:
        return None
    return float(f"{found[1] or found[2]}{re.sub(r'[^0-9]', '', found[3])}.{found[4] or 0}")
