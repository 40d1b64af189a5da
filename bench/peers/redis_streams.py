"""Redis Streams with one consumer group."""

from __future__ import annotations

import asyncio
from typing import Any

import orjson

from .callers import MAX_CALLERS, AsyncPeer
from .peer import Message

GROUP = "workers"


class RedisStreams(AsyncPeer):
    """XADD, XREADGROUP and XACK, with a connection for each caller."""

    name = "Redis Streams"
    package = "redis"
    order = ""
    cannot = "no order per key among consumers; acknowledged messages are not deleted"
    needs = "redis-server"

    @classmethod
    def durable(cls, synchronous: str) -> str:
        return "one server, appendfsync always"

    async def connect(self, server: str, name: str) -> None:
        from redis.asyncio import Redis

        self._redis: Any = Redis.from_url(f"redis://{server}", protocol=2)
        self._stream = name
        await self._redis.xgroup_create(name, GROUP, mkstream=True)
        # This opens the connections before the clock starts.
        await asyncio.gather(*(self._redis.ping() for _ in range(MAX_CALLERS)))

    async def send(self, message: Message) -> None:
        await self._redis.xadd(self._stream, {"event": orjson.dumps(message.event)})

    async def send_all(self, messages: list[Message]) -> None:
        pipeline = self._redis.pipeline()
        for message in messages:
            pipeline.xadd(self._stream, {"event": orjson.dumps(message.event)})
        await pipeline.execute()

    async def take(self, caller: int, limit: int) -> list[tuple[Any, dict[str, Any]]]:
        streams = await self._redis.xreadgroup(GROUP, f"w{caller}", {self._stream: ">"}, count=limit)
        return [(handle, orjson.loads(fields[b"event"])) for _, entries in streams for handle, fields in entries]

    async def confirm(self, handles: list[Any]) -> None:
        await self._redis.xack(self._stream, GROUP, *handles)

    async def disconnect(self) -> None:
        async with self._redis:
            assert (await self._redis.xpending(self._stream, GROUP))["pending"] == 0
            await self._redis.delete(self._stream)
