"""The messages of the demo: a file of JSON lines, by default 20,000 flights."""

from __future__ import annotations

import gzip
import zlib
from collections.abc import Iterator
from importlib.resources import files
from pathlib import Path
from typing import Any

import orjson

from ..texts.extras import missing_data
from .errors import SoakError
from .recorder import Item

FLIGHTS = "flights-20k.jsonl.gz"
GZIP_MAGIC = b"\x1f\x8b"


class MessageFile:
    """A file of JSON objects, one per line. The whole file is checked first, and empty lines are ignored.

    Args:
        path: a plain or gzipped file, or None for the flights.
        field: the field that contains the group.

    Attributes:
        count: the number of messages.

    Raises:
        SoakError: The file is empty or damaged, or a line is not an object with this field.
        OSError: The file cannot be read.
    """

    def __init__(self, path: Path | None, field: str) -> None:
        self._file = files("rqfast.soak").joinpath(FLIGHTS) if path is None else path
        if path is None and not self._file.is_file():
            raise SoakError(missing_data([f"soak/{FLIGHTS}"]))
        self._field = field
        self.name: str = FLIGHTS if path is None else str(path)
        self.count: int = sum(1 for _ in self.items())
        if not self.count:
            raise SoakError(f"{self.name} is empty")

    def items(self) -> Iterator[Item]:
        """Read the messages. Each is named after its line."""
        try:
            with self._file.open("rb") as file:
                is_gzip = file.read(2) == GZIP_MAGIC
                file.seek(0)
                for number, line in enumerate(gzip.GzipFile(fileobj=file) if is_gzip else file, 1):
                    if not line.isspace():
                        yield Item(f"line {number}", self._group(line, number), line.strip())
        except (EOFError, zlib.error) as error:
            raise SoakError(f"{self.name} is damaged: {error}") from error

    def _group(self, line: bytes, number: int) -> str:
        place = f"{self.name}, line {number}"
        try:
            value: Any = orjson.loads(line)
        except ValueError as error:
            raise SoakError(f"{place}: invalid JSON: {error}") from error
        if not isinstance(value, dict):
            raise SoakError(f"{place}: must be a JSON object")
        group = value.get(self._field)
        if group is None or group == "" or isinstance(group, dict | list):
            raise SoakError(f"{place}: no group in field {self._field!r}; the fields are {', '.join(value)}")
        return group if isinstance(group, str) else orjson.dumps(group).decode()
