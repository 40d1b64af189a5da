"""A queue that rqfast and the legacy client share."""

from __future__ import annotations

import time
from collections.abc import Callable

from tests.support.backends import BEHIND_HUB
from tests.support.plain import Plain, open_plain
from tests.support.views import Database, QueueUnderTest


class MixedQueue(QueueUnderTest):
    """The default queue, opened by rqfast and the legacy client. Both are sync or async."""

    def __init__(self, engine: str, colour: str, database: Database) -> None:
        super().__init__(BEHIND_HUB.get(engine, engine), colour, database, None)
        self._plain: list[Plain] = []

    def open_plain(self, clock: Callable[[], float] = time.time) -> Plain:
        """A legacy client, closed when the test ends."""
        plain = open_plain(self.url, self.colour, clock)
        self._plain.append(plain)
        return plain

    def close(self) -> None:
        for plain in self._plain:
            plain.close()
        super().close()


def triggers(q: MixedQueue) -> int:
    query = (
        "SELECT count(*) FROM sqlite_master WHERE type='trigger' AND sql NOT LIKE '%INSTEAD OF%' "
        "AND name NOT LIKE '%tracebacks_drop' AND name NOT LIKE '%followers_lease' AND name NOT LIKE '%limit_ends'"
    )
    return int(q.sql(query)[0][0])
