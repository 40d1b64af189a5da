"""The queue's side of `--resume`. It is the position of `publish_many(resume=)`, which commits with the messages."""

import secrets
from collections.abc import Callable
from typing import Any

from ..._core import Bookmark
from ...dispatch.producers.publish_many import another_import
from ...errors import StatementError
from ...transport.sync import Transport

# This is more than the requests that a killed run can have left in flight.
MAX_TRIES = 10


class Position:
    """The number of records that a queue has of an import, with the rejected ones.

    Attributes:
        bookmark: Moves the position with the rows of a stream.
    """

    def __init__(self, transport: Transport[Any], name: str) -> None:
        self._transport = transport
        self._read = transport._operations.read_bookmark(name)
        self.bookmark: Bookmark = transport._operations.bookmark(name)

    def take_over(self, choose: Callable[[int | None], int | None]) -> int | None:
        """Continue an import at the position that `choose` returns, if any. It gets the stored position, or None."""
        for _ in range(MAX_TRIES):
            self.bookmark = self._transport._read(self._read)
            position = choose(self.bookmark.skipped if self.bookmark.exists else None)
            if position is None or self._try_move(position):
                return position
        raise another_import(self.bookmark.name)

    def move(self, position: int) -> None:
        """Store a position without messages."""
        if not self._try_move(position):
            raise another_import(self.bookmark.name)

    def _try_move(self, position: int) -> bool:
        # With a new digest, the queue refuses the requests of a killed run that arrive late.
        self.bookmark.seek(position, secrets.randbits(64))
        write = self.bookmark.save()
        try:
            self._transport._run(write, write)
        except StatementError as error:
            if not self.bookmark.has_moved(error):
                raise
            return False
        return True
