"""A user table as a source of messages."""

from __future__ import annotations

import asyncio
import logging
import time
from asyncio import Future
from collections import deque
from collections.abc import Sequence
from copy import copy
from dataclasses import dataclass
from typing import Any

import orjson

from ..._core import MAX_LARGE, ClaimFuture
from ...backends.commit_watch import CommitWatch
from ...dispatch.claims import notify
from ...errors import Closed, LeaseLost, RqfastError, Unavailable
from ...inbox.inspect import prepare_statements
from ...inbox.publish import stored_time, table_key
from ...inbox.requests import MAX_SETTLED, InboxRequest, RowChange, SettlementQueue
from ...inbox.row import Row
from ...inbox.search import GroupCursor, PollTimer, RefusedRows
from ...inbox.statements import DEAD, DONE, EXTEND, PARK, RETRY_LATER, UNCLAIM, UNLOCK, InboxStatements
from ...inbox.statistics import CHECK_INTERVAL, statistics_cleanup
from ...inbox.table import Address, Inbox, as_address
from ...messages import PublishItem
from ...texts.text import escape_control_characters
from ...transport.aio import AsyncTransport
from ..delivery import Past
from .inbox_crashes import RowCrashes
from .sources import REFUSALS, MessageSource

log: logging.Logger = logging.getLogger("rqfast")

MAX_ROWS = 1000

# The maximum length of a dead letter's reason and error, in characters.
MAX_REASON = 4000


@dataclass(slots=True, eq=False)
class PendingClaim:
    """A claim that has no result yet.

    Attributes:
        future: gets the rows.
        claim: the future that the caller has. It must stay alive until the result comes.
        waits: whether it waits for rows. Otherwise, the result can be an empty list.
        ahead_of: see `MessageSource.claim`.
    """

    limit: int
    future: Future[list[Row]]
    claim: ClaimFuture
    waits: bool
    ahead_of: int


class InboxSource(MessageSource):
    """Claims and settles rows of a user table.

    One task sends the requests, one at a time. A request has all settlements and claims that came in the meantime. If
    there are only claims, the task first polls the table, because each request writes to the database.

    Args:
        table: an Inbox or some of its groups.
        worker_id: shown to operators as part of the token.
        visibility: the length of a lease in seconds.
        dead_letter: another group of the table (str), an Inbox with the same columns, or None.
    """

    def __init__(
        self,
        table: Inbox | Address,
        transport: AsyncTransport[Any],
        *,
        worker_id: str,
        visibility: float,
        dead_letter: str | Inbox | None = None,
    ) -> None:
        self._address = as_address(table)
        self._inbox = self._address.inbox
        self.name: str = self._inbox.table
        self.transport = transport
        self._api = transport.worker_api
        self.now = self._api.now
        self._worker_id = worker_id
        self._visibility = visibility
        self._dead_letter = dead_letter
        self._sql: InboxStatements | None = None
        self._cursor = GroupCursor(self._address.selection, dead_letter if isinstance(dead_letter, str) else None)
        self._refused = RefusedRows(self._api.now)
        self._crashes = RowCrashes(self._api)
        self._settlements = SettlementQueue(self._wake)
        self._claims: deque[PendingClaim] = deque()
        self._taken: list[PendingClaim] = []
        self._may_have_more = False
        self._check_statistics_at = 0.0
        self._warned_no_delay = False
        self._timer = PollTimer(self._api.now, self._api.max_poll)
        self._commits = CommitWatch()
        self._task: asyncio.Task[None] | None = None
        self._request_lock = asyncio.Lock()
        self._notified = False
        notify.subscribe(table_key(self._api.key, self.name), self._on_published)

    async def check(self) -> None:
        """Check the table's columns and indexes, and whether the database accepts the statements.

        Raises:
            SchemaError: the table or a column is missing.
        """
        self._sql = await prepare_statements(self._address, self._dead_letter, self._api.statements, self._api.read)
        await self._check_statistics()

    async def _check_statistics(self) -> None:
        self._check_statistics_at = self._api.now() + CHECK_INTERVAL
        try:
            cleanup = await statistics_cleanup(self.name, self._api.statements, self._api.read)
            if cleanup is not None:
                reader = InboxRequest(await self._statements(), self._api.now).result_reader()
                await self._api.on_table([], [cleanup], [], reader)
        except RqfastError as error:
            log.warning("table %s: statistics could not be checked, claims may be slow: %s", self.name, error)

    async def _statements(self) -> InboxStatements:
        if self._sql is None:
            await self.check()
        assert self._sql is not None
        return self._sql

    def clone(self, transport: AsyncTransport[Any]) -> InboxSource:
        clone = InboxSource(
            self._address,
            transport,
            worker_id=self._worker_id,
            visibility=self._visibility,
            dead_letter=self._dead_letter,
        )
        clone._sql = self._sql
        return clone

    # -- claims -------------------------------------------------------------------------------------------

    def claim(self, limit: int, *, waits: bool = True, ahead_of: int = 0) -> ClaimFuture:
        """See `MessageSource.claim`. If a group is worked in order, the result has at most one of its rows."""
        future: Future[list[Row]] = asyncio.get_running_loop().create_future()
        on_unused: Any = self._unclaim_unused
        result = ClaimFuture(future, on_unused)
        future.add_done_callback(self._on_claim_done)
        self._claims.append(PendingClaim(min(limit, MAX_ROWS), future, result, waits, ahead_of))
        self._wake()
        return result

    def end_wait(self) -> None:
        for claim in self._taken:
            claim.waits = False
        for claim in self._claims:
            if claim.waits and not claim.future.done():
                claim.future.set_result([])
                self._timer.poll_now()

    def _on_claim_done(self, future: Future[list[Row]]) -> None:
        if future.cancelled():
            # Wake `_send_all`, so that it ends now if this was the last claim, and not after its pause.
            self._timer.poll_now()

    def _unclaim_unused(self, rows: list[Row]) -> None:
        """Unclaim rows that nobody took. Any thread may call this, because futures are collected in any thread."""
        self._api.call_soon(lambda: self._unclaim_in_background([row for row in rows if not row.settled]))

    def _unclaim_in_background(self, rows: Sequence[Row]) -> None:
        for row in rows:
            # Ignore errors, because a lost lease leaves nothing to unclaim. Read the exception all the same, or asyncio
            # would log it (CPython 3.11, Lib/asyncio/futures.py, `Future.__del__`).
            self.unclaim(row).add_done_callback(lambda done: done.cancelled() or done.exception())

    def _on_published(self) -> None:
        """Poll soon, because this process published a row. Any thread may call this."""
        if not self._notified:
            self._notified = True
            self._api.call_soon(self._poll_published)

    def _poll_published(self) -> None:
        self._notified = False
        self._timer.poll_now()

    # -- settlements --------------------------------------------------------------------------------------

    def ack(
        self, message: Row, publish: Sequence[PublishItem] = (), with_statements: Sequence[Sequence[Any]] = ()
    ) -> Future[None]:
        addition = self._api.additions(message.id, publish, [*with_statements, *self._crashes.finished(message)])
        return self._settlements.add(RowChange(message, DONE, addition=addition))

    def nack(self, message: Row, delay: float = 0.0, error: str | None = None, count: bool = True) -> Future[None]:
        """See `MessageSource.nack`. In an exclusive group, the row goes behind those that are due."""
        if self._inbox.exclusive:
            if delay and not self._inbox.has("retry_at"):
                # The table has no column for the time of the retry, and parking the row would block the other rows of
                # its group. So make the row due at once, and let only this process skip it during the delay.
                self._refused.delay(message.id, delay)
                self._timer.poll_in(delay)
                delay = 0.0
            return self.defer(message, delay, count)
        return self._retry(message, PARK if delay else UNLOCK, delay, count)

    def defer(self, message: Row, delay: float, count: bool = True) -> Future[None]:
        """See `MessageSource.defer`. Without a column for the time, the row is due at once."""
        if self._inbox.has("retry_at"):
            return self._retry(message, RETRY_LATER, delay, count)
        if delay and not self._warned_no_delay:
            self._warned_no_delay = True
            log.warning(
                "table %s has no column with the role retry_at, so its rows are retried without a delay", self.name,
            )  # fmt: skip
        return self._retry(message, UNLOCK, 0.0, count)

    def _retry(self, row: Row, action: int, delay: float, count: bool) -> Future[None]:
        addition = self._api.additions(row.id, (), self._crashes.retried(row, count))
        return self._settlements.add(RowChange(row, action, delay, count, addition=addition))

    def dead_letter(
        self,
        message: Row,
        reason: str,
        error: str | None,
        with_statements: Sequence[Sequence[Any]] = (),
        cause: BaseException | None = None,
    ) -> Future[None]:
        """See `MessageSource.dead_letter`. Without `dead_letter=`, the row is deleted and logged."""
        if self._dead_letter is None:
            log.error(
                "table %s: deleting row %r of group %r, because there is no dead_letter=: %s (%s)",
                self.name, message.id, message.group_id, escape_control_characters(reason),
                None if error is None else escape_control_characters(error),
            )  # fmt: skip
            return self.ack(message, with_statements=with_statements)
        addition = self._api.additions(message.id, (), [*with_statements, *self._crashes.finished(message)])
        texts = (_storable(reason), None if error is None else _storable(error))
        return self._settlements.add(RowChange(message, DEAD, dead_reason=texts, addition=addition))

    def unclaim(self, message: Row) -> Future[None]:
        return self.unclaim_unused(message)

    def unclaim_unused(self, message: Row, delay: float = 0.0) -> Future[None]:
        """See `MessageSource.unclaim_unused`. An interrupted row keeps a lease that has ended, for the next claim."""
        addition = self._api.additions(message.id, (), self._crashes.unclaimed(message))
        if message.was_interrupted:
            return self._settlements.add(RowChange(message, EXTEND, -1.0, False, addition=addition))
        return self._settlements.add(RowChange(message, UNCLAIM, addition=addition))

    def claimed_before(self, messages: list[Row]) -> list[Row]:
        return [one for one in messages if one.was_interrupted or one.attempts > 1]

    async def pasts(self, messages: Sequence[Row]) -> dict[Any, Past]:
        return await self._crashes.pasts(messages)

    def save_starts(self, starts: Sequence[tuple[Row, int]]) -> Future[None]:
        return self._api.run(self._crashes.started([row for row, _ in starts]))

    async def count_by_state(self) -> dict[str, int]:
        now = stored_time(self._inbox, "locked_until", self._api.now())
        return await self._count("inbox_left", [(await self._statements()).left, None, now, self._cursor.parameter()])

    def extend(self, messages: Sequence[Row], visibility: float) -> Future[list[Row]]:
        return asyncio.get_running_loop().create_task(self._settlements.extend(messages, visibility))

    # -- requests -----------------------------------------------------------------------------------------

    def _wake(self) -> None:
        """Send a request soon. It contains all that is added before the next iteration of the loop."""
        self._timer.poll_now()
        if self._task is None:
            self._task = asyncio.create_task(self._send_all(), name=f"rqfast: table {self.name}")

    async def has_work(self) -> bool:
        """Return whether a claim would find rows after the request under way."""
        async with self._request_lock:
            return await self._has_rows()

    async def _has_rows(self) -> bool:
        """Return whether a claim would find rows. This only reads.

        One statement visits a limited number of groups. The next one continues where it stopped.
        """
        await self._count_due()
        cut = self._cursor.search(await self._statements()).cut
        self._cursor.start_search()
        while not (found := await self._find(1)) and cut is not None:
            stopped = (await self._api.read(["inbox_cut"], [[cut, None, None, self._cursor.parameter()]]))[0]
            if not stopped or not self._cursor.skip_to(*stopped[0]) or self._settlements:
                return False
        return bool(found)

    async def _count_due(self) -> None:
        sql = await self._statements()
        if sql.among_due:
            now = stored_time(self._inbox, "locked_until", self._api.now())
            rows = (await self._api.read(["inbox_few"], [[sql.few_are_due, now]]))[0]
            self._cursor.counted(bool(rows[0][0]))

    async def _find(self, limit: int) -> list[Any]:
        """Return the ids of the rows that a claim would take. This only reads."""
        look = self._cursor.search(await self._statements()).look
        now = stored_time(self._inbox, "locked_until", self._api.now())
        parameters = [None, now, self._cursor.parameter(), limit, self._refused.parameter()]
        rows = (await self._api.read(["inbox_look"], [[look, *parameters]]))[0]
        found: list[Any] = orjson.loads(rows[0][0])
        return found

    async def drain(self) -> None:
        # `_unclaim_unused` starts its unclaims in the next iteration of the loop. Let it run first, or this method
        # would return before they are sent.
        await asyncio.sleep(0)
        while self._task is not None:
            await asyncio.wait((self._task,))

    async def _send_all(self) -> None:
        """Send requests until there are no settlements and no claims."""
        try:
            while self._settlements or self._claims:
                self._timer.start_poll()
                async with self._request_lock:
                    began = time.monotonic()
                    is_idle = await self._send_next()
                self._commits.polled(not is_idle, began)
                if is_idle and self._claims:
                    with self._api.wake_on_commit(self._commits, self._timer.poll_once):
                        await self._timer.wait()
        except asyncio.CancelledError:
            # The event loop is closing.
            while self._claims:
                self._claims.pop().future.cancel()
            raise
        finally:
            self._task = None
            if self._settlements:
                self._wake()

    async def _send_next(self) -> bool:
        """Send the next request if it is needed. Return True if there is nothing to do until a row becomes due."""
        settlements = self._settlements.take_batch()
        claims = self._taken = self._take_claims(settlements)
        if not settlements and not claims:
            return False  # All claims were cancelled.
        limit = min(MAX_ROWS, sum(claim.limit for claim in claims))
        lost: list[int] = []
        rows: list[Row] = []
        began = time.monotonic()
        try:
            if settlements:
                lost, rows = await self._send(settlements, limit)
            elif self._may_have_more or await self._has_rows():
                rows = await self._claim_accepted(limit)
        except asyncio.CancelledError:
            self._fail(Closed("this subscription was closed"), settlements, [])
            self._claims.extend(claims)
            raise
        except Exception as error:
            if isinstance(error, (*REFUSALS, LeaseLost)) and settlements and len(settlements) + len(claims) > 1:
                # One settlement has probably made the whole request fail, and nothing was applied. Send them again in
                # smaller requests, so that only that one gets the error.
                self._settlements.split(settlements, getattr(error, "statement", ""))
                self._claims.extendleft(reversed(claims))
            else:
                self._fail(error, settlements, claims)
            return False
        self._finish_settlements(settlements, lost)
        if claims:
            try:
                rows = await self._refreshed(rows, began)
            finally:
                self._distribute(claims, rows)
        return not settlements and not rows

    async def _refreshed(self, rows: list[Row], began: float) -> list[Row]:
        """Extend leases that a slow link has half used up since the monotonic time `began`. Return the rows left."""
        while rows and self._api.download_since(began) and rows[0].remaining() < self._visibility / 2:
            # If all these leases are lost, let the claims return nothing, so that the worker can choose a smaller
            # claim. Repeating the same one could lose them again.
            self.end_wait()
            began, extensions = time.monotonic(), [RowChange(row, EXTEND, self._visibility) for row in rows]
            try:
                lost, _ = await self._send(extensions, 0)
            except RqfastError:
                break  # The next request reports the error.
            kept = [one for position, one in enumerate(extensions) if position not in lost]
            for extension in kept:
                extension.succeed()
            rows = [one.row for one in kept]
        return rows

    def _take_claims(self, settlements: list[RowChange]) -> list[PendingClaim]:
        """Return the claims for the next request."""
        claims: list[PendingClaim] = []
        if any(one.max_together < MAX_SETTLED for one in settlements):
            return claims
        room = MAX_ROWS
        while self._claims and room > 0:
            claim = self._claims.popleft()
            if not claim.future.done():
                room -= claim.limit
                claims.append(claim)
        return claims

    async def _claim_accepted(self, limit: int) -> list[Row]:
        """Claim up to `limit` rows. If the database refuses to claim one of them, find it and skip it for a while."""
        while True:
            try:
                return (await self._send([], limit))[1]
            except REFUSALS as error:
                if isinstance(error, Unavailable) or self._refused.is_full:
                    raise
                # Find the refused row by claiming half as many rows each time. If the table has just changed, this can
                # blame another row, which is then skipped for a moment.
                found = await self._find(limit)
                if not found:
                    raise
                if len(found) == 1:
                    delay = self._refused.add(found[0])
                    self._timer.poll_in(delay)
                    log.warning(
                        "table %s: the database refuses to claim row %r, retrying in %g s: %s",
                        self.name, found[0], delay, error,
                    )  # fmt: skip
                limit = max(1, len(found) // 2)

    async def _send(self, settlements: list[RowChange], limit: int) -> tuple[list[int], list[Row]]:
        """Send settlements and a claim of up to `limit` rows.

        Return the positions of settlements whose lease was lost, and the claimed rows.
        """
        sql = await self._statements()
        # A cloned transport opens only with its first call, and `now` is not the queue's time before that. Open it
        # first, or the request would compute its times from the wrong clock.
        await self._api.opened()
        if limit and self._api.now() >= self._check_statistics_at:
            await self._check_statistics()
        if limit and self._cursor.needs_count:
            await self._count_due()
        request = InboxRequest(sql, self._api.now)
        if settlements:
            request.settle(settlements)
        if limit:
            pick, cursor, refused = self._cursor.search(sql).pick, self._cursor.parameter(), self._refused.parameter()
            request.claim(limit, self._visibility, pick, cursor, refused, self._worker_id)
            if (ahead_of := max([claim.ahead_of for claim in self._taken], default=0)) > MAX_LARGE:
                request.leave_large_rows(limit, ahead_of)
        additions = [one.addition for one in settlements if one.addition is not None]
        result: tuple[list[int], list[Row]] = await self._api.on_table(
            request.settle_statements, additions, request.claim_statements, request.result_reader()
        )
        return result

    def _fail(self, error: Exception, settlements: list[RowChange], claims: list[PendingClaim]) -> None:
        if not isinstance(error, RqfastError):
            log.error("unexpected error in a request on table %s", self.name, exc_info=error)
            error = RqfastError(f"unexpected error in a request on table {self.name}: {error!r}")
        for settlement in settlements:
            settlement.fail(copy(error))
        for claim in claims:
            if not claim.future.done():
                claim.future.set_exception(copy(error))

    def _finish_settlements(self, settlements: list[RowChange], lost: list[int]) -> None:
        for position, settlement in enumerate(settlements):
            if position in lost:
                settlement.fail(settlement.lease_lost())
                continue
            settlement.succeed()
            if settlement.action in (PARK, RETRY_LATER):
                self._timer.poll_in(settlement.delay)
        if any(one.action != EXTEND for one in settlements):
            # The next rows of these groups can be claimed now.
            self._may_have_more = True

    def _distribute(self, claims: list[PendingClaim], rows: list[Row]) -> None:
        self._may_have_more = len(rows) >= sum(claim.limit for claim in claims)
        if rows:
            self._cursor.advance(rows[-1].group)
            self._timer.pauses.on_claimed()
        # All rows have the same lease. It may have expired if the reply was lost and the request repeated.
        valid = rows if rows and rows[0].remaining() else []
        start = 0
        for claim in claims:
            if claim.future.done():
                continue
            share = valid[start : start + claim.limit]
            start += len(share)
            if share or not claim.waits:
                claim.future.set_result(share)
            else:
                self._claims.append(claim)
        self._unclaim_in_background(rows[start:])


def _storable(text: str) -> str:
    """Replace characters that cannot be stored, and shorten the text."""
    return text.encode("utf-8", "replace").decode()[:MAX_REASON]
