"""Remember how far an input was published, and notice if that part has changed."""

import hashlib
import os
import secrets
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import chain, islice
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import IO, Any, Self

import orjson

from ...errors import ConfigError
from ...maintenance.disk_sync import sync_to_disk
from ...texts.text import count
from ..common.console import print_error
from ..common.text import quote
from .earlier_lines import EarlierLines, joined
from .file_errors import TEMPORARY, trying_to
from .position import Position
from .reading.reader import Reader
from .reading.records import Chunk, Record

SAVED_FIELDS = {
    "run": str,
    "source": str,
    "lines": int,
    "published": int,
    "first": str,
    "sent": int,
    "digest": str,
    "target": str,
}
# Beyond this many bytes, the lines that wait for the comparison go to a temporary file.
MAX_SPOOLED = 32 << 20


class GrownRow(ConfigError):
    """A row of CSV was published while it was half written.

    Attributes:
        cut: The record as it was published.
    """

    def __init__(self, cut: Record, message: str = "its message") -> None:
        number, text = cut[0], cut[1].decode(errors="replace")
        shown = text if len(text) <= 300 else f"{text[:150]}..{text[-150:]}"
        super().__init__(
            f"line {number} was half written when it was published, so {message} has the cut payload {shown}. Nothing "
            f"was published now. If a message has that payload, delete it or undo its work. Then add "
            f"--skip {number - 1} to the same command to publish the whole row and continue, or --skip {number} to "
            "continue without it"
        )
        self.cut = cut


@dataclass(slots=True)
class Checkpoint:
    """How far the input was published.

    With `--resume`, the queue says how many records it has. A file names the import, and shows whether the input is
    still the same. If the queue has no count, the lines may be lost or not, and the user must decide.

    Attributes:
        file: The file of `--resume`, or None.
        source: The path of the input, or "-" for stdin.
        run: The name of the import.
        lines: The number of lines that were published. In a JSON array, each record counts as a line.
        published: The number of records in these lines, with the rejected ones.
        first: A hash of the first line, which shows that the input is still the same file. "" while it may change.
        sent: The number of lines that may have been published.
        digest: A hash of these lines.
        target: The queue and the database that got the first lines.
        is_read_only: The file is never written, as in a dry run.
        position: The count in the queue. None in a dry run, and without `--resume`.
        skip: The option --skip. With `--resume`, it decides about a row that was cut, or replaces a missing count.
        repeated: The number of such a row if it is published again, else 0.
    """

    file: Path | None
    source: str
    run: str = field(default_factory=lambda: secrets.token_hex(8))
    lines: int = 0
    published: int = 0
    first: str = ""
    sent: int = 0
    digest: str = ""
    target: str = ""
    is_read_only: bool = field(default=False, init=False)
    position: Position | None = field(default=None, init=False)
    skip: int = field(default=0, init=False)
    repeated: int = field(default=0, init=False)
    _is_new: bool = field(default=True, init=False)
    _is_counted: bool = field(default=True, init=False)
    _current_target: str = field(default="", init=False)
    _unit: str = field(default="line", init=False)
    # The hash of the lines that were published, and that of the lines up to `_read_to`.
    _hash: Any = field(default_factory=hashlib.sha256, init=False)
    _read_hash: Any = field(default_factory=hashlib.sha256, init=False)
    _read_to: int = field(default=0, init=False)

    @classmethod
    def load(cls, file: Path | None, source: str) -> Self:
        """Return the saved progress, or a new one if there is no file.

        Raises:
            ConfigError: The file has another content, or belongs to another input.
        """
        with trying_to(f"read the file of --resume, {file}"):
            if file is None or not file.exists():
                return cls(file, source)
            data = file.read_bytes()
        try:
            values = orjson.loads(data)
            saved = cls(file, **values)
            for name, kind in SAVED_FIELDS.items():
                if type(getattr(saved, name)) is not kind:
                    raise TypeError(f"{name} must be of type {kind.__name__}")
        except (ValueError, TypeError) as error:
            raise ConfigError(f"{file} was not written by --resume: {error}") from error
        if saved.source != source:
            raise ConfigError(f"{file} belongs to {saved.source}, not {source}; use another file for --resume")
        if "sent" not in values:
            raise ConfigError(
                f"{file} does not say which lines were sent. Nothing was published now. Omit --resume, and pass --skip "
                f"with the last line that the queue got ({saved.lines} or a later one)"
            )
        # The queue's count does not cover the lines of a file that begins with another key, as those of 0.2.0 do.
        saved._is_new, saved._is_counted = False, next(iter(values)) == "run"
        return saved

    def set_target(self, target: str) -> None:
        """Name the queue of this run. It may differ from the earlier one, because a queue can get a new address."""
        self._current_target = target
        if not self.lines:
            self.target = target

    def remaining(self, reader: Reader, most: int) -> Iterator[Chunk]:
        """Yield the lines that are not published yet, in chunks of at most `most`.

        Raises:
            ConfigError: The lines of earlier runs have changed, or may be lost. Nothing was yielded.
        """
        if self.file is None:
            self.lines = self.skip
            yield from reader.chunks(self.lines, most)
            return
        # Do this first, because the first line of a pipe may arrive during an outage. A new import stores its count
        # of 0 too, so that a kill never leaves sent lines without a count.
        stored = self.published if self.position is None else self.position.take_over(self._stored)
        chunks = reader.chunks(0, most)
        start = list(islice(chunks, 1))
        self._unit = reader.unit
        first = b"".join(text for _, records in start for number, text, _, _ in records[:1] if number == 1)
        digest = hashlib.sha256(first).hexdigest()[:16]
        if self.first not in ("", digest):
            raise self._changed(f"its first {self._unit} differs")
        self.first = digest if first else ""  # An empty file can still grow.
        chunks = chain(start, chunks)
        with trying_to(TEMPORARY), SpooledTemporaryFile(MAX_SPOOLED) as spool:
            missing = () if self._is_new else self._continue(chunks, stored, reader.is_csv, spool)
            self._read_hash, self._read_to = self._hash.copy(), self.lines
            self._write()
            yield from missing
        yield from chunks

    def _stored(self, in_queue: int | None) -> int | None:
        """Return the number of stored records, given the count in the queue. Return None if it is unknown."""
        if in_queue is not None and self._is_counted:
            return in_queue
        return None if self.sent or self.lines else 0

    def _continue(self, chunks: Iterator[Chunk], known: int | None, is_csv: bool, spool: IO[bytes]) -> Iterator[Chunk]:
        """Read and compare the lines of earlier runs. Return those that were read, but are not stored."""
        end = max(self.sent, self.lines)
        stored, skip = (self.published, self.skip) if known is None else (known, 0)
        earlier = EarlierLines(end, stored, spool, skip)
        if (end or stored) and not earlier.read(chunks):
            raise self._changed(f"it has fewer than {max(end, stored):,} {self._unit}s")
        is_same = not end or earlier.digest == self.digest
        cut = b"" if is_same else earlier.cut_row(self.digest) if is_csv else None
        if cut is None:
            raise self._changed(f"its first {end:,} {self._unit}s have changed")
        if known is None:
            self._replace_count(earlier, cut)
        self._warn(earlier.stored)
        self.sent, self.digest = end, earlier.digest
        self.lines, self.published, self._hash = earlier.lines, earlier.stored, earlier.stored_hash
        return chain(self._after_cut(earlier, cut) if cut else (), earlier.missing())

    def _replace_count(self, earlier: EarlierLines, cut: bytes) -> None:
        """Give the queue the count that --skip confirms. One that is left from an earlier run is too small."""
        assert self.position is not None
        if earlier.final is not None:
            confirmed = min(self.lines, earlier.final[0] - 1) if cut else self.lines
            if self.skip < max(confirmed, 1):
                raise self._unknown_count(confirmed, cut)
        self.position.move(earlier.stored)

    def _unknown_count(self, confirmed: int, cut: bytes) -> ConfigError:
        skip = f"--skip {confirmed}"
        if self.sent > self.lines:
            skip = f"--skip with the last {self._unit} that it got ({max(confirmed, 1)} to {self.sent})"
        elif cut:
            skip += " (the next row was half written, so delete its cut message)"
        where = "the queue" if self.target == self._current_target else self._current_target
        remove = f'del "{self.file}"' if os.name == "nt" else f"rm {quote(str(self.file))}"
        return ConfigError(
            f"{self.file} has sent {count(max(self.sent, self.lines), self._unit)} to {self.target}, but {where} has "
            "no position for them. Nothing was published now. If the queue lacks these messages, as after a restore "
            f"from before the import, delete {self.file} to publish all again: run `{remove}`, and then the same "
            "command. If it only lacks the position, as after `rqfast imports forget` or a drop of the drained queue, "
            f"run the same command once with {skip}"
        )

    def _after_cut(self, earlier: EarlierLines, cut: bytes) -> list[Chunk]:
        """Do what --skip says about the last row, which has grown. Return it if the queue has passed it."""
        assert earlier.final is not None
        number = earlier.final[0]
        if self.skip == number or self.published != earlier.count:
            return []
        if self.skip != number - 1:
            raise GrownRow((number, cut, number, None))
        self.repeated = number
        self.lines, self.published, self._hash = number - 1, self.published - 1, earlier.hash_before
        if self.position is not None:
            self.position.move(self.published)
        return [(self.sent, [earlier.final])]

    def _warn(self, stored: int) -> None:
        if stored and self._current_target not in ("", self.target):
            print_error(
                f"skipping what {self.file} has published to {self.target}; to publish all of it to "
                f"{self._current_target}, use another file for --resume"
            )
        if stored < self.published:
            print_error(
                f"{self.file} counts {count(self.published, 'record')}, but the queue counts {stored:,}, as after a "
                "restore; continuing from there"
            )

    def _changed(self, cause: str) -> ConfigError:
        source = "the input" if self.source == "-" else self.source
        maybe = ", and maybe some of the next" if self.sent > self.lines else ""
        return ConfigError(
            f"{source} is not the file that {self.file} belongs to, because {cause} ({self.lines:,} {self._unit}s of "
            f"the old file were published{maybe}); to publish all of it, use another file for --resume, or "
            f"delete {self.file}"
        )

    def before_sending(self, last: int, lines: Sequence[Record], may_grow: bool = False) -> None:
        """Save that the next lines, up to number `last`, may be published from now on.

        Args:
            may_grow: The last one is left out, so that the next run accepts the rest of it.
        """
        if self.file is None:
            return
        if may_grow:
            self.before_sending(lines[-1][0] - 1, lines[:-1])
            lines = lines[-1:]
        self._read_hash.update(joined(lines))
        self._read_to = last
        if last > self.sent and not may_grow:
            self.sent, self.digest = last, self._read_hash.hexdigest()
            self._write()

    def on_line_fixed(self) -> None:
        """Allow the lines that were not published to change. The user will fix an invalid line."""
        self.sent, self.digest = self.lines, self._hash.hexdigest()
        if self.lines == 0:
            self.first = ""
        self._write()

    def save(self, last: int, lines: Sequence[Record]) -> None:
        """Save that the next lines, up to number `last`, were published."""
        self.lines = last
        self.published += len(lines)
        if self.file is None:
            return
        if last == self._read_to:
            self._hash = self._read_hash.copy()
        else:
            self._hash.update(joined(lines))
        self._write()

    def _write(self) -> None:
        if self.file is None or self.is_read_only:
            return
        if self.lines > self.sent:
            self.sent, self.digest = self.lines, self._hash.hexdigest()
        values = {name: getattr(self, name) for name in SAVED_FIELDS}
        with trying_to(f"write the file of --resume, {self.file}"):
            _replace(self.file, orjson.dumps(values))


def _replace(path: Path, data: bytes) -> None:
    """Give a file a new content. After an error or a crash, it has either the old or the new one."""
    new = path.with_name(path.name + ".new")
    try:
        with new.open("wb") as file:
            file.write(data)
            file.flush()
            sync_to_disk(file.fileno())
        os.replace(new, path)
    except OSError:
        with suppress(OSError):
            new.unlink()
        raise
    _sync_folder(path.parent)


def _sync_folder(folder: Path) -> None:
    """Make sure that a renamed file survives a crash of the machine. Windows has no call for that."""
    if sys.platform == "win32":
        return
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        sync_to_disk(descriptor)
    finally:
        os.close(descriptor)
