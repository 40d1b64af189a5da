"""Lends an idle lane and a connection to blocking threads, which then send the first copies of lone calls themselves.

The loop can take a loan back at any moment, without the help of the thread. So no lock is held while a signal handler
runs, or when Ctrl-C arrives. One atomic value says who may do what:

    value        meaning                                     changed by
    a number     the lane is free, and has this number       a thread, to its request
    a request    a thread sends it with the next number      that thread, to the next number, after a clean reply
    None         the loop has the lane                       nobody

If the loop takes back a request, an `Exchange` continues it. The thread's copy is then one of its open copies.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from ...._core import Atomic, Batch, Program, Reply, encode_program
from ....call_future import cancel_tasks
from ....interrupts import is_foreign
from ...upkeep import Upkeep
from ..http.client import EXECUTE
from ..http.connector import KEEP_ALIVE
from ..http.lent_connection import LentConnection, LentPost, borrow, can_lend
from ..http.post import Endpoint
from ..http.replies import ReplyKind, SendResult, classify_reply
from ..log_size import Traffic
from .exchange import Exchange
from .lane import Lane
from .link import LARGE

# A loan ends after this many seconds. The next call measures the link, and refreshes the addresses of the nodes.
LOAN_SECONDS = 5.0


class Lender:
    """Keeps the connection of one client's loans. Belongs to the event loop."""

    def __init__(self, lane: Lane, upkeep: Upkeep, traffic: Traffic) -> None:
        self.lane, self.upkeep, self.traffic = lane, upkeep, traffic
        self._connection: LentConnection | None = None
        self._borrowing: asyncio.Task[None] | None = None
        self._borrow_at = -math.inf

    def lend(self) -> Loan | None:
        """Return a loan. Without a connection to the leader, get one in the background for the next time."""
        lane, client, now = self.lane, self.lane.client, time.monotonic()
        if client.cluster.leader is None or not lane.has_row or lane.spent != lane.number or not can_lend():
            return None
        post = client.new_post(client.cluster.leader, EXECUTE, b"")
        endpoint, kept = client.endpoint(post), self._connection
        if kept is not None and kept.endpoint is endpoint and now - kept.used_at < KEEP_ALIVE and kept.is_idle():
            return Loan(self, post.node, post.path, kept)
        self._keep(None)
        if now >= self._borrow_at:
            self._borrow_at = math.inf
            self._borrowing = asyncio.create_task(self._borrow(endpoint), name="rqfast: connection for threads")
        return None

    async def _borrow(self, endpoint: Endpoint) -> None:
        # If this fails, calls go through the event loop instead, and report any error of the node themselves.
        with suppress(Exception):
            self._keep(await borrow(endpoint))
        self._borrow_at = -math.inf if self._connection is not None else time.monotonic() + KEEP_ALIVE

    def _keep(self, connection: LentConnection | None) -> None:
        if self._connection is not None:
            self._connection.close()
        self._connection = connection

    def keep_after(self, copy: asyncio.Task[SendResult], connection: LentConnection) -> None:
        """Lend a connection again only if this copy gets the database's answer on it."""

        def on_done(_: object) -> None:
            if copy.cancelled() or copy.exception() or copy.result().kind in (ReplyKind.NOT_APPLIED, ReplyKind.UNKNOWN):
                connection.close()
            else:
                self._keep(connection)

        self._connection = None
        copy.add_done_callback(on_done)

    async def close(self) -> None:
        await cancel_tasks(self._borrowing)
        self._keep(None)


class Loan:
    """The right to send the next requests of a lane. See `base.Loan`."""

    def __init__(self, lender: Lender, node: str, path: str, connection: LentConnection) -> None:
        self.lender, self.connection = lender, connection
        self._lane, self._node, self._path = lender.lane, node, path
        self.holder: Atomic = Atomic(lender.lane.number)
        self.until: float = time.monotonic() + LOAN_SECONDS

    def prepare(self, batch: Batch) -> LoneRequest | None:
        lane, last, now = self._lane, self.holder.value, time.monotonic()
        if type(last) is not int or now >= self.until or lane.client.cluster.leader != self._node:
            return None
        if batch.size > LARGE // 2 or self.lender.upkeep.is_due or (poll := self.connection.watch()) is None:
            return None
        queue_time = lane.clock.now()
        program, needs_line_objects = lane.program(lane.request(batch, lane.texts, last + 1), queue_time)
        body = encode_program(program.statements(queue_time))
        post = LentPost(self._node, self._path, self.connection)
        return LoneRequest(self, batch, last, program, needs_line_objects, body, post, poll, now)

    def recall(self) -> LoneRequest | None:
        held: LoneRequest | int = self.holder.take()
        # `Lane.record` would mark the lane's row as just written, but the last request may be hours ago.
        self._lane.number = self._lane.spent = held if isinstance(held, int) else held.last
        return None if isinstance(held, int) else held


@dataclass(eq=False, slots=True)
class LoneRequest:
    """The request that follows the number `last`. See `base.LoneRequest`."""

    loan: Loan
    batch: Batch
    last: int
    program: Program
    needs_line_objects: bool
    body: bytes
    post: LentPost
    poll: Any
    began: float
    reply: Reply | None = None
    is_on_loop: bool = False

    def begin(self) -> bool:
        return self.loan.holder.replace(self.last, self)

    def send(self, on_late: Callable[[], bool]) -> Reply | None:
        try:
            return self._send(on_late)
        except Exception as error:
            if is_foreign(error, ("aiohttp", "orjson", "gevent")):
                raise
            # The loop reads a reply again by itself, and sends another copy after an error.
            self.post.outcome = self.post.outcome or error
            return None

    def _send(self, on_late: Callable[[], bool]) -> Reply | None:
        loan, program = self.loan, self.program
        outcome = self.post.outcome = loan.connection.send(self.post, self.body, self.poll, on_late)
        if loan.holder.value is not self:
            return None
        loan.lender.traffic.on_write(len(self.body))
        result = classify_reply(outcome, program.names, loan.lender.lane.client.lane_table)
        if result.kind is not ReplyKind.APPLIED:
            return None
        replies = program.replies(program.general_slots(result.rows, result.results))
        if replies is None:
            return None
        self.reply = replies[0]
        return self.reply if loan.holder.replace(self, self.last + 1) else None

    def on_interrupt(self) -> None:
        # `LentConnection.send` calls `leave` itself, but Ctrl-C may have interrupted that. The socket would then count
        # as in use, and `close` would leave it open.
        self.loan.connection.leave(self.post)

    def hand_over(self, lane: object) -> None:
        assert isinstance(lane, Exchange)
        copy = lane.take_over(self.program, self.needs_line_objects, self.post, len(self.body), self.began)
        self.loan.lender.keep_after(copy, self.loan.connection)

    def end_copy(self) -> None:
        self.post.ended.set()
