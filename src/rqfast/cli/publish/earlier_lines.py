"""Read the lines that earlier runs of `--resume` have sent, to compare them with their digest."""

from __future__ import annotations

import hashlib
import pickle
from collections.abc import Iterable, Iterator
from typing import IO

from .reading.records import Chunk, Record

# All cells of CSV are text, so each of its records ends like this.
ROW_END = b'"}'


def joined(records: Iterable[Record]) -> bytes:
    """Return what the digest of a progress file takes in for these records."""
    return b"".join([b"%d %b\n" % (number, text) for number, text, _, _ in records])


class EarlierLines:
    """The start of an input, up to the line `end`. The queue has its first `stored` records.

    Args:
        spool: Keeps the chunks that the queue lacks. After a restore, they may not fit into memory.
        skip: The records up to this line also count as stored.

    Attributes:
        stored: The number of stored records, with those of `skip`.
        lines, stored_hash: The number of lines that need no message any more, and the hash of their records.
        count: The number of records up to `end`.
        final, hash_before: The last of these, and the hash of the others.
    """

    def __init__(self, end: int, stored: int, spool: IO[bytes], skip: int) -> None:
        self._end, self.stored, self._spool, self._skip = end, stored, spool, skip
        self._spooled = 0
        self.lines = self.count = 0
        self.final: Record | None = None
        self.stored_hash, self.hash_before = hashlib.sha256(), hashlib.sha256()

    def read(self, chunks: Iterator[Chunk]) -> bool:
        """Take the chunks with these lines. Return False if the input ends before."""
        left = self.stored
        for last, records in chunks:
            if sent := [record for record in records if record[0] <= self._end]:
                self.hash_before.update(joined([self.final, *sent[:-1]] if self.final else sent[:-1]))
                self.final = sent[-1]
                self.count += len(sent)
            skipped = sum(record[0] <= self._skip for record in records[left:])
            self.stored += skipped
            left += skipped
            done, rest = records[:left], records[left:]
            self.stored_hash.update(joined(done))
            left -= len(done)
            if not self._spooled:
                self.lines = rest[0][0] - 1 if rest else last
            if rest or self._spooled:
                pickle.dump((last, rest), self._spool)
                self._spooled += 1
            if last >= self._end and not left:
                return True
        return False

    def missing(self) -> Iterator[Chunk]:
        """Yield the records that were read, but that the queue lacks."""
        self._spool.seek(0)
        for _ in range(self._spooled):
            yield pickle.load(self._spool)

    @property
    def digest(self) -> str:
        """The digest of the records up to `end`."""
        whole = self.hash_before.copy()
        whole.update(joined([self.final] if self.final else []))
        return whole.hexdigest()

    def cut_row(self, digest: str) -> bytes | None:
        """Return the last row of CSV as it was when the lines had this digest, or None if more than its end is new.

        It is b"" if all its cells were still empty.
        """
        if self.final is None:
            return None
        if self.hash_before.hexdigest() == digest:
            return b""
        number, text, _, _ = self.final
        start = self.hash_before.copy()
        start.update(b"%d " % number)
        for size in range(len(text)):
            whole = start.copy()
            whole.update(ROW_END + b"\n")
            if whole.hexdigest() == digest:
                return text[:size] + ROW_END
            start.update(text[size : size + 1])
        return None
