"""Refuse last rows of CSV that are no data, such as sums or notes. Their shape shows that in any language."""

from __future__ import annotations

import math
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

import orjson

from .records import AS_IS, Chunk, Record

FOOTER = f"the row looks like a footer, such as totals or a note; remove it, or {AS_IS}"
# The label of a spreadsheet's sums.
TOTALS = re.compile(r"(?i)(grand )?(totals?|sum):?")
AMOUNT = re.compile(r"(-?)[$€£¥]? ?(-?)(\d[\d.,' ]*?)(?:[.,](\d{1,2}|\d{4,}))? ?[$€£¥%]?")
DIGITS = re.compile(r"\d+")
# Names differ in their spaces, hyphens and accents, so these belong to the words.
WORDS = re.compile(r"[^\W\d_][^\d:@]*")
MAX_FOOTER = 10
# The last rows are compared with at most this many rows or bytes.
SAMPLE_ROWS = 1000
SAMPLE_SIZE = 1 << 20

Row = dict[str, str]


def refuse_footer(chunks: Iterable[Chunk]) -> Iterator[Chunk]:
    """Pass the chunks on, and mark the rows of a footer as bad.

    A row that looks like a footer waits until an ordinary row follows it. Other rows do not wait, because the next
    line of a pipe may never come.
    """
    body = _Body()
    held: list[Record] = []
    for last, found in chunks:
        records = held + found
        if len(found) > MAX_FOOTER:
            body.add(records[:-MAX_FOOTER])
            held = []
        for record in found[-MAX_FOOTER:]:
            held.append(record)
            # A note below the sums often has too few cells, so a bad row does not end a footer.
            is_footer = body.is_footer(record) if _is_row(record) else len(held) > 1
            passed = held[:-MAX_FOOTER] if is_footer else held
            body.add(passed)
            held = held[len(passed) :]
        yield (held[0][0] - 1 if held else last), records[: len(records) - len(held)]
    if held:
        yield last, [(number, text, line, cause or FOOTER) for number, text, line, cause in held]


@dataclass(slots=True)
class _Column:
    """What the filled cells of a column have in common. `patterns` has its texts, with "9" for each number in them."""

    filled: int = 0
    patterns: set[str] = field(default_factory=set)
    forms: set[str] = field(default_factory=set)
    has_space: bool = False
    numbers: list[float] = field(default_factory=list)

    def add(self, cell: str) -> None:
        self.filled += 1
        if number := _number(cell):
            self.numbers.append(number)
        if (pattern := _pattern(cell)) not in self.patterns:
            self.patterns.add(pattern)
            self.forms.add(WORDS.sub("a", pattern))
            self.has_space |= " " in cell

    def oddness(self, label: str) -> int:
        """Return 1 if a label has another form than each cell, and 2 if it also reads like words among codes."""
        forms = self.forms
        if not forms or WORDS.sub("a", _pattern(label)) in forms or len(forms) > max(1, self.filled // 3):
            return 0
        is_wordy = (" " in label and not self.has_space) or not any("a" in form for form in forms)
        return 2 if is_wordy and all("9" in form for form in forms) else 1

    def sum_signs(self, cell: str, is_complete: bool) -> int:
        """Return 1 if a cell is the sum of the column, and 2 if that is unlikely to be chance."""
        total = _number(cell)
        if total is None or len(self.numbers) < 2:
            return 0
        if not is_complete:
            return int(abs(total) > sum(map(abs, self.numbers)))
        # Counters and quantities, such as 1, 2 and 3, often add up by chance.
        is_small = total.is_integer() and abs(total) < 10
        return math.isclose(total, sum(self.numbers)) * ((len(self.numbers) > 2) + (not is_small))


class _Body:
    """The first rows of a file. They show what an ordinary row looks like."""

    def __init__(self) -> None:
        self._columns: defaultdict[str, _Column] = defaultdict(_Column)
        self._rows = self._size = 0
        self._is_complete = True

    def add(self, records: list[Record]) -> None:
        for record in records:
            if self._rows >= SAMPLE_ROWS or self._size >= SAMPLE_SIZE:
                self._is_complete = False
                return
            if _is_row(record):
                text = record[1]
                self._rows += 1
                self._size += len(text)
                for name, cell in _filled(orjson.loads(text)).items():
                    self._columns[name].add(cell)

    def is_footer(self, record: Record) -> bool:
        """Return whether a row calls itself the sums, or has two signs of a footer. Ordinary rows can have one."""
        cells = orjson.loads(record[1])
        row = _filled(cells)
        if not row:
            return False
        (name, label), *others = row.items()
        if TOTALS.fullmatch(label) and name != next(reversed(cells)):
            return True
        is_code = _number(label) is not None or (" " not in label and DIGITS.search(label))
        if self._rows < 2 or is_code or _pattern(label) in self._columns[name].patterns:
            return False
        gaps = sum(column.filled == self._rows and other not in row for other, column in self._columns.items())
        is_lone = not others and gaps > 1
        # A customer "guest" among numbered ones also has text in its other cells.
        texts = [(other, cell) for other, cell in others if _number(cell) is None]
        oddness = min(self._columns[name].oddness(label), 1 if texts else 2)
        sums = max((self._columns[other].sum_signs(cell, self._is_complete) for other, cell in others), default=0)
        # A product or an order number like those above is a sign of data.
        is_familiar = any(_pattern(cell) in self._columns[other].patterns for other, cell in texts)
        return bool(gaps) + is_lone + oddness + sums - is_familiar >= 2


def _is_row(record: Record) -> bool:
    """Return whether a record could be read. One with a wrong id still belongs to the sums."""
    return record[3] is None or str(record[3]).endswith(AS_IS)


def _filled(cells: Row) -> Row:
    return {name: text for name, cell in cells.items() if (text := cell.strip())}


def _pattern(cell: str) -> str:
    """Return "AB-9" for "AB-12"."""
    return DIGITS.sub("9", cell[:100])


def _number(cell: str) -> float | None:
    """Return an amount such as "-1,234.50", "$12" or "1.234,50 €". Return None for other text."""
    found = AMOUNT.fullmatch(cell[:40])
    if found is None:
        return None
    return float(f"{found[1] or found[2]}{''.join(DIGITS.findall(found[3]))}.{found[4] or 0}")
