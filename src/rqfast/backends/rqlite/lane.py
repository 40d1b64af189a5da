"""Sends numbered requests one at a time, and repeats each until its outcome is known."""

from __future__ import annotations

import asyncio
import math
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, TypeVar

import orjson

from ..._core import Batch, Program, Reply, Request, StatementTexts, encode_program, merge, shortest_program
from ...call_future import cancel_tasks
from ...errors import (
    DuplicateMessage,
    MalformedReply,
    NoResults,
    OutcomeUnknown,
    RequestTooLarge,
    RqfastError,
    SchemaError,
    StatementError,
    TransactionRefused,
    Unavailable,
)
from ...options import default_worker_id
from ...sql import Statements
from ..base import Rows
from ..clock import QueueClock
from ..hub.client import HubClient
from .copies import unless_answered
from .http import EXECUTE, READ_LINEARIZABLE, SILENCE_TIMEOUT, RqliteClient, deadline_in
from .leader import lookup_pause
from .replies import ReplyKind, SendResult, too_large
from .request_size import MIN_BODY, RequestSize
from .retry import MAX_COPIES, Action, RequestState, next_step

T = TypeVar("T")

# The database deletes a lane's row after an idle day. Register a new one long before that.
MAX_IDLE = 6 * 3600.0
# After this many seconds, a missing row no longer proves that a request was not applied.
MAX_DOUBT = 23 * 3600.0
# How long a request that is safe to repeat may take, in seconds.
MAX_WAIT = 3600.0


@dataclass(eq=False)
class Lane:
    """One lane of a client. Calls of `send` must not overlap."""

    client: RqliteClient
    statements: Statements
    texts: StatementTexts
    clock: QueueClock
    hub: HubClient
    window: float
    size: RequestSize
    holder: str = field(default_factory=default_worker_id)
    progress: RequestState = field(default_factory=RequestState)
    _used: float = -math.inf

    def __post_init__(self) -> None:
        self.rotate()

    def rotate(self) -> None:
        """Take a new name, so that old requests cannot be confused with new ones."""
        self.name: str = uuid.uuid4().hex[:16]
        self._number = 0
        self._registered = False

    def registered(self) -> None:
        """Note that the opening request created the lane's row."""
        self._registered = True
        self._used = asyncio.get_running_loop().time()

    @property
    def may_be_applied(self) -> bool:
        return self.progress.ambiguous

    @property
    def last_error(self) -> str:
        return self.progress.text

    def begin(self) -> None:
        self.progress = RequestState()

    def stop_waiting(self) -> None:
        self.progress.abandoned = True
        self.progress.again_at = -math.inf
        self.hub.stop_waiting(self.name)

    async def send(self, batch: Batch) -> Reply | None:
        """Send a batch until its outcome is known. Return None if it was not applied and never will be.

        That happens if it was abandoned, or if it needs smaller requests.

        Raises:
            StatementError, SchemaError, ConfigError: a retry cannot succeed.
        """
        had_line_objects = self.texts.has_line_objects
        try:
            await self._register()
            return await self._send_through_hub(batch) or await self._send_until_decided(batch)
        except asyncio.CancelledError:
            # The next batch must not take the results of this one for its own.
            self.rotate()
            raise
        except Exception as error:
            if _was_rolled_back(error) or isinstance(error, RequestTooLarge):
                # Any later copy fails too, or finds its number used up.
                raise
            self.rotate()
            if self.progress.ambiguous and isinstance(error, RqfastError):
                raise OutcomeUnknown(
                    f"this call may have taken effect: its first request got no answer, the second was refused: {error}"
                ) from error
            if self.progress.abandoned and isinstance(error, Unavailable):
                return None
            if had_line_objects and not self.texts.has_line_objects and isinstance(error, SchemaError):
                return None  # A restore has removed them. The next request creates them again.
            raise

    async def _register(self) -> None:
        loop = asyncio.get_running_loop()
        if self._registered and loop.time() - self._used < MAX_IDLE:
            return
        self.rotate()
        statement = [self.statements.queue["lane_open"], orjson.dumps([self.name]).decode(), self.clock.now()]
        await self.client.send_until_answered(
            EXECUTE, [statement], list, names=["lane_open"], deadline=self._until_abandoned()
        )
        self.registered()

    def _until_abandoned(self) -> Callable[[], float]:
        """Return a deadline that ends when no caller waits any more."""
        deadline = deadline_in(MAX_WAIT)
        return lambda: -math.inf if self.progress.abandoned else deadline()

    def _next_program(self, batch: Batch) -> Program:
        return shortest_program(self.texts, self._request(batch, self.texts), self.clock.now())

    def _request(self, batch: Batch, texts: StatementTexts) -> Request:
        return batch.request(texts, self.name, self._number + 1, self.window, self.holder)

    async def _send_through_hub(self, batch: Batch) -> Reply | None:
        """Return the reply. Return None if the database must be asked, with the same number."""
        if self.progress.abandoned or not self.hub.takes(batch):
            return None
        self.progress.unsure = True
        reply, self.progress.unsure = await self.hub.send(self._request(batch, self.hub.texts))
        if reply is not None:
            self._record_number()
        return reply

    async def _send_until_decided(self, batch: Batch) -> Reply | None:
        program = self._next_program(batch)
        refusal: RqfastError | None = None
        copies: dict[asyncio.Task[SendResult], str] = {}
        try:
            while (node := await self._wait_for_leader()) is not None:
                body, names = self._encode(program)
                if not self.progress.body and not self._measure(batch, len(body)):
                    break
                step, result = await self._send_and_wait(program, node, body, names, copies)
                if step is Action.GIVE_UP:
                    break
                if step is Action.RAISE:
                    assert result.error is not None
                    refusal = await self._explain_refusal(batch, program, result.error)
                    if refusal is not None and not self.progress.must_use_up_number:
                        raise refusal
                    # Send an empty request, and raise the error once it is applied. Without a refusal, send again.
                    continue
                is_over, reply = await self._parse_reply(batch, program, step, result)
                if is_over:
                    self._record_number()
                    return self._conclude(batch, reply, refusal, node)
                if not self._registered:
                    await self._register()
                    program = self._next_program(batch)
                await self._back_off()
            return None
        finally:
            if copies:
                await cancel_tasks(*copies)

    def _measure(self, batch: Batch, body: int) -> bool:
        """Note the size of a request before its first copy. Return False if it must be split instead."""
        self.progress.body = body
        if body <= MIN_BODY // 2 or not batch.is_splittable:
            return True
        if body > MIN_BODY:
            self.progress.slow_at = asyncio.get_running_loop().time() + self.size.slow
        # If a hub may still apply it, it keeps its number.
        return self.size.fits(batch.size, body) or body <= MIN_BODY or self.progress.ambiguous

    def _conclude(self, batch: Batch, reply: Reply | None, refusal: RqfastError | None, node: str) -> Reply | None:
        """Return the reply. If an empty request took the number, raise its reason unless smaller requests can help."""
        progress = self.progress
        if reply is not None:
            self.size.on_reply(progress.body, progress.slow_at - self._used)
        elif refusal is not None:
            raise refusal
        elif progress.is_too_large:
            if progress.body <= MIN_BODY or not batch.is_splittable:
                raise too_large(node, progress.body)
            self.size.on_refused(batch.size, progress.body)
        elif progress.must_use_up_number:
            self.size.on_slow(batch.size, progress.body)
        return reply

    async def _explain_refusal(self, batch: Batch, program: Program, error: RqfastError) -> RqfastError | None:
        """Return the error for a request that was rolled back, None to send it again. Raise any other error.

        A copy still in flight may succeed later: the dedup window has passed, an earlier ack of the run is applied, or
        the user's tables have changed. So use up the number with an empty request before the error is reported.
        """
        if not _was_rolled_back(error):
            raise error
        if isinstance(error, DuplicateMessage):
            known = await self._query_reason("dedup_known", orjson.dumps(batch.new_ids()).decode(), _seqs)
            if not known:
                return None
            error = DuplicateMessage(known)
        elif isinstance(error, TransactionRefused) and (batch.acks_count > 1 or batch.has_run_acks):
            error = TransactionRefused(await self._query_reason("ack_lost", program.requests[0].acks, _positions))
        self.progress.must_use_up_number = self.progress.ambiguous
        return error

    async def _parse_reply(
        self, batch: Batch, program: Program, step: Action, result: SendResult
    ) -> tuple[bool, Reply | None]:
        """Return whether the outcome is known, and the reply. None means that an empty request used up the number."""
        if step not in (Action.DONE, Action.READ_AGAIN):
            return False, None
        try:
            if step is Action.DONE:
                if self._uses_up_number and result.names != program.names:
                    return True, None
                replies = program.replies(program.general_slots(result.rows, result.results))
                if replies is not None:
                    return True, replies[0]
            # The request was applied. Never report otherwise, even if the read fails.
            self.progress.unsure = True
            replies = await self._reread_results(program)
        except MalformedReply as garbled:
            self.progress.unsure, self.progress.text = True, str(garbled)
            # Calls that still have callers are sent again, so it must be certain that they were not applied.
            if self._uses_up_number and (isinstance(garbled, NoResults) or not batch.has_callers):
                self.rotate()
                return True, None
            return False, None
        if replies is not None:
            return True, replies[0]
        if not await self._can_use(self._number + 1):
            if asyncio.get_running_loop().time() - self._used > MAX_DOUBT:
                raise SchemaError("the database has forgotten this client, which it does after a day without requests")
            # The lane's row is gone, so the request was not applied and never will be.
            self.rotate()
        return False, None

    @property
    def _uses_up_number(self) -> bool:
        """Whether further copies are empty requests, which only use up the number."""
        return self.progress.abandoned or self.progress.must_use_up_number

    def _empty_program(self) -> Program:
        return merge(self.texts, [Request(self.name, self._number + 1)])

    def _record_number(self) -> None:
        self._number += 1
        self._used = asyncio.get_running_loop().time()

    async def _wait_for_leader(self) -> str | None:
        """Return the node to send to, None if the request was abandoned and not applied."""
        while True:
            if self.progress.abandoned and not self.progress.ambiguous:
                return None
            node = await self.client.leaders.current()
            if self.progress.abandoned and not self.progress.ambiguous:
                # Its callers already got the error that nothing was applied.
                return None
            if node is not None:
                return node
            await self._back_off()

    async def _back_off(self) -> None:
        await asyncio.sleep(self.progress.next_pause())

    def _encode(self, program: Program) -> tuple[bytes, list[str]]:
        """Return the body of the next copy and the names of its statements."""
        if self.progress.ambiguous and asyncio.get_running_loop().time() >= self.progress.slow_at:
            # Another large copy would only make a slow link slower.
            self.progress.must_use_up_number = True
        if self._uses_up_number and self.progress.ambiguous:
            program = self._empty_program()
        return encode_program(program.statements(self.clock.now())), program.names

    def _send_copy(self, node: str, body: bytes, names: list[str], copies: dict[asyncio.Task[SendResult], str]) -> None:
        self.progress.sent(asyncio.get_running_loop().time(), len(body))
        copies[self.client.start_attempt(node, EXECUTE, body, names)] = node

    async def _send_and_wait(
        self, program: Program, node: str, body: bytes, names: list[str], copies: dict[asyncio.Task[SendResult], str]
    ) -> tuple[Action, SendResult]:
        """Send a copy and wait for a reply. A single copy that is answered soon needs no task."""
        if copies:
            self._send_copy(node, body, names, copies)
            return await self._wait_for_reply(program, copies, SILENCE_TIMEOUT)
        self.progress.sent(asyncio.get_running_loop().time(), len(body))
        sent = await self.client.attempt(node, EXECUTE, body, names)
        if isinstance(sent, SendResult):
            self.progress.open -= 1
            return next_step(self.progress, sent), sent
        copies[sent] = node
        return await self._wait_for_reply(program, copies, 0.0)

    async def _wait_for_reply(
        self, program: Program, copies: dict[asyncio.Task[SendResult], str], quiet: float
    ) -> tuple[Action, SendResult]:
        """Wait for a reply. If none comes for `quiet` seconds, also send to the current leader."""
        loop = asyncio.get_running_loop()
        since = loop.time()
        while True:
            done, _ = await asyncio.wait(copies, timeout=quiet, return_when=asyncio.FIRST_COMPLETED)
            if not done:
                asked_at = loop.time()
                await self._resend(program, copies)
                quiet = lookup_pause(asked_at, since, loop.time())
                continue
            step, result = Action.WAIT, SendResult(ReplyKind.UNKNOWN)
            for copy in done:
                del copies[copy]
                self.progress.open -= 1
                result = copy.result()
                step = next_step(self.progress, result)
                if step in (Action.DONE, Action.READ_AGAIN, Action.RAISE):
                    break
            if step is not Action.WAIT:
                return step, result

    async def _resend(self, program: Program, copies: dict[asyncio.Task[SendResult], str]) -> None:
        last = next(reversed(copies.values()))
        leader = await unless_answered(self.client.leaders.find(last), copies)
        if any(copy.done() for copy in copies):
            return
        elsewhere = leader is not None and leader not in copies.values()
        # The reply may have been lost, so after a while send to the same node again.
        if elsewhere or asyncio.get_running_loop().time() >= self.progress.again_at:
            self._send_copy(leader or last, *self._encode(program), copies)
        if len(copies) > MAX_COPIES:
            oldest = next(iter(copies))
            del copies[oldest]
            oldest.cancel()
            self.progress.open -= 1
            self.progress.unsure = True

    async def _query_reason(self, name: str, parameter: str, reads: Callable[[Rows], T]) -> T:
        """Read why a request was refused."""
        return await self.client.send_until_answered(
            READ_LINEARIZABLE,
            [[self.statements.queue[name], parameter]],
            lambda rows: reads(rows[0]),
            names=[name],
            deadline=self._until_abandoned(),
        )

    async def _reread_results(self, program: Program) -> list[Reply] | None:
        """Read the results of an applied request, None if the row is gone."""
        slots: list[list[Any] | None] = [[] for _ in program.names]
        reads = program.reread_statements()
        rows = await self.client.send_until_answered(
            READ_LINEARIZABLE,
            [statement for _, statement in reads],
            list,
            names=["read again"] * len(reads),
            deadline=deadline_in(MAX_WAIT),
        )
        for (slot, _), found in zip(reads, rows, strict=True):
            slots[slot] = found
        return program.replies(slots, again=True)

    async def _can_use(self, number: int) -> bool:
        """Return True if the lane's row takes this number, or has just taken it.

        Then another database refused the request: a stray node behind the same load balancer. A copy of the request may
        still arrive, so it must be sent again with the same number.
        """
        numbers = await read_lane_numbers(self.client, self.statements, [self.name], MAX_WAIT)
        return numbers.get(self.name) in (number - 1, number)


async def read_lane_numbers(
    client: RqliteClient, statements: Statements, lanes: list[str], timeout: float
) -> dict[str, int]:
    """Return the number of the last applied request of each lane. A lane that is gone is missing."""
    return await client.send_until_answered(
        READ_LINEARIZABLE,
        [[statements.opening["lane_numbers"], orjson.dumps(lanes).decode()]],
        lambda rows: {str(lane): int(number) for lane, number in rows[0]},
        names=["lane_numbers"],
        deadline=deadline_in(timeout),
    )


def _was_rolled_back(error: Exception) -> bool:
    """Return True if a guard or a statement of the user made the database undo the whole request."""
    refused = isinstance(error, TransactionRefused | DuplicateMessage)
    return refused or (isinstance(error, StatementError) and error.is_users)


def _seqs(rows: Rows) -> dict[str, int]:
    """Return the seq of each known dedup id."""
    return {str(dedup_id): int(seq) for dedup_id, seq in rows}


def _positions(rows: Rows) -> set[int]:
    """Return the positions of the lost acks."""
    return {int(place) for place in orjson.loads(rows[0][0])}
