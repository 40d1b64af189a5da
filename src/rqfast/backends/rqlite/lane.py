"""Sends one request of the window, and repeats it until its outcome is known."""

from __future__ import annotations

import asyncio
import math
import time
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field

import orjson

from ..._core import Batch, Program, Reply, Request, StatementTexts, encode_program, merge, shortest_program
from ...call_future import cancel_tasks
from ...errors import (
    DuplicateMessage,
    MalformedReply,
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
from ..clock import QueueClock
from ..hub.client import HubClient
from .copies import unless_answered
from .http import EXECUTE, SILENCE_TIMEOUT, RqliteClient, deadline_in
from .lane_reads import read_lane_numbers, read_reason, read_results
from .leader import lookup_pause
from .post import Post
from .replies import FOLLOW, ReplyKind, SendResult, too_large
from .request_size import MIN_BODY, RequestSize
from .retry import MAX_COPIES, Action, RequestState, next_step
from .window import Fate, Flight, Window

# The database deletes a lane's row after an idle day. Register a new one long before that.
MAX_IDLE = 6 * 3600.0
# After this many seconds, a missing row no longer proves that a request was not applied.
MAX_DOUBT = 23 * 3600.0
# How long a request that is safe to repeat may take, in seconds.
MAX_WAIT = 3600.0
# With fewer settlements and claims, compiling their statements takes most of the time.
MANY_ROWS = 256


@dataclass(eq=False)
class Lane:
    """A place in the window, with its row in the database. It has one batch, from `begin` to `end`."""

    client: RqliteClient
    statements: Statements
    texts: StatementTexts
    clock: QueueClock
    hub: HubClient
    dedup_window: float
    size: RequestSize
    window: Window
    holder: str = field(default_factory=default_worker_id)
    progress: RequestState = field(default_factory=RequestState)
    is_free: bool = True
    _used: float = -math.inf
    _on_sent: Callable[[], None] | None = None
    _changed: asyncio.Future[None] | None = None
    # The copies that wait for a reply, with their nodes.
    _copies: dict[asyncio.Task[SendResult], str] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.rotate()

    def rotate(self) -> None:
        """Take a new name, so that old requests cannot be confused with new ones."""
        self.name: str = uuid.uuid4().hex[:16]
        # The number in its row, and the highest one that no new request may have.
        self._number = self._spent = 0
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

    def begin(self, batch: Batch, on_sent: Callable[[], None]) -> None:
        self.is_free, self._on_sent = False, on_sent
        is_costly = batch.new_rows < batch.rows < MANY_ROWS
        self.progress, self._flight = RequestState(), Flight(self._wake, batch.is_aside, is_costly)
        self._needs_line_objects = self._is_partial = False
        self.window.add(self._flight, time.monotonic())

    def end(self) -> None:
        flight = self._flight
        # A hub cannot skip a number.
        if flight.lane == self.name and (flight.is_followed or self.hub.path is None):
            self._spent = max(self._spent, flight.number)
        self.is_free, self._on_sent = True, None
        self.window.end(flight, time.monotonic())

    def stop_waiting(self) -> None:
        self.progress.abandoned = self._flight.is_troubled = True
        self.progress.again_at = -math.inf
        self.hub.stop_waiting(self.name)

    async def send(self, batch: Batch) -> Reply | None:
        """Send a batch until its outcome is known. Return None if it was not applied and never will be.

        That happens if it was abandoned, if it needs smaller requests, or if the one before it was not applied.

        Raises:
            StatementError, SchemaError, ConfigError: a retry cannot succeed.
        """
        flight = self._flight
        flight.fate = Fate.UNKNOWN
        try:
            reply = await self._send_in_turn(batch)
        except asyncio.CancelledError:
            # The next batch must not take the results of this one for its own.
            self.rotate()
            raise
        except Exception as error:
            if self._is_for_callers(error):
                raise
            reply = None
        finally:
            if self._copies:
                copies, self._copies = self._copies, {}
                await cancel_tasks(*copies)
        flight.fate = Fate.NOT_APPLIED if reply is None else Fate.APPLIED
        return reply

    def _is_for_callers(self, error: Exception) -> bool:
        """Note the error that ends a request. Return False to send its calls again, and raise if it may be untrue."""
        if _was_rolled_back(error) or isinstance(error, RequestTooLarge):
            # Any later copy fails too, or finds its number used up.
            self._flight.fate = Fate.NOT_APPLIED
            return True
        self.rotate()
        self.texts.has_line_objects = False
        if isinstance(error, OutcomeUnknown) or not isinstance(error, RqfastError):
            return True
        if self.progress.ambiguous:
            raise OutcomeUnknown(
                f"this call may have taken effect: its first request got no answer, the second was refused: {error}"
            ) from error
        if self._is_partial:
            return True
        self._flight.fate = Fate.NOT_APPLIED
        if self._needs_line_objects and isinstance(error, SchemaError):
            return False  # A restore has removed them. The next request creates them again.
        return not (self.progress.abandoned and isinstance(error, Unavailable))

    async def _send_in_turn(self, batch: Batch) -> Reply | None:
        flight = self._flight
        program = None if self.window.is_first(flight) else await self._follow(batch)
        if flight.after is not None and flight.after.fate is not Fate.APPLIED:
            if flight.after.fate is Fate.UNKNOWN and self.progress.ambiguous:
                raise OutcomeUnknown("this call may have taken effect: it was sent behind one whose outcome is unknown")
            return None
        if program is None:
            await self._register()
            if reply := await self._send_through_hub(batch):
                return reply
        return await self._send_until_decided(batch, program or self._next_program(batch))

    # -- behind other requests ------------------------------------------------------------------------------

    async def _follow(self, batch: Batch) -> Program | None:
        """Send a batch behind those in flight, and wait until they have ended. Return its program if it was sent."""
        flight, loop = self._flight, asyncio.get_running_loop()
        program = None
        may_send = self._has_row and not self.hub.takes(batch)
        while not self.window.is_first(flight):
            self._note_failed_copy()
            node, timer = self.client.cluster.leader, None
            if may_send and node is not None and not (self._copies or flight.is_troubled):
                pause = self.window.pause(time.monotonic(), flight)
                if not pause:
                    program = self._send_early(batch, program or self._next_program(batch), node)
                    may_send = program is not None
                elif pause < math.inf:
                    timer = loop.call_later(pause, self._wake)
            self._changed = loop.create_future()
            await self._changed
            if timer is not None:
                timer.cancel()
        if program is not None:
            self._note_failed_copy()
            self._start_clock(batch)
            if self._copies and not self.progress.abandoned:
                # The time behind another request on its connection is no sign of trouble.
                self.progress.expect_reply(loop.time() - self._silence, flight.body)
        return program

    def _wake(self, _: object = None) -> None:
        if self._changed is not None and not self._changed.done():
            self._changed.set_result(None)

    def _send_early(self, batch: Batch, program: Program, node: str) -> Program | None:
        """Send a copy that needs the request before it. Return None if the batch must be split instead."""
        body, names = self._encode(program)
        if not self._flight.body and not self._measure(batch, len(body)):
            return None
        behind = self.window.post_before(self._flight, time.monotonic())
        copy = self.client.start_attempt(node, EXECUTE, body, names, self._on_written, behind)
        copy.add_done_callback(self._wake)
        self._copies[copy] = node
        self.progress.open += 1
        return program

    def _note_failed_copy(self) -> None:
        """Close a copy that has brought no outcome. Any other result waits until this request is the first."""
        for copy in [copy for copy in self._copies if copy.done()]:
            result = copy.result()
            if result.kind in (ReplyKind.EARLY, ReplyKind.NOT_APPLIED, ReplyKind.UNKNOWN):
                del self._copies[copy]
                self._next_step(result)
            elif result.kind is not ReplyKind.APPLIED:
                self._flight.is_troubled = True

    @property
    def _silence(self) -> float:
        return max(0.0, time.monotonic() - self._flight.began_at)

    def _on_written(self, post: Post) -> None:
        if self._on_sent is not None:
            self._flight.post, self._flight.is_piped = post, post.is_piped
            self.window.on_sent(self._flight, time.monotonic())
            self._on_sent()

    def _next_step(self, result: SendResult) -> Action:
        """Note the result of a copy, and return what to do next."""
        self.progress.open -= 1
        if result.kind is ReplyKind.EARLY:
            self.window.on_early(self._flight)
        elif result.kind is ReplyKind.UNKNOWN:
            self.window.on_no_result(self._flight)
        elif result.kind is not ReplyKind.APPLIED:
            self._flight.is_troubled = True
        return next_step(self.progress, result)

    # -- as the first request -------------------------------------------------------------------------------

    @property
    def _has_row(self) -> bool:
        return self._registered and asyncio.get_running_loop().time() - self._used < MAX_IDLE

    async def _register(self) -> None:
        if self._has_row:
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
        texts, had_line_objects = self.texts, self.texts.has_line_objects
        if self.window.is_first(self._flight) or not self.window.follows_large(self._flight):
            program = shortest_program(texts, self._request(batch, texts, self._spent + 1), self.clock.now())
        else:
            # If a proxy drops a request of a shared connection, the replies shift. So each must show its own number.
            program = merge(texts, [self._request(batch, texts, max(self._spent, self.window.highest_number) + 1)])
        # The requests behind this one rely on the objects too, unless an error comes.
        self._needs_line_objects = had_line_objects and not texts.has_line_objects
        texts.has_line_objects = had_line_objects
        return program

    def _request(self, batch: Batch, texts: StatementTexts, number: int) -> Request:
        self._flight.lane, self._flight.number = self.name, number
        return batch.request(texts, self.name, number, self.dedup_window, self.holder)

    async def _send_through_hub(self, batch: Batch) -> Reply | None:
        """Return the reply. Return None if the database must be asked, with the same number."""
        if self.progress.abandoned or self._spent != self._number or not self.hub.takes(batch):
            return None
        self.progress.unsure = True
        reply, self.progress.unsure = await self.hub.send(self._request(batch, self.hub.texts, self._number + 1))
        if reply is not None:
            self._record_number(self._flight.number)
        return reply

    async def _send_until_decided(self, batch: Batch, program: Program) -> Reply | None:
        refusal: RqfastError | None = None
        # A copy that was sent behind other requests may be open.
        early_node = next(iter(self._copies.values()), None)
        while (node := early_node or await self._wait_for_leader()) is not None:
            if early_node is None:
                step, result = await self._send_and_wait(batch, program, node)
            else:
                quiet = max(0.0, SILENCE_TIMEOUT - self._silence) if node == self.client.cluster.leader else 0.0
                step, result = await self._wait_for_reply(program, quiet)
                early_node = None
            if step is Action.GIVE_UP:
                break
            if step is Action.RAISE:
                refusal = await self._explain_refusal(batch, program, result)
                if refusal is not None and not self.progress.must_use_up_number:
                    raise refusal
                # Send an empty request, and raise the error once it is applied. Without a refusal, send again.
                continue
            is_over, reply = await self._parse_reply(batch, program, step, result)
            if is_over:
                self._record_number(self._flight.number + (reply is None))
                return self._conclude(batch, reply, refusal, node)
            if not self._registered:
                await self._register()
                program = self._next_program(batch)
            if result.kind is not ReplyKind.EARLY:
                await self._back_off()
        return None

    def _measure(self, batch: Batch, body: int) -> bool:
        """Note the size of a request before its first copy. Return False if it must be split instead."""
        # If a hub may still apply it, it keeps its number.
        fits = body <= MIN_BODY // 2 or not batch.is_splittable or self.size.fits(batch.size, body)
        if fits or body <= MIN_BODY or self.progress.ambiguous:
            self._flight.body = body
        return self._flight.body > 0

    def _start_clock(self, batch: Batch) -> None:
        """Give a large request a limited time, now that it waits for no other."""
        if self._flight.body > MIN_BODY and batch.is_splittable:
            self.progress.slow_at = asyncio.get_running_loop().time() + self.size.slow

    def _conclude(self, batch: Batch, reply: Reply | None, refusal: RqfastError | None, node: str) -> Reply | None:
        """Return the reply. If an empty request took the number, raise its reason unless smaller requests can help."""
        progress, body = self.progress, self._flight.body
        if reply is not None:
            began = max(self._flight.first_at, self._flight.sent_at + self.window.link.trip)
            self.size.on_reply(body, time.monotonic() - began)
        elif refusal is not None:
            self.progress = RequestState()
            raise refusal
        elif progress.is_too_large:
            if body <= MIN_BODY or not batch.is_splittable:
                raise too_large(node, body)
            self.size.on_refused(batch.size, body)
        elif progress.must_use_up_number:
            self.size.on_slow(batch.size, body)
        return reply

    async def _explain_refusal(self, batch: Batch, program: Program, result: SendResult) -> RqfastError | None:
        """Return the error for a request that was rolled back, None to send it again. Raise any other error.

        A copy still in flight may succeed later: the dedup window has passed, an earlier ack of the run is applied, or
        the user's tables have changed. So use up the number with an empty request before the error is reported.
        """
        error, progress = result.error, self.progress
        assert error is not None
        self._is_partial |= result.is_partial
        has_failed = isinstance(error, StatementError) and error.statement and not result.is_partial
        if not (_was_rolled_back(error) or (has_failed and not self._uses_up_number)):
            # A double of a copy that came too early would miss the same table.
            progress.was_refused &= not isinstance(error, SchemaError)
            raise error
        progress.was_refused |= self._flight.is_followed and _was_rolled_back(error)
        reason = await read_reason(self.client, self.statements, batch, program, error, self._until_abandoned())
        if reason is not None:
            progress.must_use_up_number = progress.ambiguous
        return reason

    async def _parse_reply(
        self, batch: Batch, program: Program, step: Action, result: SendResult
    ) -> tuple[bool, Reply | None]:
        """Return whether the outcome is known, and the reply. None means that an empty request used up the number."""
        if step not in (Action.DONE, Action.READ_AGAIN):
            return False, None
        try:
            if step is Action.DONE:
                start = int(result.names[0] == FOLLOW)
                if self._uses_up_number and result.names[start:] != program.names:
                    return True, None
                replies = program.replies(program.general_slots(result.rows[start:], result.results[start:]))
                if replies is not None:
                    return True, replies[0]
            # The request was applied. Never report otherwise, even if the read fails.
            self.progress.unsure = self._flight.is_troubled = True
            replies = await read_results(self.client, program, MAX_WAIT)
        except MalformedReply as garbled:
            self.progress.unsure, self.progress.text = True, str(garbled)
            self.window.on_no_result(self._flight)
            if self._uses_up_number and not batch.has_callers:
                raise OutcomeUnknown(str(garbled)) from garbled
            return False, None
        if replies is not None:
            return True, replies[0]
        return await self._was_used_up(), None

    async def _was_used_up(self) -> bool:
        """Read why the lane's row has no results of the request. Return True if an empty one has taken its place."""
        number = (await read_lane_numbers(self.client, self.statements, [self.name], MAX_WAIT)).get(self.name)
        if number == self._flight.number + 1:
            return True
        # If the row takes the request or has just taken it, another database refused it: a stray node behind the same
        # load balancer. A copy may still arrive, so it must be sent again with the same number.
        if number not in (self._number, self._flight.number):
            if asyncio.get_running_loop().time() - self._used > MAX_DOUBT:
                raise SchemaError("the database has forgotten this client, which it does after a day without requests")
            # The lane's row is gone, so the request was not applied and never will be.
            self.rotate()
            self.texts.has_line_objects = False
        return False

    @property
    def _uses_up_number(self) -> bool:
        """Whether further copies are empty requests, which only use up the number."""
        return self.progress.abandoned or self.progress.must_use_up_number

    def _record_number(self, number: int) -> None:
        self._number = self._spent = number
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
        await self.client.back_off(self.progress.next_pause())

    def _encode(self, program: Program) -> tuple[bytes, list[str]]:
        """Return the body of the next copy and the names of its statements."""
        if self.progress.ambiguous and asyncio.get_running_loop().time() >= self.progress.slow_at:
            # Another large copy would only make a slow link slower.
            self.progress.must_use_up_number = True
        number, after = self._flight.number, self._flight.after
        if self._uses_up_number and self.progress.ambiguous:
            # It skips the number, or the next request would take it for the one that it follows.
            number, self._flight.is_troubled = number + 1, True
            program = merge(self.texts, [Request(self.name, number)])
        statements = program.statements(self.clock.now())
        if after is not None and after.fate is not Fate.APPLIED:
            earlier = after.lane, after.number
        elif number != self._number + 1:
            earlier = self.name, self._number
        else:
            return encode_program(statements), program.names
        follow = [self.statements.queue[FOLLOW], self.name, self._number, number, *earlier]
        return encode_program([follow, *statements]), [FOLLOW, *program.names]

    def _send_copy(self, node: str, body: bytes, names: list[str]) -> None:
        self.progress.sent(asyncio.get_running_loop().time(), len(body))
        self._copies[self.client.start_attempt(node, EXECUTE, body, names)] = node

    async def _send_and_wait(self, batch: Batch, program: Program, node: str) -> tuple[Action, SendResult]:
        """Send a copy and wait for a reply. A single copy that is answered soon needs no task."""
        body, names = self._encode(program)
        if not self._flight.body:
            if not self._measure(batch, len(body)):
                return Action.GIVE_UP, SendResult(ReplyKind.NOT_APPLIED)
            self._start_clock(batch)
        if self._copies:
            self._send_copy(node, body, names)
            return await self._wait_for_reply(program, SILENCE_TIMEOUT)
        self.progress.sent(asyncio.get_running_loop().time(), len(body))
        sent = await self.client.attempt(node, EXECUTE, body, names, SILENCE_TIMEOUT, self._on_written)
        if isinstance(sent, SendResult):
            return self._next_step(sent), sent
        self._copies[sent] = node
        return await self._wait_for_reply(program, 0.0)

    async def _wait_for_reply(self, program: Program, quiet: float) -> tuple[Action, SendResult]:
        """Wait for a reply. If none comes for `quiet` seconds, also send to the current leader."""
        loop, copies = asyncio.get_running_loop(), self._copies
        since = loop.time()
        while True:
            done = {copy for copy in copies if copy.done()}
            if not done:
                done, _ = await asyncio.wait(copies, timeout=quiet, return_when=asyncio.FIRST_COMPLETED)
            if not done:
                asked_at = loop.time()
                await self._resend(program)
                quiet = lookup_pause(asked_at, since, loop.time())
                continue
            step, result = Action.WAIT, SendResult(ReplyKind.UNKNOWN)
            for copy in done:
                del copies[copy]
                result = copy.result()
                step = self._next_step(result)
                if step in (Action.DONE, Action.READ_AGAIN, Action.RAISE):
                    break
            if step is not Action.WAIT:
                return step, result

    async def _resend(self, program: Program) -> None:
        copies = self._copies
        last = next(reversed(copies.values()))
        leader = await unless_answered(self.client.leaders.find(last), copies)
        if any(copy.done() for copy in copies):
            return
        elsewhere = leader is not None and leader not in copies.values()
        # The reply may have been lost, so after a while send to the same node again.
        if elsewhere or asyncio.get_running_loop().time() >= self.progress.again_at:
            self._flight.is_troubled = self._flight.was_silent = True
            self._send_copy(leader or last, *self._encode(program))
        if len(copies) > MAX_COPIES:
            oldest = next(iter(copies))
            del copies[oldest]
            oldest.cancel()
            self.progress.open -= 1
            self.progress.unsure = True


def _was_rolled_back(error: Exception) -> bool:
    """Return True if a guard or a statement of the user made the database undo the whole request."""
    refused = isinstance(error, TransactionRefused | DuplicateMessage)
    return refused or (isinstance(error, StatementError) and error.is_users)
