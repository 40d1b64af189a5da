"""The file of `rqfast publish --reject`, which gets the records that cannot be published."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Self

import orjson

from ...errors import ConfigError
from .reading.records import Record

START = b'{"line":'


class Rejects:
    """A file of JSON Lines with the place, the cause and the text of each bad record.

    It only grows. A run that is repeated or continued does not add a record twice.

    Attributes:
        count: How many records this run has set aside.
    """

    def __init__(self, path: Path, others: tuple[Path | None, ...]) -> None:
        if any(other is not None and other.resolve() == path.resolve() for other in others):
            raise ConfigError(f"--reject needs a file of its own, but another option also names {path}")
        self.path = path
        self.count = 0
        self._known: set[int] = set()
        self._is_saved = True
        self._is_file = path.is_file() or not path.exists()
        self._is_cut = False
        if path.is_file():
            self._read()
        try:
            self._file = path.open("ab")
        except OSError as error:
            raise ConfigError(f"cannot write the file of --reject, {path}: {error.strerror}") from error

    def _read(self) -> None:
        with self.path.open("rb") as file:
            start = file.read(100)
            if not (START.startswith(start) or (start.startswith(START) and b',"cause":' in start)):
                raise ConfigError(f"{self.path} was not written by --reject; name another file")
            file.seek(0)
            for line in file:
                self._known.add(hash(line))
                self._is_cut = not line.endswith(b"\n")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()

    def add(self, record: Record, cause: str) -> None:
        """Set a record aside. Bytes that are not UTF-8 are written as escapes."""
        number, text, line, _ = record
        place = {"line": line} if number == line else {"line": line, "record": number}
        cause = cause.encode(errors="backslashreplace").decode()
        entry = orjson.dumps(place | {"cause": cause, "text": text.decode(errors="backslashreplace")}) + b"\n"
        self.count += 1
        if hash(entry) not in self._known:
            self._file.write(b"\n" * self._is_cut + entry)
            self._file.flush()
            self._is_cut = self._is_saved = False

    def save(self) -> None:
        """Make sure that the records survive a crash of the machine, before the progress passes them."""
        if not self._is_saved and self._is_file:
            os.fsync(self._file.fileno())
        self._is_saved = True
