"""The queue on which a test runs commands."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import rqfast
from tests.support.views import long_timeout


@dataclass(frozen=True)
class Place:
    """An empty queue.

    Attributes:
        url, name: its database and its name.
        folder: the working folder of the test.
    """

    url: str
    name: str
    folder: Path

    @property
    def options(self) -> tuple[str, ...]:
        """The options that select this queue."""
        return "--url", self.url, "--queue", self.name

    def open(self) -> rqfast.Transport[Any]:
        """Open the queue."""
        return rqfast.connect(self.url, queue=self.name, **long_timeout(self.url))
