"""Waits for the reply to a request that is safe to repeat, while its node is silent.

The node may be dead, the reply may be lost, or the request may only be slow. So no copy is dropped for a new one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable
from typing import TYPE_CHECKING, Any, NamedTuple

from ...call_future import cancel_tasks
from .leader import lookup_pause
from .replies import ReplyKind, SendResult
from .retry import MAX_COPIES

if TYPE_CHECKING:
    from .http import RqliteClient

# Seconds between two copies to the same node. The time doubles with each.
FIRST_PATIENCE, LONGEST_PATIENCE = 1.0, 16.0
# After slow replies, the wait for the second copy is their duration times this factor.
PATIENCE_IN_REPLIES = 8
# A request that may be slow gets a second copy after this part of its time, in case it was quick and its reply is lost.
LAST_CHANCE = 0.95
NO_ANSWER = "no answer"
TOO_SLOW = "the node is up, but it did not finish this read in time; read less at once, or raise timeout="


class Patience:
    """How long a request waits before it is repeated. Copies only add to the work of a node that answers slowly."""

    def __init__(self) -> None:
        self._seconds = 0.0

    def answered(self, request: Repeatable, seconds: float) -> None:
        """Note how long the reply to a first copy took. A lost reply says nothing about the node."""
        if not request.may_be_slow:
            self._seconds = max(PATIENCE_IN_REPLIES * seconds, self._seconds / 2)

    def again_after(self, left: float, may_be_slow: bool) -> float:
        """Return the seconds until the second copy of a request that has `left` seconds."""
        wait = LAST_CHANCE * left if may_be_slow else min(self._seconds, left / 2, LONGEST_PATIENCE)
        return max(wait, FIRST_PATIENCE)


class Repeatable(NamedTuple):
    """A request that is safe to repeat.

    Attributes:
        deadline: returns when to give up, on the loop's clock.
        again_after: the seconds until the same node gets a second copy.
        may_be_slow: another node gets a copy only if this one answers nothing else either.
    """

    path: str
    body: bytes
    names: list[str]
    deadline: Callable[[], float]
    again_after: float
    may_be_slow: bool = False


class Copies:
    """The open copies of one request, each with its node. The first one was sent at `since`."""

    def __init__(
        self, client: RqliteClient, request: Repeatable, first: dict[asyncio.Task[SendResult], str], since: float
    ) -> None:
        self._client = client
        self._request = request
        self._open = first
        self._since = since
        self._patience = request.again_after
        self._again_at = since + request.again_after
        self._late_at = since + FIRST_PATIENCE if request.may_be_slow else self._again_at
        self._was_repeated = False
        self._is_node_up = False
        self._entry: asyncio.Task[None] | None = None

    @property
    def _node(self) -> str:
        return next(reversed(self._open.values()))

    async def first_reply(self) -> SendResult:
        """Return the first result that is final, or that of the last copy, or that none came by the deadline."""
        now, quiet = asyncio.get_running_loop().time, 0.0
        while True:
            wait = max(0.0, min(quiet, min(self._again_at, self._request.deadline()) - now()))
            done, _ = await asyncio.wait(self._open, timeout=wait, return_when=asyncio.FIRST_COMPLETED)
            for copy in done:
                result = copy.result()
                del self._open[copy]
                if result.kind is ReplyKind.APPLIED or result.error is not None or not self._open:
                    result.was_repeated = self._was_repeated
                    return result
            asked_at = now()
            if asked_at >= self._request.deadline():
                return self._no_reply()
            until = min(self._again_at, self._request.deadline())
            leader = await unless_answered(self._other_leader(), self._open, max(0.0, until - asked_at))
            quiet = lookup_pause(asked_at, self._since, now())
            if not any(copy.done() for copy in self._open) and now() < self._request.deadline():
                self._send_more(leader, now())
                self._end_stall(now())

    def _no_reply(self) -> SendResult:
        if self._is_node_up:
            return SendResult(ReplyKind.UNKNOWN, TOO_SLOW)
        for node in self._open.values():
            self._client.cluster.lost(node)
        return SendResult(ReplyKind.UNKNOWN, NO_ANSWER)

    def _end_stall(self, now: float) -> None:
        """Add an entry to the Raft log if a linearizable read is late.

        Such a read waits until the database has applied the last entry. The entry of a node that joins or leaves never
        reaches the database, so an idle cluster would answer none of these reads until its next write.
        """
        if self._entry is None and now >= self._late_at and "=linearizable" in self._request.path:
            self._entry = asyncio.create_task(self._client.add_log_entry(self._node))

    async def _other_leader(self) -> str | None:
        if self._request.may_be_slow:
            self._is_node_up = await self._client.is_answering(self._node)
        return None if self._is_node_up else await self._client.leaders.find(self._node)

    def _send_more(self, leader: str | None, now: float) -> None:
        """Send a copy to a new leader, or to the same node if it is time for that."""
        if now >= self._again_at:
            self._patience = max(self._patience, min(2 * self._patience, LONGEST_PATIENCE))
            self._again_at = now + self._patience
        elif leader is None or leader in self._open.values():
            return
        node = leader or self._node
        path, body, names = self._request[:3]
        self._open[self._client.start_attempt(node, path, body, names)] = node
        self._was_repeated = True
        if self._entry is not None:
            self._entry.cancel()
            self._entry = None
        if len(self._open) > MAX_COPIES:
            oldest = next(iter(self._open))
            del self._open[oldest]
            oldest.cancel()

    async def close(self) -> None:
        """Drop the copies that are still open."""
        await cancel_tasks(*self._open, self._entry)


async def unless_answered(
    asking: Coroutine[Any, Any, str | None], copies: Iterable[asyncio.Task[SendResult]], seconds: float | None = None
) -> str | None:
    """Return the result of `asking`, or None once a copy has a reply. A slow lookup must not delay that reply."""
    asked = asyncio.ensure_future(asking)
    try:
        await asyncio.wait([asked, *copies], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
        return asked.result() if asked.done() and not any(copy.done() for copy in copies) else None
    finally:
        asked.cancel()
