"""Remember how far an input was published, and notice if that part has changed."""

from __future__ import annotations

import hashlib
import os
import secrets
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import chain, islice
from pathlib import Path
from typing import Any, Self

import orjson

from ...errors import ConfigError
from ..common.console import print_error
from .reading.reader import Reader
from .reading.records import Chunk, Record

SAVED_FIELDS = {
    "source": str,
    "run": str,
    "lines": int,
    "published": int,
    "first": str,
    "sent": int,
    "digest": str,
    "target": str,
}


@dataclass(slots=True)
class Checkpoint:
    """How far the input was published. With `--resume`, this is saved in a file.

    Attributes:
        file: The file of `--resume`, or None.
        source: The path of the input, or "-" for stdin.
        run: The start of the deduplication ids of this run.
        lines: The number of lines that were published. In a JSON array, each record counts as a line.
        published: The number of messages that were published, in all attempts.
        first: A hash of the first line, which shows that the input is still the same file. "" while it may change.
        sent: The number of lines that may have been published. Their deduplication ids would hide other lines.
        digest: A hash of these lines. "" in the files of older versions.
        target: The queue and the database that got the first lines. "" in the files of older versions.
        is_read_only: The file is never written, as in a dry run.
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
    _unit: str = field(default="line", init=False)
    # The hash of the lines that were published.
    _hash: Any = field(default_factory=hashlib.sha256, init=False)

    @classmethod
    def load(cls, file: Path | None, source: str) -> Self:
        """Return the saved progress, or a new one if there is no file.

        Raises:
            ConfigError: The file has another content, or belongs to another input.
        """
        if file is None or not file.exists():
            return cls(file, source)
        try:
            saved = cls(file, **orjson.loads(file.read_bytes()))
            for name, kind in SAVED_FIELDS.items():
                if type(getattr(saved, name)) is not kind:
                    raise TypeError(f"{name} must be of type {kind.__name__}")
        except (ValueError, TypeError) as error:
            raise ConfigError(f"{file} was not written by --resume: {error}") from error
        if saved.source != source:
            raise ConfigError(f"{file} belongs to {saved.source}, not {source}; use another file for --resume")
        return saved

    def check_target(self, target: str) -> None:
        """Warn if the earlier lines went elsewhere. This is no error, because a queue can move or get a new address."""
        if not self.lines or not self.target:
            self.target = target
        elif target != self.target:
            print_error(
                f"skipping what {self.file} has published to {self.target}; to publish all of it to {target}, use "
                "another file for --resume"
            )

    def remaining(self, reader: Reader, most: int) -> Iterator[Chunk]:
        """Yield the lines that are not published yet, in chunks of at most `most`.

        Raises:
            ConfigError: The lines of earlier runs have changed. Nothing was yielded.
        """
        if self.file is None:
            yield from reader.chunks(self.lines, most)
            return
        chunks = reader.chunks(0, most)
        start = list(islice(chunks, 1))
        self._unit = reader.unit
        first = b"".join(text for _, records in start for number, text, _, _ in records[:1] if number == 1)
        digest = hashlib.sha256(first).hexdigest()[:16]
        if self.first not in ("", digest):
            raise self._changed(f"its first {self._unit} differs")
        self.first = digest if first else ""  # An empty file can still grow.
        chunks = chain(start, chunks)
        ahead = self._check(chunks) if self.lines or self.sent else []
        self._write()
        yield from ahead
        yield from chunks

    def _check(self, chunks: Iterator[Chunk]) -> list[Chunk]:
        """Read and compare the lines of earlier runs. Return the chunks that were read beyond the published lines."""
        end = max(self.sent, self.lines)
        ahead: list[Chunk] = []
        messages = 0
        for last, lines in chunks:
            done = [line for line in lines if line[0] <= self.lines]
            self._hash.update(_joined(done))
            messages += len(done)
            if last > self.lines:
                ahead.append((last, lines[len(done) :]))
            if last >= end:
                break
        else:
            raise self._changed(f"it has fewer than {end:,} {self._unit}s")
        digest = self._digest_with(line for _, lines in ahead for line in lines if line[0] <= end)
        is_same = digest == self.digest if self.digest else messages == self.published
        if not is_same:
            raise self._changed(f"its first {end:,} {self._unit}s have changed")
        if not self.digest:
            print_error(
                f"{self.file} is from an older version, so only the first line and the number of lines could be "
                f"compared; continuing after line {self.lines:,}"
            )
        self.sent, self.digest = end, digest
        return ahead

    def _changed(self, cause: str) -> ConfigError:
        source = "the input" if self.source == "-" else self.source
        maybe = ", and maybe some of the next" if self.sent > self.lines else ""
        return ConfigError(
            f"{source} is not the file that {self.file} belongs to, because {cause} ({self.lines:,} {self._unit}s of "
            f"the old file were published{maybe}); to publish all of it, use another file for --resume, or "
            f"delete {self.file}"
        )

    def _digest_with(self, lines: Iterable[Record]) -> str:
        """Return the hash of the published lines followed by these."""
        both = self._hash.copy()
        both.update(_joined(lines))
        return str(both.hexdigest())

    def before_sending(self, last: int, lines: Sequence[Record]) -> None:
        """Save that the next lines, up to number `last`, may be published from now on."""
        if self.file is not None and last > self.sent:
            self.sent, self.digest = last, self._digest_with(lines)
            self._write()

    def on_line_fixed(self) -> None:
        """Allow the lines that were not published to change. The user will fix an invalid line."""
        self.sent, self.digest = self.lines, self._digest_with(())
        if self.lines == 0:
            self.first = ""
        self._write()

    def save(self, last: int, lines: Sequence[Record]) -> None:
        """Save that the next lines, up to number `last`, were published."""
        self.lines = last
        self.published += len(lines)
        if self.file is not None:
            self._hash.update(_joined(lines))
            self._write()

    def _write(self) -> None:
        if self.file is None or self.is_read_only:
            return
        values = {name: getattr(self, name) for name in SAVED_FIELDS}
        new = self.file.with_name(self.file.name + ".new")
        with new.open("wb") as file:
            file.write(orjson.dumps(values))
            file.flush()
            os.fsync(file.fileno())
        os.replace(new, self.file)
        _sync_folder(self.file.parent)


def _joined(lines: Iterable[Record]) -> bytes:
    return b"".join([b"%d %b\n" % (number, text) for number, text, _, _ in lines])


def _sync_folder(folder: Path) -> None:
    """Make sure that a renamed file survives a crash of the machine. Windows has no call for that."""
    if sys.platform == "win32":
        return
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
