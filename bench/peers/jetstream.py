"""NATS JetStream with a stream on disk and one durable pull consumer."""

from __future__ import annotations

import asyncio
from typing import Any

import orjson

from .callers import MAX_CALLERS, AsyncPeer
from .peer import Message

CONSUMER = "workers"
TIMEOUT = 30


class JetStream(AsyncPeer):
    """A work queue, which deletes acknowledged messages. All callers share a connection."""

    name = "NATS JetStream"
    package = "nats-py"
    order = ""
    cannot = "no order per key among consumers"
    needs = "nats-server"

    @classmethod
    def durable(cls, synchronous: str) -> str:
        return "one server, sync_interval: always"

    async def connect(self, server: str, name: str) -> None:
        import nats

        self._client = await nats.connect(f"nats://{server}")
        self._streams, self._name = self._client.jetstream(timeout=TIMEOUT), name
        await self._streams.add_stream(name=name, subjects=[name], retention="workqueue", storage="file")
        self._pulls = [await self._streams.pull_subscribe(name, CONSUMER, name) for _ in range(MAX_CALLERS)]

    async def send(self, message: Message) -> None:
        await self._streams.publish(self._name, orjson.dumps(message.event))

    async def send_all(self, messages: list[Message]) -> None:
        await asyncio.gather(*map(self.send, messages))

    async def take(self, caller: int, limit: int) -> list[tuple[Any, dict[str, Any]]]:
        return [(message, orjson.loads(message.data)) for message in await self._pulls[caller].fetch(limit, TIMEOUT)]

    async def confirm(self, handles: list[Any]) -> None:
        # The server handles the acks of a consumer in order, so the last confirmation covers all.
        for message in handles[:-1]:
            await message.ack()
        await handles[-1].ack_sync(TIMEOUT)

    async def disconnect(self) -> None:
        async with self._client:
            assert (await self._streams.consumer_info(self._name, CONSUMER)).num_ack_pending == 0
            await self._streams.delete_stream(self._name)
