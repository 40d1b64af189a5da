"""Encode requests and decode replies for the hand-written clients, with the statements and the core of rqfast."""

from __future__ import annotations

import time
import uuid
from collections.abc import Sequence
from typing import Any

import orjson

from rqfast._core import (
    Batch,
    Batcher,
    Operation,
    Program,
    ResultSlot,
    StatementTexts,
    decode_reply,
    encode_program,
    make_publish,
    merge,
    result_rows,
    slot_errors,
)
from rqfast.sql import Statements

from ..harness.workload import HOLDER

__all__ = ["Lane", "Request", "publish_of", "texts_of"]

WINDOW = 300.0
MAX_ROWS, MAX_BYTES = 1 << 20, 1 << 26


def texts_of(queue: str | None) -> StatementTexts:
    """Return the statements of a queue."""
    statements = Statements(queue)
    return StatementTexts(statements.queue, True, statements.operate, statements.operations)


def publish_of(group: str, event: Any) -> Operation:
    """Publish a message."""
    return make_publish(group, event)


class Request:
    """A request, which also decodes its reply."""

    def __init__(self, batch: Batch, program: Program, slots: list[ResultSlot]) -> None:
        self.body = encode_program(program.statements(time.time()))
        self._batch, self._program, self._slots = batch, program, slots

    def results(self, reply: bytes) -> list[Any]:
        """Return the result of each operation: a seq, a lease, leases or None.

        Raises:
            RuntimeError: the request failed.
        """
        found, error = decode_reply(reply)
        if error is not None or slot_errors(found):
            raise RuntimeError(error or slot_errors(found))
        rows = result_rows(found)
        replies = self._program.replies(rows)
        if replies is None:
            raise RuntimeError("the lane's row is not there")
        self._batch.resolve(replies[0], time.time(), orjson.loads, time.time)
        return [slot.result() for slot in self._slots]


class Lane:
    """A lane, which numbers its requests. Send one only after the last was answered."""

    def __init__(self, texts: StatementTexts) -> None:
        self.name = uuid.uuid4().hex[:16]
        self._texts = texts
        self._number = 0
        self._batcher = Batcher(MAX_ROWS, MAX_BYTES)

    @staticmethod
    def opening(queue: str | None, lanes: Sequence[Lane]) -> bytes:
        """Return the body that registers lanes."""
        names = orjson.dumps([lane.name for lane in lanes]).decode()
        return orjson.dumps([[Statements(queue).queue["lane_open"], names, time.time()]])

    def request(self, calls: Sequence[Operation]) -> Request:
        """Return the next request, one transaction."""
        slots = []
        for call in calls:
            call.future = slot = ResultSlot()
            slots.append(slot)
            self._batcher.add(call)
        batch = self._batcher.next_batch()
        assert batch is not None and self._batcher.waiting() == 0
        self._number += 1
        program = merge(self._texts, [batch.request(self._texts, self.name, self._number, WINDOW, HOLDER)])
        request = Request(batch, program, slots)
        self._batcher.finish(batch)
        return request
