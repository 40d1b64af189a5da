"""Waits for the reply to a read or a write, and says when and where to send it again.

A request is *silent* while it has no reply and its bytes do not move. Its node may be dead, the way there may be
broken, or the request may only be slow. So a new copy takes a new connection, and the others stay open.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any

from ....call_future import cancel_tasks
from .connector import ask_again
from .leader import ASK_EVERY, ASK_EVERY_LATER, next_lookup
from .post import Post
from .replies import ReplyKind, SendResult

if TYPE_CHECKING:
    from .client import RqliteClient

MAX_COPIES = 4
# Seconds without a reply before the client looks for another leader.
SILENCE_TIMEOUT = 0.5
# How long it can take to ask two nodes whether they are up.
NODE_CHECK_SECONDS = 1.5
# A transfer may pause for this many seconds, as after a lost packet, or for half of `timeout`.
MAX_PAUSE = 2.0
# How long one transfer or one request that is safe to repeat may take, in seconds.
MAX_WAIT = 3600.0
SLOW_LINK = "the link is too slow for this much data; raise timeout=, or transfer less at once"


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
        self._now = asyncio.get_running_loop().time
        self._since = self._lookup_at = self._arrives_at = self._moved_at = -math.inf
        self._upload = 0.0
        self._transfer_until = math.inf
        # The addresses of each node's name when its silence began.
        self._addresses: dict[str, set[str]] = {}

    @property
    def node(self) -> str:
        """The node of the last copy."""
        return next(reversed(self.posts.values())).node

    def expect_reply(self, since: float, upload: float = 0.0) -> None:
        """Start the time until the next copy. A proxy or the system may hide `upload` seconds of progress."""
        self._upload, self._arrives_at = upload, since + upload
        self.again_at = self._arrives_at + self._patience
        self._patience = min(2 * self._patience, self._max_patience)

    def hurry(self) -> None:
        """Send the next copy at once and further ones soon, even during a transfer."""
        self.again_at = self._transfer_until = self._moved_at = -math.inf
        self._patience, self._max_patience = ASK_EVERY, ASK_EVERY_LATER

    def moved_at(self) -> float:
        """Return when a copy last made progress. Only the calls of this method notice progress."""
        now = self._now()
        if now < self._transfer_until and [post for post in self.posts.values() if post.has_moved()]:
            self._moved_at, self._transfer_until = now, min(self._transfer_until, now + MAX_WAIT)
            if not self.receiving():
                self.again_at = max(self.again_at, now + self._upload)
        return self._moved_at

    def is_moving(self) -> bool:
        return self._now() - self.moved_at() < min(MAX_PAUSE, self._client.timeout / 2)

    def receiving(self) -> list[Post]:
        """Return the copies whose reply has begun but not ended."""
        return [post for post in self.posts.values() if post.received and not post.is_answered]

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

    def surplus(self) -> list[Post]:
        """Return the oldest copies if there are too many."""
        return list(self.posts.values())[:-MAX_COPIES]

    def drop(self, posts: list[Post]) -> None:
        """Close these copies."""
        for task in [task for task, post in self.posts.items() if post in posts]:
            del self.posts[task]
            task.cancel()

    def finished(self) -> asyncio.Task[SendResult] | None:
        """Return the task of a copy that has a result."""
        return next((task for task in self.posts if task.done()), None)

    def begin_wait(self, since: float, quiet: float) -> None:
        """Let `next_result` look for another leader after `quiet` seconds. The silence began at `since`."""
        self._since, self._lookup_at = since, self._now() + quiet

    async def next_result(
        self,
        find_leader: Callable[[str], Awaitable[str | None]],
        on_wait: Callable[[str | None], None],
        deadline: Callable[[], float],
    ) -> tuple[Post, SendResult] | None:
        """Wait until a copy ends, and return it with its result.

        Args:
            find_leader: gets the silent node, and returns another leader or None.
            on_wait: is called several times a second, with the node that must get a copy now or with None.
            deadline: returns a time on the loop's clock. If no copy has ended by then, the result is None.
        """
        while (task := self.finished()) is None:
            if self._now() >= deadline():
                return None
            leader = None
            if not self.is_moving() and (asked_at := self._now()) >= self._lookup_at:
                self._lookup_at = next_lookup(asked_at, self._since)
                leader = await self._unless_answered(self._find(find_leader), min(self.again_at, deadline()))
            if self.finished() is None and self._now() < deadline():
                on_wait(self._next_node(leader))
                until = math.inf if self.is_moving() else min(self._lookup_at, self.again_at)
                await self._wait(min(until, deadline(), self._now() + ASK_EVERY))
        return self.posts.pop(task), task.result()

    async def _find(self, find_leader: Callable[[str], Awaitable[str | None]]) -> str | None:
        """Look for another node. Without discovery, stop waiting for an upload whose own node has gone silent."""
        node = self.node
        other = await find_leader(node)
        is_long_wait = min(self._arrives_at, self.again_at) > self._now() + NODE_CHECK_SECONDS
        is_guess = not self._client.cluster.discover and other != node
        # Ask the other node first. If it does not answer either, the upload may be filling a slow link.
        if other and is_guess and is_long_wait and await self._answers(other) and not await self._answers(node):
            self._arrives_at = -math.inf
        return other

    async def _answers(self, node: str) -> bool:
        result = await self._client.ask_leader(node)
        return not result.unreachable and result.kind is not ReplyKind.UNKNOWN

    def _next_node(self, leader: str | None) -> str | None:
        """Return the node that must get a copy now, if there is one."""
        if self.is_moving():
            return None
        node, now = leader or self.node, self._now()
        if any(post.node == node and post.peer is None for post in self.posts.values()):
            # An earlier copy is still connecting to this node, under its own timeout. Delay the next copy, because more
            # handshakes would only slow each other down.
            self.again_at = max(self.again_at, now + ASK_EVERY)
        is_elsewhere = all(post.node != node for post in self.posts.values())
        # Without discovery, the other node is only the next address in the URL, not a known leader. That guess is not
        # worth a second upload while the first may still be running.
        has_other_way = is_elsewhere and (self._client.cluster.discover or now >= self._arrives_at + SILENCE_TIMEOUT)
        if not (self._has_new_address(node) or has_other_way or now >= self.again_at):
            return None
        self.distrust()
        return node

    def _has_new_address(self, node: str) -> bool:
        """Return True if the node's name has got a new IP address during the silence.

        This happens only once for each node. Some name servers change every answer, and each change would cost a copy.
        """
        if self._now() < self._arrives_at + SILENCE_TIMEOUT:
            return False
        addresses = ask_again(node)
        earlier = self._addresses.setdefault(node, addresses)
        if not earlier or addresses <= earlier:
            return False
        earlier.clear()
        return True

    def distrust(self) -> None:
        """Let later requests avoid the ways on which the copies are silent."""
        for post in self.posts.values():
            self._client.distrust(post.node, post.peer)

    async def _wait(self, until: float, *others: asyncio.Future[str | None]) -> bool:
        """Wait until a copy or one of the `others` ends. Return whether a copy has."""
        tasks: list[asyncio.Future[Any]] = [*others, *self.posts]
        await asyncio.wait(tasks, timeout=max(0.0, until - self._now()), return_when=asyncio.FIRST_COMPLETED)
        return self.finished() is not None

    async def _unless_answered(self, lookup: Awaitable[str | None], until: float) -> str | None:
        """Return the result of a lookup, or None once a copy has a reply. A slow lookup must not delay that reply."""
        asked = asyncio.ensure_future(lookup)
        try:
            return asked.result() if not await self._wait(until, asked) and asked.done() else None
        finally:
            asked.cancel()

    async def close(self, *others: asyncio.Task[None] | None) -> None:
        """Drop the copies that are still open, and cancel these tasks too."""
        posts, self.posts = self.posts, {}
        await cancel_tasks(*posts, *others)
