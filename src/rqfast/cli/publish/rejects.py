"""The file of `rqfast publish --reject`, which gets the records that cannot be published."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Self

import orjson

from ...errors import ConfigError
from ...maintenance.disk_sync import sync_to_disk
from .file_errors import trying_to
from .reading.records import Record

START = b'{"line":'


class Rejects:
    """A file of JSON Lines with the place, the cause and the text of each bad record.

    It only grows. A run that is repeated or continued does not add a record twice.

    Attributes:
        count: How many records this run has saved.
    """

    def __init__(self, path: Path, others: tuple[Path | None, ...]) -> None:
        if any(other is not None and other.resolve() == path.resolve() for other in others):
            raise ConfigError(f"--reject needs a file of its own, but another option also names {path}")
        self.path = path
        self.count = 0
        self._known: set[int] = set()
        self._unsaved: list[bytes] = []
        self._is_cut = False
        self._writing = f"write the file of --reject, {path}"
        with trying_to(f"read the file of --reject, {path}"):
            self._is_file = path.is_file() or not path.exists()
            if path.is_file():
                self._read()
        with trying_to(self._writing):
            self._file = path.open("ab", buffering=0)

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
        with suppress(OSError):  # `save` has already made sure that the records are stored.
            self._file.close()

    def add(self, record: Record, cause: str) -> None:
        """Set a record aside until `save`. Bytes that are not UTF-8 are written as escapes."""
        number, text, line, _ = record
        place = {"line": line} if number == line else {"line": line, "record": number}
        cause = cause.encode(errors="backslashreplace").decode()
        entry = orjson.dumps(place | {"cause": cause, "text": text.decode(errors="backslashreplace")}) + b"\n"
        self._unsaved.append(entry)

    def save(self) -> None:
        """Make sure that the records survive a crash of the machine, before the progress passes them."""
        entries, self._unsaved = self._unsaved, []
        if not entries:
            return
        data = b"".join([entry for entry in entries if hash(entry) not in self._known])
        if data and self._is_cut:
            data, self._is_cut = b"\n" + data, False
        with trying_to(self._writing):
            self._append(data)
        self.count += len(entries)

    def _append(self, data: bytes) -> None:
        descriptor, written = self._file.fileno(), 0
        size = os.fstat(descriptor).st_size
        try:
            while written < len(data):
                written += os.write(descriptor, data[written:])
            if self._is_file:
                sync_to_disk(descriptor)
        except OSError:
            # Half an entry is not JSON, and the next run would trust a whole one that has not reached the disk.
            with suppress(OSError):
                if os.fstat(descriptor).st_size == size + written:  # Another import may share the file.
                    self._file.truncate(size)
            raise
