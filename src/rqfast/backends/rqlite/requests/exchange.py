"""Sends one batch until its outcome is known. It reports events to `retry.py`, and carries out the actions."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable

from ...._core import Batch, Claim, Program, Reply, Request, StatementTexts, Transaction, merge
from ....errors import (
    DuplicateMessage,
    MalformedReply,
    OutcomeUnknown,
    RequestTooLarge,
    RqfastError,
    SchemaError,
    StatementError,
    TransactionRefused,
    Unavailable,
    Undecided,
)
from ...hub.client import HubClient
from ..http.client import BYTES_A_SECOND, EXECUTE, FIRST_PAUSE, RqliteClient, deadline_in
from ..http.copies import MAX_COPIES, MAX_WAIT, SILENCE_TIMEOUT, SLOW_LINK, Copies
from ..http.post import Post
from ..http.replies import FOLLOW, ReplyKind, SendResult, too_large
from .lane import Lane
from .lane_reads import read_reason, read_results
from .request_size import MIN_BODY, RequestSize
from .retry import Action, Event, RequestState, event_of
from .window import Flight, Window

# Seconds between two copies to the same node. The time doubles with each.
FIRST_PATIENCE, LONGEST_PATIENCE = 2.0, 8.0
# A request with settlements or claims counts as costly if it has fewer rows than this. The node then spends most of the
# time on compiling the statements.
MANY_ROWS = 256
# An upload without visible progress gets its second copy after this part of `timeout`, at the latest.
LAST_CHANCE = 0.8


class Exchange:
    """One batch in flight. It has a lane and a place in the window until `end`. See `base.Lane`."""

    def __init__(
        self, batch: Batch, lane: Lane, window: Window, size: RequestSize, hub: HubClient, on_sent: Callable[[], None]
    ) -> None:
        self._lane, self._client, self._window, self._size, self._hub = lane, lane.client, window, size, hub
        self._on_sent = on_sent
        self._now = asyncio.get_running_loop().time
        self._state = RequestState()
        self._copies = Copies(lane.client, FIRST_PATIENCE, LONGEST_PATIENCE)
        self._changed = asyncio.Event()
        self._flight = Flight(self._state, self._changed.set, batch.new_rows < batch.rows < MANY_ROWS)
        self._needs_line_objects = False
        self._taken_over: Program | None = None
        # After this time on the loop's clock, a large request is not sent again. It is withdrawn, and its calls go into
        # smaller requests.
        self._slow_at = math.inf
        self._pause = FIRST_PAUSE
        # The node of the last result.
        self._node = ""
        self._error = ""
        lane.is_free = False
        window.add(self._flight, time.monotonic())

    @property
    def may_be_applied(self) -> bool:
        return self._state.may_be_applied

    @property
    def last_error(self) -> str:
        return SLOW_LINK if self._copies.is_moving() else self._error

    def seconds_still(self, batch: Batch) -> float:
        # Progress on the link extends the deadlines of the callers, which must not go on forever. So uploads stop
        # counting after too many copies. A download counts only for claims, because only they need long replies.
        if self._state.copies_written > MAX_COPIES:
            return math.inf
        reads_results = self._state.is_number_used
        if (reads_results or self._copies.receiving()) and not any(map(_may_claim, batch.calls())):
            return math.inf
        return self._now() - (self._client.read_moved_at if reads_results else self._copies.moved_at())

    def stop_waiting(self) -> None:
        if not self._state.is_abandoned:
            self._state.on(Event.ABANDONED)
            self._copies.hurry()
        self._hub.stop_waiting(self._lane.name)

    def end(self) -> None:
        flight, lane = self._flight, self._lane
        # Keep the next request from reusing this number, even if this request was not applied. But a hub cannot skip
        # numbers. So with a hub, the number stays free unless another request has followed it.
        if flight.lane == lane.name and (flight.is_followed or self._hub.path is None):
            lane.spent = max(lane.spent, flight.number)
        lane.is_free = True
        self._window.end(flight, time.monotonic())

    def take_over(
        self, program: Program, needs_line_objects: bool, post: Post, body: int, sent_at: float
    ) -> asyncio.Task[SendResult]:
        """Continue a request whose first copy a calling thread has sent. Return the task for that copy's result."""
        flight, silence = self._flight, time.monotonic() - sent_at
        self._taken_over, self._needs_line_objects = program, needs_line_objects
        flight.lane, flight.number, flight.body = self._lane.name, self._lane.number + 1, body
        self._state.on(Event.TAKEN_OVER)
        self._window.on_sent(flight, post, sent_at)
        self._expect_reply(self._now() - silence, body)
        self._copies.begin_wait(self._now(), max(0.0, SILENCE_TIMEOUT - silence))
        return self._copies.start(post, program.names)

    async def send(self, batch: Batch) -> Reply | None:
        """Send the batch until its outcome is known. Return None if it was not applied and never will be.

        That happens if it was abandoned, if it needs smaller requests, or if the one before it was not applied.

        Raises:
            StatementError, SchemaError, ConfigError: a retry cannot succeed.
        """
        try:
            reply = await self._send_in_turn(batch)
        except asyncio.CancelledError:
            # A copy of this request may still be applied. Rename the lane, or the next batch could get the same number
            # and take the results of this batch for its own.
            self._lane.rotate()
            raise
        except Exception as error:
            if self._is_for_callers(error):
                raise
            reply = None
        finally:
            if self._copies.posts:
                await self._copies.close()
        self._state.on(Event.GIVEN_UP if reply is None else Event.RESULTS)
        return reply

    async def recover(self, batch: Batch, client: RqliteClient) -> Reply | None:
        """See `Backend.recover`. The client belongs to the running loop."""
        lane, state, flight, reply = self._lane, self._state, self._flight, None
        if state.may_be_applied:
            request = batch.request(lane.texts, flight.lane, flight.number, lane.dedup_window, lane.holder)
            skip = [lane.statements.opening["lane_skip"], flight.lane, flight.number]
            try:
                deadline = deadline_in(client.timeout)
                await client.send_until_answered(EXECUTE, [skip], list, names=["lane_skip"], deadline=deadline)
                replies = await read_results(client, merge(lane.texts, [request]), client.timeout)
            except RqfastError as error:
                kind = Undecided if isinstance(error, Unavailable) else OutcomeUnknown
                raise kind(f"this call may have taken effect, but its result cannot be read: {error}") from error
            reply = None if replies is None else replies[0]
            state.on(Event.NO_RESULT)
        state.on(Event.GIVEN_UP if reply is None else Event.RESULTS)
        return reply

    def _is_for_callers(self, error: Exception) -> bool:
        """Note the error that ends a request. Return True if its callers get it, False if their calls are sent again.

        Raise OutcomeUnknown if the error says that nothing was applied, although an earlier copy may have been.
        """
        state = self._state
        if _was_rolled_back(error) or isinstance(error, RequestTooLarge):
            # These errors are final. A copy that is still on its way fails too, or finds its number used up.
            state.on(Event.GIVEN_UP)
            return True
        self._lane.rotate()
        self._lane.texts.has_line_objects = False
        admits_doubt = isinstance(error, OutcomeUnknown) or not isinstance(error, RqfastError)
        if state.may_be_applied and not admits_doubt:
            raise OutcomeUnknown(
                f"this call may have taken effect: its first request got no answer, the second was refused: {error}"
            ) from error
        if admits_doubt or state.is_partly_applied:
            state.on(Event.NO_RESULT)
            return True
        state.on(Event.GIVEN_UP)
        if self._needs_line_objects and isinstance(error, SchemaError):
            # A restore has removed the objects of sql/queue/lines.sql. The next request creates them again.
            return False
        return not (state.is_abandoned and isinstance(error, Unavailable))

    async def _send_in_turn(self, batch: Batch) -> Reply | None:
        program = self._taken_over if self._window.is_first(self._flight) else await self._follow(batch)
        if (after := self._flight.after) is not None and not after.state.is_applied:
            if after.state.may_be_applied and self._state.may_be_applied:
                raise OutcomeUnknown("this call may have taken effect: it was sent behind one whose outcome is unknown")
            return None
        if program is None:
            if not self._lane.has_row:
                await self._lane.register(self._until_abandoned())
            if reply := await self._send_through_hub(batch):
                return reply
        return await self._send_until_decided(batch, program or self._next_program(batch))

    # -- behind other requests ------------------------------------------------------------------------------

    async def _follow(self, batch: Batch) -> Program | None:
        """Send a batch behind those in flight, and wait until they have ended. Return its program if it was sent."""
        flight, program = self._flight, None
        may_send = self._lane.has_row and not self._hub.takes(batch)
        while not self._window.is_first(flight):
            self._note_failed_copy()
            node, timer = self._client.cluster.leader, None
            if may_send and node is not None and not (self._copies.posts or self._state.is_troubled):
                pause = self._window.pause(time.monotonic(), flight)
                if not pause:
                    program = self._send_early(batch, program or self._next_program(batch), node)
                    may_send = program is not None
                elif pause < math.inf:
                    timer = asyncio.get_running_loop().call_later(pause, self._changed.set)
            self._changed.clear()
            await self._changed.wait()
            if timer is not None:
                timer.cancel()
        if program is not None:
            self._note_failed_copy()
            self._start_clock(batch)
        if self._copies.posts:
            # A pipelined copy cannot be answered before the request ahead of it. Do not count that wait as silence, or
            # a healthy request would be sent again.
            silence = max(0.0, time.monotonic() - flight.began_at)
            if not self._state.is_abandoned:
                self._expect_reply(self._now() - silence, flight.body)
            is_at_leader = self._copies.node == self._client.cluster.leader
            self._copies.begin_wait(self._now(), max(0.0, SILENCE_TIMEOUT - silence) if is_at_leader else 0.0)
        return program

    def _send_early(self, batch: Batch, program: Program, node: str) -> Program | None:
        """Send a copy while earlier requests are still in flight. Return None if the batch must be split instead."""
        body, names = self._encode(program)
        if not self._flight.body and not self._measure(batch, len(body)):
            return None
        post = self._new_post(node, body)
        post.behind = self._window.post_before(self._flight, time.monotonic())
        self._copies.start(post, names).add_done_callback(lambda _: self._changed.set())
        return program

    def _note_failed_copy(self) -> None:
        """Close a copy that has brought no outcome. Any other result waits until this request is the first."""
        if (task := self._copies.finished()) is not None:
            result = task.result()
            if result.kind in (ReplyKind.EARLY, ReplyKind.NOT_APPLIED, ReplyKind.UNKNOWN):
                self._on_result(self._copies.posts.pop(task), result)
            elif result.kind is not ReplyKind.APPLIED:
                self._state.on(Event.HELD_UP)

    # -- as the first request -------------------------------------------------------------------------------

    async def _send_through_hub(self, batch: Batch) -> Reply | None:
        """Return the reply. Return None if the database must be asked, with the same number."""
        lane, state = self._lane, self._state
        if state.is_withdrawn or lane.spent != lane.number or not self._hub.takes(batch):
            return None
        state.on(Event.OPENED)
        reply, is_unsure = await self._hub.send(self._request(batch, self._hub.texts, lane.number + 1))
        state.on(Event.CLOSED)
        if is_unsure:
            state.on(Event.HUB_UNSURE)
        if reply is not None:
            lane.record(self._flight.number)
        return reply

    async def _send_until_decided(self, batch: Batch, program: Program) -> Reply | None:
        lane = self._lane
        refusal: RqfastError | None = None
        # A copy that was sent behind other requests, or by a calling thread, may be open.
        action = Action.WAIT if self._copies.posts else Action.SEND
        while action is not Action.GIVE_UP:
            action, result = await (self._wait(program) if action is Action.WAIT else self._send(batch, program))
            if action is Action.EXPLAIN:
                refusal = await self._explain(batch, program, result)
            elif action not in (Action.WAIT, Action.GIVE_UP):
                is_over, reply = await self._take_results(batch, program, action, result)
                if is_over:
                    return self._conclude(batch, reply, refusal)
                if lane.name != self._flight.lane:
                    await lane.register(self._until_abandoned())
                    program = self._next_program(batch)
                if result.kind not in (ReplyKind.EARLY, ReplyKind.UNUSUAL):
                    self._pause = await self._client.back_off(self._pause)
        if refusal is not None:
            raise refusal
        return None

    async def _find_leader(self) -> str | None:
        """Return the node for the next copy, or None if the request needs none any more."""
        node = None
        # During each wait, the callers may time out with the error that nothing was applied. A copy that is sent after
        # that would make the error untrue, so check again.
        while not self._state.needs_no_copy:
            if node is not None:
                return node
            node = await self._client.leaders.current()
            if node is None and not self._state.needs_no_copy:
                self._pause = await self._client.back_off(self._pause)
        return None

    async def _send(self, batch: Batch, program: Program) -> tuple[Action, SendResult]:
        """Send a copy to the leader, and wait until one ends."""
        if (node := await self._find_leader()) is None:
            return Action.GIVE_UP, SendResult(ReplyKind.NOT_APPLIED)
        body, names = self._encode(program)
        if not self._flight.body:
            if not self._measure(batch, len(body)):
                return Action.GIVE_UP, SendResult(ReplyKind.NOT_APPLIED)
            self._start_clock(batch)
        copies, post = self._copies, self._new_post(node, body)
        self._expect_reply(self._now(), len(body))
        if copies.posts:
            copies.start(post, names)
        elif result := await copies.send_first(post, names):
            return self._on_result(post, result), result
        copies.begin_wait(self._now(), SILENCE_TIMEOUT if len(copies.posts) > 1 else 0.0)
        return await self._wait(program)

    async def _wait(self, program: Program) -> tuple[Action, SendResult]:
        """Wait until a copy ends. If all are silent, send more."""

        def on_wait(node: str | None) -> None:
            if node is not None:
                self._state.on(Event.SILENCE)
                body, names = self._encode(program)
                self._expect_reply(self._now(), len(body))
                self._copies.start(self._new_post(node, body), names)
            self._drop(self._copies.surplus())

        def deadline() -> float:
            return -math.inf if self._state.needs_no_copy else math.inf

        ended = await self._copies.next_result(self._client.leaders.find, on_wait, deadline)
        if ended is None:
            return Action.GIVE_UP, SendResult(ReplyKind.NOT_APPLIED)
        post, result = ended
        return self._on_result(post, result), result

    async def _explain(self, batch: Batch, program: Program, result: SendResult) -> RqfastError | None:
        """Return the error for a request that was rolled back, None to send it again. Raise any other error.

        A copy still in flight may succeed later: the dedup window has passed, an earlier ack of the run is applied, or
        the user's tables have changed. So the request is withdrawn before the error is reported.
        """
        error, state = result.error, self._state
        assert error is not None
        has_failed = isinstance(error, StatementError) and error.statement and not result.is_partial
        if not (_was_rolled_back(error) or (has_failed and not state.is_withdrawn)):
            if isinstance(error, SchemaError):
                state.on(Event.TABLES_MISSING)
            raise error
        if self._flight.is_followed and _was_rolled_back(error):
            state.on(Event.FOLLOWED_ROLLBACK)
        reason = await read_reason(self._client, self._lane.statements, batch, program, error, self._until_abandoned())
        if reason is not None:
            state.on(Event.ROLLED_BACK)
        return reason

    async def _take_results(
        self, batch: Batch, program: Program, action: Action, result: SendResult
    ) -> tuple[bool, Reply | None]:
        """Return whether the outcome is known, and the reply. None means that an empty request used up the number."""
        if action is Action.SEND:
            return False, None
        try:
            if action is Action.TAKE_ROWS:
                start = int(result.names[0] == FOLLOW)
                if result.names != program.names:
                    program = program.full_form()
                if self._state.is_withdrawn and result.names[start:] != program.names:
                    return True, None
                replies = program.replies(program.general_slots(result.rows[start:], result.results[start:]))
                if replies is not None:
                    return True, replies[0]
                self._state.on(Event.ROWS_MISSING)
            # Stop the copies that are downloading a reply. The read below fetches the same rows, and both would compete
            # for the link.
            self._drop(self._copies.receiving())
            replies = await read_results(self._client, program, MAX_WAIT)
        except MalformedReply as garbled:
            self._error = str(garbled)
            self._state.on(Event.NO_RESULT)
            self._window.on_no_result(self._flight)
            if self._state.is_withdrawn and not batch.has_callers:
                raise OutcomeUnknown(str(garbled)) from garbled
            return False, None
        if replies is not None:
            return True, replies[0]
        return await self._lane.has_skipped(self._flight.number), None

    def _conclude(self, batch: Batch, reply: Reply | None, refusal: RqfastError | None) -> Reply | None:
        """Return the reply. If an empty request took the number, raise its reason unless smaller requests can help."""
        flight, state = self._flight, self._state
        self._lane.record(flight.number + (reply is None))
        if reply is not None:
            began = max(flight.first_at, flight.sent_at + self._window.link.trip)
            if not state.is_troubled:
                download = self._client.downloads.longest_since(began)
                self._size.on_reply(flight.body, time.monotonic() - began - download)
            return reply
        state.on(Event.GIVEN_UP)
        if refusal is not None:
            raise refusal
        if state.is_too_large:
            if flight.body <= MIN_BODY or not batch.is_splittable:
                raise too_large(self._node, flight.body)
            self._size.on_refused(batch.size, flight.body)
        elif state.is_too_slow:
            self._size.on_slow(batch.size, flight.body)
        return None

    def _until_abandoned(self) -> Callable[[], float]:
        """Return a deadline that ends when no caller waits any more."""
        deadline = deadline_in(MAX_WAIT)
        return lambda: -math.inf if self._state.is_abandoned else deadline()

    # -- its copies -----------------------------------------------------------------------------------------

    def _next_program(self, batch: Batch) -> Program:
        lane, window = self._lane, self._window
        # If a proxy drops one of several pipelined requests, each later reply is matched to the wrong request. To
        # detect that, they all get different numbers and the general statements, whose reply contains the number.
        is_shared = not window.is_first(self._flight) and window.follows_large(self._flight)
        number = (max(lane.spent, window.highest_number) if is_shared else lane.spent) + 1
        request = self._request(batch, lane.texts, number)
        program, self._needs_line_objects = lane.program(request, lane.clock.now(), is_general=is_shared)
        return program

    def _request(self, batch: Batch, texts: StatementTexts, number: int) -> Request:
        self._flight.lane, self._flight.number = self._lane.name, number
        return self._lane.request(batch, texts, number)

    def _encode(self, program: Program) -> tuple[bytes, list[str]]:
        """Return the body of the next copy and the names of its statements."""
        lane, state, number, after = self._lane, self._state, self._flight.number, self._flight.after
        if state.may_be_applied and self._now() >= self._slow_at:
            state.on(Event.SLOW)
        if state.is_withdrawn:
            # The empty request skips the number of the withdrawn one. If it took that number, the request behind it
            # would see its predecessor as applied, and would be applied out of order.
            number += 1
            program = merge(lane.texts, [Request(lane.name, number)])
        elif state.needs_full_form:
            program = program.full_form()
        follows = None if after is None or after.state.is_applied else (after.lane, after.number)
        return lane.encode(program, number, follows)

    def _measure(self, batch: Batch, body: int) -> bool:
        """Note the size of a request before its first copy. Return False if it must be split instead."""
        fits = body <= MIN_BODY // 2 or not batch.is_splittable or self._size.fits(batch.size, body)
        # A request that a hub may still apply cannot be split. It must be sent whole under the same number, or its
        # calls could be applied twice.
        if fits or body <= MIN_BODY or self._state.may_be_applied:
            self._flight.body = body
        return self._flight.body > 0

    def _start_clock(self, batch: Batch) -> None:
        """Set the time after which a large request counts as slow. Call it once no other request is ahead of it."""
        if self._flight.body > MIN_BODY and batch.is_splittable:
            self._slow_at = self._now() + self._size.slow

    def _expect_reply(self, since: float, body: int) -> None:
        hidden = min(self._window.link.upload_seconds(body), LAST_CHANCE * self._client.timeout - FIRST_PATIENCE)
        # A large request also takes the server longer, and a second copy doubles that.
        upload = max(hidden, body / BYTES_A_SECOND)
        self._copies.expect_reply(since, upload)
        if not self._state.is_withdrawn:
            slow_at = max(since + self._size.slow, self._slow_at)
            self._copies.again_at = min(self._copies.again_at, slow_at + upload)

    def _new_post(self, node: str, body: bytes) -> Post:
        post = self._client.new_post(node, EXECUTE, body)
        post.on_written = self._on_written
        return post

    def _on_written(self, post: Post) -> None:
        if self._state.needs_no_copy:
            # While this copy was connecting, its callers got the error that nothing was applied. Writing the copy would
            # make that error untrue.
            raise ConnectionAbortedError("the request was withdrawn")
        self._state.on(Event.OPENED)
        if len(self._copies.posts) <= 1:
            self._window.on_sent(self._flight, post, time.monotonic())
            self._on_sent()

    def _drop(self, posts: list[Post]) -> None:
        self._copies.drop(posts)
        for post in posts:
            if post.peer is not None:
                self._state.on(Event.CLOSED)
                self._state.on(Event.NO_RESULT)

    def _on_result(self, post: Post, result: SendResult) -> Action:
        self._node = post.node
        if post.peer is not None:
            self._state.on(Event.CLOSED)
        if result.kind is ReplyKind.EARLY:
            self._window.on_early(self._flight)
        elif result.kind is ReplyKind.UNUSUAL:
            self._lane.texts.on_unusual()
        elif result.kind is ReplyKind.UNKNOWN:
            self._window.on_no_result(self._flight)
        if result.kind in (ReplyKind.NOT_APPLIED, ReplyKind.UNKNOWN):
            self._error = result.text
        return self._state.on_result(event_of(result))


def _was_rolled_back(error: Exception) -> bool:
    """Return True if a guard or a statement of the user made the database undo the whole request."""
    refused = isinstance(error, TransactionRefused | DuplicateMessage)
    return refused or (isinstance(error, StatementError) and error.is_users)


def _may_claim(call: object) -> bool:
    """Return whether an operation claims messages, or can claim the rows of a user table."""
    return type(call) is Claim or (type(call) is Transaction and call.reader is not None)
