"""Publishes into another queue of the same database, within a transaction of this queue."""

from collections.abc import Hashable
from functools import cache
from typing import Any

from .._core import Batcher, Publish, StatementTexts, merge
from ..errors import OTHER_QUEUE
from ..sql import Statements
from ..sql.objects import SCHEMA_VERSION
from ..sql.user_statements import NamedStatement

# The lane of these publishes in the other queue. Their transaction has its own number, so all clients can share it.
LANE = "other-queue"


@cache
def _statements_of(queue: str | None) -> tuple[Statements, StatementTexts]:
    statements = Statements(queue)
    return statements, StatementTexts(statements.queue, False)


def publish_statements(queue: str | None, calls: list[Publish], now: float, window: float) -> list[NamedStatement]:
    """Return the statements that publish these messages.

    Args:
        now: the time of the queue that the transaction belongs to.
        window: how long a dedup id is remembered, in seconds.
    """
    statements, encoded = _statements_of(queue)
    texts = statements.queue
    name = OTHER_QUEUE + ("the default queue" if queue is None else f"queue {queue!r}")
    made: list[list[Any]] = [[texts["other_version"], queue or "", SCHEMA_VERSION], [texts["other_time"], now]]
    batcher = Batcher(len(calls), 1 << 30)
    for call in calls:
        batcher.add(call)
    # Messages with the same dedup id are in different batches.
    while (batch := batcher.next_batch()) is not None:
        program = merge(encoded, [batch.request(encoded, LANE, 1, window, "")])
        # The first statement would check the lane's number.
        made += [[texts["other_lane"], LANE], *program.statements(0.0)[1:]]
        batcher.finish(batch)
    return [(name, statement) for statement in made]


def queue_key(key: Any, queue: str | None) -> Hashable:
    """Return the key of a queue within this process. `key` is that of another queue in the same database."""
    return (*key[:2], queue)
