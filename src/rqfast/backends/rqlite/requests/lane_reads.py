"""Reads what a reply did not say: the results of a request, why it was rolled back, and the numbers of lanes."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeVar

import orjson

from ...._core import Batch, Program, Reply
from ....errors import DuplicateMessage, RqfastError, TransactionRefused
from ....sql import Statements
from ...base import Rows
from ..http.client import READ_LINEARIZABLE, RqliteClient, deadline_in

T = TypeVar("T")


async def read_reason(
    client: RqliteClient,
    statements: Statements,
    batch: Batch,
    program: Program,
    error: RqfastError,
    deadline: Callable[[], float],
) -> RqfastError | None:
    """Return the error of a rollback with the ids or acks that caused it. Return None if the cause has passed."""

    async def read(name: str, parameter: str, reads: Callable[[Rows], T]) -> T:
        statement = [statements.queue[name], parameter]
        return await client.send_until_answered(
            READ_LINEARIZABLE, [statement], lambda rows: reads(rows[0]), names=[name], deadline=deadline
        )

    if isinstance(error, DuplicateMessage):
        known = await read("dedup_known", orjson.dumps(batch.new_ids()).decode(), _seqs)
        return DuplicateMessage(known) if known else None
    if isinstance(error, TransactionRefused) and (batch.acks_count > 1 or batch.has_run_acks):
        return TransactionRefused(await read("ack_lost", program.requests[0].acks, _positions))
    return error


async def read_results(client: RqliteClient, program: Program, timeout: float) -> list[Reply] | None:
    """Read the results of an applied request, None if the row is gone."""
    program = program.full_form()
    slots: list[list[Any] | None] = [[] for _ in program.names]
    reads = program.reread_statements()
    rows = await client.send_until_answered(
        READ_LINEARIZABLE,
        [statement for _, statement in reads],
        list,
        names=["read again"] * len(reads),
        deadline=deadline_in(timeout),
    )
    for (slot, _), found in zip(reads, rows, strict=True):
        slots[slot] = found
    return program.replies(slots, again=True)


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


def _seqs(rows: Rows) -> dict[str, int]:
    """Return the seq of each known dedup id."""
    return {str(dedup_id): int(seq) for dedup_id, seq in rows}


def _positions(rows: Rows) -> set[int]:
    """Return the positions of the lost acks."""
    return {int(place) for place in orjson.loads(rows[0][0])}
