"""Sends a request that is safe to repeat, such as a read, until one of its copies has a result."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .copies import SILENCE_TIMEOUT, SLOW_LINK, Copies
from .replies import ReplyKind, SendResult

if TYPE_CHECKING:
    from .client import RqliteClient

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

    def answered(self, seconds: float, may_be_slow: bool) -> None:
        """Note how long the reply to a first copy took. A lost reply says nothing about the node."""
        if not may_be_slow:
            self._seconds = max(PATIENCE_IN_REPLIES * seconds, self._seconds / 2)

    def again_after(self, left: float, may_be_slow: bool) -> float:
        """Return the seconds until the second copy of a request that has `left` seconds."""
        wait = LAST_CHANCE * left if may_be_slow else min(self._seconds, left / 2, LONGEST_PATIENCE)
        return max(wait, FIRST_PATIENCE)


@dataclass(eq=False)
class Repeatable:
    """A request that is safe to repeat.

    Attributes:
        deadline: returns when to give up, on the loop's clock.
        again_after: the seconds until the same node gets a second copy.
        may_be_slow: another node gets a copy only if this one answers nothing else either.
    """

    client: RqliteClient
    path: str
    body: bytes
    names: list[str]
    deadline: Callable[[], float]
    again_after: float
    may_be_slow: bool = False

    def __post_init__(self) -> None:
        self._now = asyncio.get_running_loop().time
        self._since, self._began = self._now(), time.monotonic()
        self._copies = Copies(self.client, self.again_after, LONGEST_PATIENCE)
        self._was_repeated = self._is_node_up = False
        self._entry: asyncio.Task[None] | None = None

    async def send(self, node: str) -> SendResult:
        """Return the first result that is final, or that of the last copy, or that none came by the deadline."""
        client, copies, since = self.client, self._copies, self._since
        quiet = min(SILENCE_TIMEOUT, max(0.05, self.deadline() - since))
        result = await copies.send_first(client.new_post(node, self.path, self.body), self.names, quiet)
        if self.path.startswith("/db/execute"):
            client.write_seconds = self._now() - since
        if result is not None:
            client.patience.answered(self._now() - since, self.may_be_slow)
            return result
        [first] = copies.posts
        try:
            result = await self._wait()
            if first.done() and result.kind is ReplyKind.APPLIED:
                client.patience.answered(self._now() - since, self.may_be_slow)
            return result
        finally:
            await copies.close(self._entry)

    async def _wait(self) -> SendResult:
        copies = self._copies
        copies.expect_reply(self._since)
        copies.begin_wait(self._since, 0.0)
        text = NO_ANSWER
        while True:
            ended = await copies.next_result(self._other_leader, self._on_wait, self.deadline)
            if ended is None:
                return self._no_reply(text)
            _, result = ended
            if result.kind is ReplyKind.APPLIED or result.error is not None or not copies.posts:
                result.was_repeated = self._was_repeated
                return result
            text = result.text

    def _no_reply(self, text: str) -> SendResult:
        if self._copies.is_moving():
            return SendResult(ReplyKind.UNKNOWN, SLOW_LINK)
        self._copies.distrust()
        if self._is_node_up:
            return SendResult(ReplyKind.UNKNOWN, TOO_SLOW)
        for post in self._copies.posts.values():
            self.client.cluster.lost(post.node)
        return SendResult(ReplyKind.UNKNOWN, text)

    async def _other_leader(self, node: str) -> str | None:
        if self.may_be_slow and any(post.peer is not None for post in self._copies.posts.values()):
            await self._probe(node)
        return None if self._is_node_up else await self.client.leaders.find(node)

    async def _probe(self, node: str) -> None:
        """Find out whether the node is up. If the first copy may never have reached it, the second one comes sooner."""
        copies, was_up = self._copies, self._is_node_up
        probe, result = await self.client.probe(node)
        self._is_node_up = result.kind is ReplyKind.APPLIED
        if self._was_repeated or probe.peer is None:
            return
        if not probe.is_answered:
            copies.again_at = self._now()
        elif not was_up and any(one.connected_at < self._began <= probe.connected_at for one in copies.posts.values()):
            # The node has answered the probe on a new connection. The first copy went out on an older one, which may be
            # dead, so send the second copy sooner.
            copies.again_at = min(copies.again_at, self._since + self.again_after / 2)

    def _on_wait(self, node: str | None) -> None:
        copies = self._copies
        if node is not None:
            if self._now() >= copies.again_at:
                copies.expect_reply(self._now())
            copies.start(self.client.new_post(node, self.path, self.body), self.names)
            self._was_repeated = True
            if self._entry is not None:
                self._entry.cancel()
                self._entry = None
            copies.drop(copies.surplus())
        self.client.read_moved_at = max(self.client.read_moved_at, copies.moved_at())
        if not copies.is_moving():
            self._end_stall()
        elif len(arriving := copies.receiving()) > 1:
            # Several copies are receiving their replies, which would compete for a slow link. Keep only the newest of
            # these copies, because the older ones may have stalled.
            copies.drop(arriving[:-1])

    def _end_stall(self) -> None:
        """Add an entry to the Raft log if a linearizable read is late.

        Such a read waits until the database has applied the last entry. The entry of a node that joins or leaves never
        reaches the database, so an idle cluster would answer none of these reads until its next write. See rqlite
        v10.2.7, store/store.go, `Store.waitForLinearizableRead` and `Store.fsmApply`.
        """
        is_late = self._now() >= self._since + (FIRST_PATIENCE if self.may_be_slow else self.again_after)
        if self._entry is None and is_late and "=linearizable" in self.path:
            self._entry = asyncio.create_task(self.client.add_log_entry(self._copies.node))
