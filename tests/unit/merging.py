"""Clients whose batches a hub merges, on a queue in memory."""

from __future__ import annotations

import random
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from typing import Any

import orjson

from rqfast._core import (
    Batch,
    Batcher,
    Claim,
    Lease,
    Program,
    Reply,
    Request,
    ResultSlot,
    StatementTexts,
    Transaction,
    make_publish,
    merge,
)
from rqfast.sql import Statements, registry

STATEMENTS = Statements(None)
TEXTS = StatementTexts(STATEMENTS.queue, False, STATEMENTS.operate, STATEMENTS.operations)
CLIENTS = 5


class Client:
    """A client with one lane."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.number = 0
        self.batcher = Batcher(100, 1 << 20)
        self.held: list[Lease[Any]] = []

    def add(self, call: Any) -> Any:
        call.future = ResultSlot()
        if isinstance(call, Transaction):
            for part in (*call.settlements, *call.publishes):
                part.future = ResultSlot()
        self.batcher.add(call)
        return call

    def take(self) -> tuple[Batch, Request]:
        """Return the next batch and its request."""
        batch = self.batcher.next_batch()
        assert batch is not None
        self.batcher.finish(batch)
        self.number += 1
        return batch, batch.request(TEXTS, self.name, self.number, 300.0, "w")


class Queue:
    """A queue in memory."""

    def __init__(self) -> None:
        self.db = sqlite3.connect(":memory:", isolation_level=None)
        self.clients = [Client(f"lane{n}") for n in range(CLIENTS)]
        self.now = 1000.0
        for text, *parameters in registry.creating(STATEMENTS, None):
            self.db.execute(str(text), parameters)
        self._open_lanes()

    def load(self, path) -> None:
        """Replace the content with that of a file."""
        with closing(sqlite3.connect(path)) as file:
            file.backup(self.db)
        self._open_lanes()

    def _open_lanes(self) -> None:
        names = orjson.dumps([client.name for client in self.clients]).decode()
        self.db.execute(STATEMENTS.queue["lane_open"], (names, 0.0))

    def run(self, program: Program) -> list[Reply]:
        """Run the transaction, and return the replies."""
        self.now += 1.0
        self.db.execute("BEGIN IMMEDIATE")
        try:
            slots = [self.read(statement) for statement in program.statements(self.now)]
        except sqlite3.Error:
            self.db.execute("ROLLBACK")
            raise
        self.db.execute("COMMIT")
        replies = program.replies(slots)
        assert replies is not None and len(replies) == len(program.requests)
        return replies

    def read(self, statement: Sequence[Any]) -> list[list[Any]]:
        return [list(row) for row in self.db.execute(statement[0], statement[1:]).fetchall()]

    def read_again(self, request: Request) -> Reply:
        """Return the reply as the client reads it after a lost reply."""
        program = merge(TEXTS, [request])
        slots: list[list[Any] | None] = [[] for _ in program.names]
        for slot, statement in program.reread_statements():
            slots[slot] = self.read(statement)
        replies = program.replies(slots, again=True)
        assert replies is not None, "the request was not applied"
        return replies[0]


def results(reply: Reply) -> tuple[Any, ...]:
    """What must not depend on how the reply was read."""
    return reply.base, reply.lost_acks, reply.lost_others, reply.known_seqs, [sorted(rows) for rows in reply.claimed]


def resolve(queue: Queue, client: Client, batch: Batch, reply: Reply) -> None:
    batch.resolve(reply, queue.now, orjson.loads, lambda: queue.now)
    for call in batch.calls():
        if isinstance(call, Claim) and call.future.done():
            client.held += call.future.result() or []


def add_publish(client: Client, choose: random.Random, full: bool, event: str) -> tuple[Any, str]:
    group = choose.choice("abcdefghij")
    call = make_publish(group, event, headers='{"h":1}', dedup_id=choose.choice([None, event])) if full else None
    return client.add(call or make_publish(group, event)), orjson.dumps(event).decode()
