"""Read a file or stdin as blocks of UTF-8, whatever its compression and encoding."""

from __future__ import annotations

import codecs
import gzip
import io
import os
import re
import select
import stat
import sys
import tempfile
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cached_property
from itertools import chain
from pathlib import Path
from typing import IO, Any, Literal, Self

from ....errors import ConfigError, RqfastError
from ..file_errors import TEMPORARY, FileError, trying_to

BLOCK_SIZE = 1 << 20
# How long a pipe can be empty before its block ends, in seconds. Small blocks would need many commits.
PIPE_WAIT = 0.002
MAX_PIPE_READS = 256
# A byte order mark, or the zeros of a first character from ASCII.
ENCODINGS = {
    rb"\xef\xbb\xbf": "utf-8",
    rb"\xff\xfe\0\0|[^\0]\0\0\0": "utf-32-le",
    rb"\0\0\xfe\xff|\0\0\0[^\0]": "utf-32-be",
    rb"\xff\xfe|[^\0]\0": "utf-16-le",
    rb"\xfe\xff|\0[^\0]": "utf-16-be",
}
NOT_TEXT = {
    rb"PK\x03\x04|\xd0\xcf\x11\xe0": "is a spreadsheet or a ZIP archive; save it as CSV, or unpack it",
    rb"BZh\d1AY|\xfd7zXZ|\x28\xb5\x2f\xfd|\x1f\x8b": "has a compression other than plain gzip; unpack it",
    rb"SQLite format 3\0": "is a SQLite file; export it as CSV or JSON Lines",
    rb"ORC[\0-\x08\x0e-\x1f]|Obj\x01": "is a binary file, ORC or Avro; convert it to Parquet, CSV or JSON Lines",
}
TABLES: dict[bytes, Literal["parquet", "feather"]] = {
    rb"PAR[1E][\0-\x08\x15]": "parquet",
    rb"ARROW1\0|FEA1\0|\xff\xff\xff\xff": "feather",
}
# This many bytes tell these formats apart. A pipe is not asked for more than one line.
START_SIZE = 8

# Bytes that cannot be decoded become invalid UTF-8. The reader of the format then reports their line.
codecs.register_error("rqfast.mark", lambda error: ("\udcff", getattr(error, "end", 0)))


class CorruptInput(RqfastError):
    """A file cannot be unpacked, usually because it is damaged or incomplete. `advice` goes before how to continue."""

    def __init__(self, message: str, advice: str = "get the complete file and ") -> None:
        super().__init__(message)
        self.advice = advice


class Source:
    """A file or stdin.

    Attributes:
        name: The path of the file, or "-" for stdin.
        size: The size of the file in bytes. None if it is unknown.
        label: What errors call it.
        is_pipe: Whether it cannot be read again.
        is_cut: Whether the text has ended, and without a line end.
    """

    def __init__(self, file: Path | None, encoding: str | None) -> None:
        self.name = "-" if file is None else os.fspath(file.absolute())
        self._reading = "read stdin" if file is None else f"read the file of --file, {file}"
        if file is None and sys.stdin is None:
            raise ConfigError("stdin is closed; pass the input through a pipe, or name it with --file")
        with trying_to(self._reading):
            self.size = file.stat().st_size or None if file is not None and file.is_file() else None
            raw: Any = sys.stdin.buffer if file is None else _open(file)
        self.label = "the input" if file is None else self.name
        self._encoding = encoding
        self._raw: Any = raw if hasattr(raw, "peek") else io.BufferedReader(raw)
        self.is_pipe = _is_pipe(raw)
        self.is_cut = False
        self._rest = self._unpacked()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self.name != "-":
            self._raw.close()

    @property
    def position(self) -> int | None:
        """How much of `size` was read."""
        return None if self.size is None else int(self._raw.tell())

    @cached_property
    def _start(self) -> bytes:
        start = b""
        while len(start) < (4 if b"\n" in start else START_SIZE) and (more := next(self._rest, b"")):
            start += more
        return start

    @property
    def table_format(self) -> Literal["parquet", "feather"] | None:
        """The format if the input is a binary table."""
        return next((name for pattern, name in TABLES.items() if re.match(pattern, self._start)), None)

    @contextmanager
    def seekable(self) -> Iterator[IO[bytes]]:
        """Provide the input as a file, for a format that is not read from start to end."""
        start = self._start
        if not self.is_pipe and self._raw.seek(0) == 0 and self._raw.peek(1)[:1] == start[:1]:
            yield self._raw
            return
        if not self.is_pipe:
            start, self._rest = b"", self._unpacked()
        with trying_to(TEMPORARY), tempfile.TemporaryFile() as copy:
            copy.writelines(chain([start], self._rest))
            copy.seek(0)
            yield copy

    def blocks(self) -> Iterator[bytes]:
        """Yield the text as it arrives. No block ends between CR and LF.

        Raises:
            CorruptInput: The file is damaged or incomplete. The text before the damage was yielded.
        """
        held = text = b""
        for block in self._decoded():
            text = held + block
            end = max(len(text.rstrip(b"\r")), len(text) - 2)
            held = text[end:]
            if end:
                yield text[:end]
        self.is_cut = not text.rstrip(b" \t\x1a").endswith((b"\n", b"\r"))
        if held:
            yield held

    def _decoded(self) -> Iterator[bytes]:
        rest, start = self._rest, self._start
        if self.table_format is not None:
            raise ConfigError(f"{self.label} is a binary file in the format {self.table_format}, not text")
        for pattern, cause in NOT_TEXT.items():
            if re.match(pattern, start):
                raise ConfigError(f"{self.label} {cause}")
        found = next((name for pattern, name in ENCODINGS.items() if re.match(pattern, start)), None)
        encoding = codecs.lookup(self._encoding or found or "utf-8").name
        if found and start.startswith("\ufeff".encode(found)):
            encoding, start = found, start.removeprefix("\ufeff".encode(found))
        elif encoding in ("utf-16", "utf-32"):
            encoding = found or f"{encoding}-le"
        if encoding == "utf-8":
            yield from chain([start], rest)
        else:
            for text in codecs.iterdecode(chain([start], rest), encoding, "rqfast.mark"):
                yield text.encode(errors="surrogatepass")

    def _unpacked(self) -> Iterator[bytes]:
        with trying_to(self._reading):
            is_gzip = self._raw.peek(1).startswith(b"\x1f") or self.name.lower().endswith(".gz")
        file = gzip.GzipFile(fileobj=self._raw) if is_gzip else self._raw
        block, reads = bytearray(), 0
        failure: RqfastError | None = None
        try:
            while data := file.read1(BLOCK_SIZE - len(block)):
                block += data
                reads += 1
                if len(block) == BLOCK_SIZE or reads == MAX_PIPE_READS or not self._has_more():
                    yield bytes(block)
                    block, reads = bytearray(), 0
        except EOFError:
            failure = CorruptInput(f"{self.label} is incomplete: the compressed data ends too early")
        except (zlib.error, gzip.BadGzipFile) as error:
            failure = CorruptInput(f"{self.label} is damaged or not a gzip file: {error}")
        except OSError as error:
            failure = FileError(self._reading, error)
        if block:
            yield bytes(block)
        if failure:
            raise failure

    def _has_more(self) -> bool:
        """Return True if the next read does not have to wait."""
        if self.size is not None or (sys.platform != "win32" and self._raw.seekable()):
            return True
        return sys.platform != "win32" and bool(select.select([self._raw], [], [], PIPE_WAIT)[0])


def _is_pipe(raw: Any) -> bool:
    try:
        # Windows calls its pipes seekable.
        return not stat.S_ISREG(os.fstat(raw.fileno()).st_mode)
    except OSError:
        return not raw.seekable()


def _open(file: Path) -> Any:
    try:
        return file.open("rb")
    except FileNotFoundError as error:
        raise ConfigError(f"the file {file} does not exist") from error
    except IsADirectoryError as error:
        raise ConfigError(f"{file} is a folder, not a file") from error
