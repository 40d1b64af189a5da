"""Split JSON Lines and JSON into records. They keep their text, and so the digits of their numbers."""

from __future__ import annotations

from codecs import BOM_UTF8
from collections.abc import Iterable, Iterator

from ...._core import json_value_end
from .records import MAX_RECORD, TOO_LARGE, Chunk, InvalidRecord, LongLine, Record, split_lines
from .shapes import ANY_SHAPE

# Files that were joined have byte order marks and Ctrl-Z in the middle. RFC 7464 puts 0x1E before each value.
BETWEEN_VALUES = b", \n\r\t\x1a\x1e" + BOM_UTF8
OPEN, CLOSE = b"[]"


def read_json_lines(blocks: Iterable[bytes]) -> Iterator[Chunk]:
    """Yield the lines that are not blank."""
    last = 0
    for lines in split_lines(map(_with_lf, blocks)):
        cause = TOO_LARGE if type(lines[0]) is LongLine else None
        if cause and not last and lines[0].startswith(b"{"):
            cause += f"; {ANY_SHAPE}"
        records: list[Record] = [
            (number, text, number, cause)
            for number, line in enumerate(lines, last + 1)
            if (text := line.removeprefix(BOM_UTF8).strip(b" \t\n\v\f\x1a\x1e")) or cause
        ]
        last += len(lines)
        yield last, records


def read_json(blocks: Iterable[bytes]) -> Iterator[Chunk]:
    """Yield the items of arrays, and the values outside of arrays. A record can have any number of lines."""
    splitter = _Splitter()
    for block in map(_with_lf, blocks):
        records = splitter.split(block)
        if records:
            yield records[-1][0], records
        if len(splitter.rest) > MAX_RECORD:
            hint = "check its closing bracket" if splitter.in_array else ANY_SHAPE
            raise InvalidRecord(splitter.line, f"{TOO_LARGE}; {hint}")
    if splitter.rest:
        raise InvalidRecord(splitter.line, "the JSON value that begins here is incomplete")
    if splitter.in_array:
        raise InvalidRecord(splitter.line, "the JSON array is incomplete, because its closing ] is missing")


class _Splitter:
    """The position in a stream of JSON values. `rest` is the start of the next record, and `line` is its line."""

    def __init__(self) -> None:
        self.rest = b""
        self.line = 1
        self.in_array = False
        self._number = 0

    def split(self, block: bytes) -> list[Record]:
        text, at, counted = self.rest + block, 0, 0
        records: list[Record] = []
        while at < len(text):
            byte = text[at]
            if byte in BETWEEN_VALUES:
                at += 1
            elif byte == (CLOSE if self.in_array else OPEN):
                self.in_array = not self.in_array
                at += 1
            elif (end := json_value_end(text, at)) >= 0:
                self._number += 1
                self.line += text.count(b"\n", counted, at)
                records.append((self._number, text[at:end], self.line, None))
                counted, at = at, end
            else:
                break
        self.line += text.count(b"\n", counted, at)
        self.rest = text[at:]
        return records


def _with_lf(block: bytes) -> bytes:
    if b"\r" not in block:
        return block
    # Windows turns a CR LF that a program writes as text into CR CR LF.
    return block.replace(b"\r\r\n", b"\n").replace(b"\r\n", b"\n").replace(b"\r", b"\n")
