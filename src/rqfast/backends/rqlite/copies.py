"""Waits for the reply to a read or a write, and says when and where to send it again.

If a node is silent, it may be dead, the reply may be lost, or the request may only be slow. So a new copy joins the
open ones, and the first reply counts.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from ...call_future import cancel_tasks
from .leader import lookup_pause
from .post import Post
from .replies import SendResult

if TYPE_CHECKING:
    from .http import RqliteClient

MAX_COPIES = 4
# Seconds without a reply before the client looks for another leader.
SILENCE_TIMEOUT = 0.5


class Copies:
    """The open copies of one request.

    Args:
        patience: the seconds until the same node gets a second copy. They double with each, up to `max_patience`.

    Attributes:
        posts: each copy by the task that returns its result, the oldest first.
        again_at: when the same node gets another copy, on the loop's clock.
    """

    def __init__(self, client: RqliteClient, patience: float, max_patience: float) -> None:
        self._client = client
        self._patience, self._max_patience = patience, max(patience, max_patience)
        self.posts: dict[asyncio.Task[SendResult], Post] = {}
        self.again_at: float = -math.inf
        self._since, self._quiet = -math.inf, 0.0

    @property
    def node(self) -> str:
        """The node of the last copy."""
        return next(reversed(self.posts.values())).node

    def expect_reply(self, since: float) -> None:
        """Start the time until the next copy."""
        self.again_at = since + self._patience
        self._patience = min(2 * self._patience, self._max_patience)

    async def send_first(self, post: Post, names: list[str], quiet: float = SILENCE_TIMEOUT) -> SendResult | None:
        """Send the only copy. If its result comes within `quiet` seconds, it needs no task. Otherwise return None."""
        sent = await self._client.attempt(post, names, quiet)
        if isinstance(sent, SendResult):
            return sent
        self.posts[sent] = post
        return None

    def start(self, post: Post, names: list[str]) -> asyncio.Task[SendResult]:
        """Send a copy in a task."""
        task = self._client.start_attempt(post, names)
        self.posts[task] = post
        return task

    def drop_surplus(self) -> Post | None:
        """Close and return the oldest copy if there are too many."""
        if len(self.posts) <= MAX_COPIES:
            return None
        oldest = next(iter(self.posts))
        oldest.cancel()
        return self.posts.pop(oldest)

    def finished(self) -> asyncio.Task[SendResult] | None:
        """Return the task of a copy that has a result."""
        return next((task for task in self.posts if task.done()), None)

    def begin_wait(self, since: float, quiet: float) -> None:
        """Let `next_result` look for another leader after `quiet` seconds. The silence began at `since`."""
        self._since, self._quiet = since, quiet

    async def next_result(
        self,
        find_leader: Callable[[str], Awaitable[str | None]],
        on_silence: Callable[[str | None], None],
        deadline: Callable[[], float] | None = None,
    ) -> tuple[Post, SendResult]:
        """Wait until a copy ends, and return it with its result.

        Args:
            find_leader: gets the silent node, and returns another leader or None.
            on_silence: is called after each lookup, with the node that must get a copy now or with None.

        Raises:
            TimeoutError: no copy has ended by `deadline`, which returns a time on the loop's clock.
        """
        now = asyncio.get_running_loop().time

        def time_left() -> float:
            return math.inf if deadline is None else max(0.0, min(self.again_at, deadline()) - now())

        def is_over() -> bool:
            return deadline is not None and now() >= deadline()

        while (task := self.finished()) is None:
            if self._quiet >= 0 and await self._wait(min(self._quiet, time_left())):
                continue
            if is_over():
                raise TimeoutError
            asked_at = now()
            leader = await self._unless_answered(find_leader(self.node), time_left())
            self._quiet = lookup_pause(asked_at, self._since, now())
            if self.finished() is None and not is_over():
                is_elsewhere = leader is not None and all(post.node != leader for post in self.posts.values())
                on_silence((leader or self.node) if is_elsewhere or now() >= self.again_at else None)
            elif deadline is not None and self.finished() is not None:
                await self._wait(min(self._quiet, time_left()))
        return self.posts.pop(task), task.result()

    async def _wait(self, seconds: float, *others: asyncio.Future[str | None]) -> bool:
        """Wait until a copy or one of the `others` ends. Return whether a copy has."""
        timeout = None if seconds == math.inf else seconds
        tasks: list[asyncio.Future[Any]] = [*others, *self.posts]
        await asyncio.wait(tasks, timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
        return self.finished() is not None

    async def _unless_answered(self, lookup: Awaitable[str | None], seconds: float) -> str | None:
        """Return the result of a lookup, or None once a copy has a reply. A slow lookup must not delay that reply."""
        asked = asyncio.ensure_future(lookup)
        try:
            return asked.result() if not await self._wait(seconds, asked) and asked.done() else None
        finally:
            asked.cancel()

    async def close(self, *others: asyncio.Task[None] | None) -> None:
        """Drop the copies that are still open, and cancel these tasks too."""
        posts, self.posts = self.posts, {}
        await cancel_tasks(*posts, *others)
