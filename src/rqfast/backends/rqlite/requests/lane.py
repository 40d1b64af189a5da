"""A lane's name, its numbers and its row in the database."""

from __future__ import annotations

import asyncio
import math
import uuid
from collections.abc import Callable
from dataclasses import dataclass, field

import orjson

from ...._core import Batch, Program, Request, StatementTexts, encode_program, merge, shortest_program
from ....arguments.options import default_worker_id
from ....errors import SchemaError
from ....sql import Statements
from ...clock import QueueClock
from ..http.client import EXECUTE, RqliteClient
from ..http.copies import MAX_WAIT
from ..http.replies import FOLLOW
from .lane_reads import read_lane_numbers

# The database deletes a lane's row after an idle day. Register a new one long before that.
MAX_IDLE = 6 * 3600.0
# A missing lane row proves that a request was not applied, but only for this many seconds after the last write. Later,
# the database may have applied the request and then deleted the row as idle.
MAX_DOUBT = 23 * 3600.0


@dataclass(eq=False)
class Lane:
    """A numbered stream of requests. One `Exchange` at a time uses it.

    Attributes:
        number: the number in its row.
        spent: the highest number that no new request may have.
    """

    client: RqliteClient
    statements: Statements
    texts: StatementTexts
    clock: QueueClock
    dedup_window: float
    holder: str = field(default_factory=default_worker_id)
    is_free: bool = True

    def __post_init__(self) -> None:
        self.rotate()

    def rotate(self) -> None:
        """Take a new name, so that old requests cannot be confused with new ones."""
        self.name: str = uuid.uuid4().hex[:16]
        self.number: int = 0
        self.spent: int = 0
        self._written_at = -math.inf

    def record(self, number: int) -> None:
        """Note that a request has written this number to the lane's row. A new row has 0."""
        self.number = self.spent = number
        self._written_at = asyncio.get_running_loop().time()

    @property
    def has_row(self) -> bool:
        return asyncio.get_running_loop().time() - self._written_at < MAX_IDLE

    async def register(self, deadline: Callable[[], float]) -> None:
        """Create a row under a new name."""
        self.rotate()
        statement = [self.statements.queue["lane_open"], orjson.dumps([self.name]).decode(), self.clock.now()]
        await self.client.send_until_answered(EXECUTE, [statement], list, names=["lane_open"], deadline=deadline)
        self.record(0)

    def request(self, batch: Batch, texts: StatementTexts, number: int) -> Request:
        return batch.request(texts, self.name, number, self.dedup_window, self.holder)

    def program(self, request: Request, now: float, is_general: bool = False) -> tuple[Program, bool]:
        """Return the program of a request, and whether it relies on the objects of sql/queue/lines.sql."""
        texts, had_objects = self.texts, self.texts.has_line_objects
        program = merge(texts, [request]) if is_general else shortest_program(texts, request, now)
        # Building a program that uses these objects clears `has_line_objects` until its reply comes. Restore the flag,
        # or the requests behind this one would all create the objects again. An error clears it in `Exchange`.
        needs_objects, texts.has_line_objects = had_objects and not texts.has_line_objects, had_objects
        return program, needs_objects

    def encode(self, program: Program, number: int, follows: tuple[str, int] | None) -> tuple[bytes, list[str]]:
        """Return the body of a copy and the names of its statements. It needs the lane and number that it `follows`."""
        if follows is None and number == self.number + 1:
            return encode_program(program.statements(self.clock.now())), program.names
        # The short statement of a lone call fails in each unusual case. If it has a RETURNING, rqlite before v9.4.2
        # would still commit the `lane_follow` before it (see `_of_slots` in http/replies.py). So use the full form.
        program = program.full_form()
        statements = program.statements(self.clock.now())
        follow = [self.statements.queue[FOLLOW], self.name, self.number, number, *(follows or (self.name, self.number))]
        return encode_program([follow, *statements]), [FOLLOW, *program.names]

    async def has_skipped(self, number: int) -> bool:
        """Read why the row has no results for a number. Return True if an empty request has taken its place."""
        found = (await read_lane_numbers(self.client, self.statements, [self.name], MAX_WAIT)).get(self.name)
        if found == number + 1:
            return True
        # If the row has the number before the request or that of the request, the refusal came from another database: a
        # stray node behind the same load balancer. A copy may still arrive here, so the request must keep its lane and
        # number, or it could be applied twice. tests/fault/test_stray_node.py shows this.
        if found not in (self.number, number):
            if asyncio.get_running_loop().time() - self._written_at > MAX_DOUBT:
                raise SchemaError("the database has forgotten this client, which it does after a day without requests")
            # The lane's row is gone, so the request was not applied and never will be.
            self.rotate()
            self.texts.has_line_objects = False
        return False
