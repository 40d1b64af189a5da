"""Requests on a user table: settlements and claims become SQL statements, and the reply becomes rows."""

from __future__ import annotations

import asyncio
import random
import secrets
from asyncio import Future
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

import orjson

from .._core import ResultReader, Transaction, ahead_limits, load_reply
from ..dispatch.producers.publish_many import MAX_SIZE
from ..errors import LeaseLost
from .publish import stored_time
from .row import Row, parse_quoted
from .statements import DEAD, DONE, EXTEND, PARK, RETRY_LATER, UNCLAIM, UNLOCK, InboxStatements, NamedStatement

# The maximum number of settlements in a request. SQLite searches their list for each row.
MAX_SETTLED = 256

# How often a settlement checks whether the extension before it has ended, in seconds.
EXTENSION_POLL = 0.005

ACTION_NAMES = {
    DONE: "ack",
    UNLOCK: "retry",
    PARK: "retry",
    RETRY_LATER: "retry",
    EXTEND: "extend",
    UNCLAIM: "unclaim",
    DEAD: "dead-letter",
}


@dataclass(slots=True, eq=False)
class RowChange:
    """A settlement of a claimed row, or an extension of its lease.

    Attributes:
        delay: seconds, for actions that need a time.
        count: whether a retry counts as an attempt.
        dead_reason: the reason and the error of a dead letter.
        addition: messages and statements that the outcome commits as well.
        max_together: how many settlements may share its request. After the database refused a request, it is smaller.
    """

    row: Row
    action: int
    delay: float = 0.0
    count: bool = True
    dead_reason: tuple[str, str | None] = ("", None)
    addition: Transaction | None = None
    max_together: int = MAX_SETTLED
    new_lease_end: float = 0.0
    future: Future[Any] = field(default_factory=lambda: asyncio.get_running_loop().create_future())

    def __post_init__(self) -> None:
        if self.addition is not None and any(call.dedup_id is not None for call in self.addition.publishes):
            # A message with a known id is not stored. It must not set the priority of a group for another row.
            self.max_together = 1

    @property
    def size(self) -> int:
        """The size of what the outcome commits as well, in bytes."""
        return 0 if self.addition is None else self.addition.size

    def succeed(self) -> None:
        """Report that it took effect."""
        if self.action == EXTEND:
            self.row.extend_to(self.new_lease_end)
            self.row.extending = False
        if not self.future.done():
            self.future.set_result(None)

    def fail(self, error: Exception) -> None:
        """Report that it did not take effect, or that this is unknown."""
        if self.action == EXTEND:
            self.row.extending = False
        else:
            # Unless the lease was lost, it can be used again.
            self.row.settled = isinstance(error, LeaseLost)
        if not self.future.done():
            self.future.set_exception(error)

    def lease_lost(self) -> LeaseLost:
        return LeaseLost(self.row.id, self.row.group_id, ACTION_NAMES[self.action], self.row.inbox.table)


class SettlementQueue:
    """The settlements that wait for a request. A lease can be settled once."""

    def __init__(self, on_added: Callable[[], None]) -> None:
        self._on_added = on_added
        self._waiting: deque[RowChange] = deque()

    def __bool__(self) -> bool:
        return bool(self._waiting)

    def _append(self, settlement: RowChange) -> None:
        self._waiting.append(settlement)
        self._on_added()

    def add(self, settlement: RowChange) -> Future[None]:
        """Add a settlement that ends a lease. Return its future."""
        if settlement.row.settled:
            settlement.fail(settlement.lease_lost())
        else:
            settlement.row.settled = True
            self._add_after_extension(settlement)
        return settlement.future

    def _add_after_extension(self, settlement: RowChange) -> None:
        if settlement.row.extending and not settlement.row.inbox.has("token"):
            # The end of the lease is its token, and the extension under way changes it.
            asyncio.get_running_loop().call_later(EXTENSION_POLL, self._add_after_extension, settlement)
        else:
            self._append(settlement)

    async def extend(self, rows: Sequence[Row], visibility: float) -> list[Row]:
        """Extend leases to `visibility` seconds from now. Return the rows whose lease was lost."""
        results = await asyncio.gather(*(self._extend(row, visibility) for row in rows), return_exceptions=True)
        for result in results:
            if isinstance(result, BaseException) and not isinstance(result, LeaseLost):
                raise result
        return [row for row, result in zip(rows, results, strict=True) if result is not None]

    async def _extend(self, row: Row, visibility: float) -> None:
        while not row.start_extension():  # noqa: ASYNC110 - another thread may extend it
            await asyncio.sleep(EXTENSION_POLL)
        extension = RowChange(row, EXTEND, visibility)
        if row.settled:
            # Another thread may settle the row. It sets `settled` before it reads `extending`. This does the reverse.
            extension.fail(extension.lease_lost())
        else:
            self._append(extension)
        await extension.future

    def take_batch(self) -> list[RowChange]:
        """Remove and return the settlements of the next request."""
        batch: list[RowChange] = []
        size, limit = 0, MAX_SETTLED
        while self._waiting and len(batch) < (limit := min(limit, self._waiting[0].max_together)):
            size += self._waiting[0].size
            if batch and size > MAX_SIZE:
                break
            batch.append(self._waiting.popleft())
        return batch

    def split(self, refused: Sequence[RowChange], statement: str) -> None:
        """Send the settlements of a refused request again.

        If the failed statement belongs to one of them, that one gets its own request. Otherwise, the requests have
        half the size, until one fails by itself.
        """
        culprits = [one for one in refused if one.addition is not None and statement in dict(one.addition.statements)]
        for settlement in culprits or refused:
            settlement.max_together = 1 if culprits else max(1, len(refused) // 2)
        self._waiting.extendleft(reversed(refused))


class InboxRequest:
    """Builds the SQL statements of one request, and reads its reply.

    The result is a tuple: the positions of settlements whose lease was lost, and the claimed rows.
    """

    def __init__(self, sql: InboxStatements, clock: Callable[[], float]) -> None:
        self._sql = sql
        self._inbox = sql.inbox
        self._clock = clock
        self._now = clock()
        self._lease_end = 0.0
        self._token: Any = None
        self._lost: LeaseLost | None = None
        self.settle_statements: list[NamedStatement] = []
        self.claim_statements: list[NamedStatement] = []

    def _time(self, seconds: float, role: str) -> Any:
        return stored_time(self._inbox, role, seconds)

    def _new_lease_end(self, visibility: float) -> float:
        # Without a token column, the end of a lease is its token. So it must be unique.
        # Its last microsecond is odd, and that of a parked row is even. So a claim can tell a crash from a retry.
        return (round((self._now + visibility) * 1e6) + random.randrange(1000) | 1) / 1e6

    def settle(self, settlements: list[RowChange]) -> None:
        self._lost = settlements[0].lease_lost()
        listed = [[one.row.id, one.row.token, one.action, *self._arguments(one)] for one in settlements]
        text = orjson.dumps(listed).decode()
        add = self.settle_statements.append
        add(_statement("inbox_verdict", self._sql.verdict, [text, self._time(self._now, "locked_until")]))
        needed = [position for position, one in enumerate(settlements) if one.addition is not None]
        if needed:
            add(_statement("guard", self._sql.guard, ["[]", orjson.dumps(needed).decode()]))
        processed_at = self._time(self._now, "processed_at") if self._inbox.has("processed_at") else None
        statements = [
            one
            for action in sorted({one.action for one in settlements})
            for one in self._sql.settle(action, processed_at)
        ]
        uncounted = [position for position, one in enumerate(settlements) if not one.count]
        if uncounted:
            statements += self._sql.uncount(orjson.dumps(uncounted).decode())
        for name, sql, parameters in statements:
            add(_statement(name, sql, [text, *parameters]))

    def _arguments(self, settlement: RowChange) -> list[Any]:
        if settlement.action == PARK:
            return [self._time((round((self._now + settlement.delay) * 1e6) & ~1) / 1e6, "locked_until")]
        if settlement.action == RETRY_LATER:
            return [self._time(self._now + settlement.delay, "retry_at")]
        if settlement.action == EXTEND:
            settlement.new_lease_end = self._new_lease_end(settlement.delay)
            return [self._time(settlement.new_lease_end, "locked_until")]
        return list(settlement.dead_reason) if settlement.action == DEAD else []

    def claim(self, limit: int, visibility: float, pick: str, cursor: str, refused: str, worker_id: str) -> None:
        """Add a claim of up to `limit` rows."""
        self._lease_end = self._new_lease_end(visibility)
        end = self._time(self._lease_end, "locked_until")
        self._token = f"~{worker_id}:{secrets.token_hex(8)}" if self._inbox.has("token") else end
        found = [self._time(self._now, "locked_until"), cursor, limit, refused]
        self.claim_statements = [
            _statement("inbox_pick", pick, found),
            _statement("inbox_interrupted", self._sql.note_interrupted, []),
            _statement("inbox_take", self._sql.take, [end, self._token]),
        ]

    def leave_large_rows(self, limit: int, ahead_of: int) -> None:
        """Let the claim of `limit` rows end early if they are large. See sql/queue/ahead.sql for the reason."""
        limits = list(ahead_limits(limit, ahead_of))
        self.claim_statements.insert(1, _statement("inbox_cut_pick", self._sql.cut_pick, limits))

    def result_reader(self) -> ResultReader:
        """Return what reads the result, which is the last statement of the request."""
        if self._token is not None:
            return ResultReader(self._sql.outcome, self._sql.again, [self._token], self._read_claim, self._lost)
        sql = self._sql
        return ResultReader(
            sql.outcome_settled, sql.again_settled, [], lambda text: (orjson.loads(text or "[]"), []), self._lost
        )

    def _read_claim(self, text: Any) -> tuple[list[int], list[Row]]:
        lost, turn, picked, interrupted, found = load_reply(text)
        order = {identity: position for position, identity in enumerate(picked or [])}
        rows = []
        for values in found or []:
            columns = dict(zip(self._sql.columns, map(parse_quoted, values), strict=True))
            rows.append(
                Row(self._inbox, columns, self._token, self._lease_end, turn, self._clock, self._sql.first_attempt)
            )
            rows[-1].was_interrupted = rows[-1].id in (interrupted or ())
        rows.sort(key=lambda row: order.get(row.id, len(order)))
        return lost or [], rows


def _statement(name: str, sql: str, parameters: list[Any]) -> NamedStatement:
    # SQLite refuses parameters that the statement does not use. The lane is number 1.
    used = max((number for number in range(1, 6) if f"?{number}" in sql), default=1)
    return name, sql, parameters[: used - 1]
