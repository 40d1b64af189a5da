"""rqfast itself, embedded and on rqlited."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any

import rqfast as package
from rqfast import Transport, connect, connect_async

from .callers import AsyncPeer
from .peer import Message, Peer

VISIBILITY = 600.0


class Embedded(Peer):
    """On a SQLite file. Each claim carries the last ack."""

    name = "rqfast"
    package = "rqfast"
    order = "group"

    def __init__(self, folder: Path, synchronous: str, server: str) -> None:
        self._transport: Transport = connect(str(folder / "rqfast.db"), synchronous=synchronous)

    @classmethod
    def version(cls) -> str:
        return package.__version__

    def publish(self, messages: Iterable[Message]) -> None:
        for message in messages:
            self._transport.publish(message.group, message.event)

    def publish_batch(self, messages: list[Message]) -> None:
        self._transport.publish_many((message.group, message.event) for message in messages)

    def work(self, count: int) -> Iterator[Message]:
        lease = self._transport.claim("w", VISIBILITY)
        while lease is not None:
            yield Message(lease.group_id, lease.event["number"])
            lease = self._transport.claim("w", VISIBILITY, ack=lease)

    def work_batches(self, count: int, size: int) -> Iterator[Message]:
        leases = self._transport.claim_many("w", VISIBILITY, size)
        while leases:
            yield from (Message(lease.group_id, lease.event["number"]) for lease in leases)
            leases = self._transport.claim_many("w", VISIBILITY, size, ack=leases)

    def close(self) -> None:
        self._transport.close()


class EmbeddedApart(Embedded):
    """The same with separate calls, and commits, for claim and ack."""

    name = "rqfast, ack apart"

    def work(self, count: int) -> Iterator[Message]:
        while (lease := self._transport.claim("w", VISIBILITY)) is not None:
            self._transport.ack(lease)
            yield Message(lease.group_id, lease.event["number"])

    def work_batches(self, count: int, size: int) -> Iterator[Message]:
        while leases := self._transport.claim_many("w", VISIBILITY, size):
            self._transport.ack_many(leases)
            yield from (Message(lease.group_id, lease.event["number"]) for lease in leases)


class EmbeddedAhead(EmbeddedApart):
    """The same loop with `claim_ahead` and `ack_soon`: calls still come one by one, but share transactions."""

    name = "rqfast, claim_ahead and ack_soon"

    def __init__(self, folder: Path, synchronous: str, server: str) -> None:
        self._transport = connect(str(folder / "rqfast.db"), synchronous=synchronous, claim_ahead=32, ack_soon=True)


class OnRqlited(Embedded):
    """On rqlited."""

    name = "rqfast on rqlited"
    needs = "rqlited"

    def __init__(self, folder: Path, synchronous: str, server: str) -> None:
        self._transport = connect(server, queue=folder.name)

    @classmethod
    def durable(cls, synchronous: str) -> str:
        return "rqlited, one node: in the Raft log on disk"


class AsyncOnRqlited(AsyncPeer):
    """On the default queue of rqlited, with separate calls for claim and ack."""

    name = "rqfast on rqlited, asyncio"
    package = "rqfast"
    order = "group"
    needs = "rqlited"

    @classmethod
    def durable(cls, synchronous: str) -> str:
        return OnRqlited.durable(synchronous)

    async def connect(self, server: str, name: str) -> None:
        self._queue = await connect_async(server)

    async def send(self, message: Message) -> None:
        await self._queue.publish(message.group, message.event)

    async def send_all(self, messages: list[Message]) -> None:
        await self._queue.publish_many((message.group, message.event) for message in messages)

    async def take(self, caller: int, limit: int) -> list[tuple[Any, dict[str, Any]]]:
        if limit > 1:
            return [(lease, lease.event) for lease in await self._queue.claim_many(limit=limit)]
        lease = await self._queue.claim()
        return [(lease, lease.event)] if lease else []

    async def confirm(self, handles: list[Any]) -> None:
        if len(handles) > 1:
            await self._queue.ack_many(handles)
        else:
            await self._queue.ack(handles[0])

    async def disconnect(self) -> None:
        async with self._queue:
            assert (await self._queue.stats()).messages == 0
