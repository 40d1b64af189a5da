"""The base of peers with an asyncio client, which can also run many callers at once."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from .peer import Message, Peer

MAX_CALLERS = 64


class AsyncPeer(Peer):
    """A peer whose callers are tasks of one event loop. Each waits for the confirmation of every publish and ack."""

    def __init__(self, folder: Path, synchronous: str, server: str) -> None:
        self._runner = asyncio.Runner()
        self._runner.run(self.connect(server, folder.name))

    async def connect(self, server: str, name: str) -> None:
        """Open an empty queue."""
        raise NotImplementedError

    async def send(self, message: Message) -> None:
        """Publish one message."""
        raise NotImplementedError

    async def send_all(self, messages: list[Message]) -> None:
        """Publish a batch."""
        raise NotImplementedError

    async def take(self, caller: int, limit: int) -> list[tuple[Any, dict[str, Any]]]:
        """Claim up to `limit` messages. Return a handle and the event of each."""
        raise NotImplementedError

    async def confirm(self, handles: list[Any]) -> None:
        """Acknowledge them."""
        raise NotImplementedError

    async def disconnect(self) -> None:
        """Fail if messages are not acknowledged, and close the connection."""
        raise NotImplementedError

    def publish(self, messages: Iterable[Message], callers: int = 1) -> None:
        rest = iter(messages)

        async def loop(caller: int) -> None:
            for message in rest:
                await self.send(message)

        self._together(loop, callers)

    def publish_batch(self, messages: list[Message]) -> None:
        self._runner.run(self.send_all(messages))

    def work(self, count: int) -> Iterator[Message]:
        return self.work_batches(count, 1)

    def work_batches(self, count: int, size: int, callers: int = 1) -> Iterator[Message]:
        done: list[Message] = []

        async def loop(caller: int) -> None:
            nonlocal count
            # Nobody asks for more than is left, because JetStream would wait for it.
            while limit := min(size, count):
                count -= limit
                taken = await self.take(caller, limit)
                count += limit - len(taken)
                if not taken:
                    return
                done.extend(Message(event["group"], event["number"]) for _, event in taken)
                await self.confirm([handle for handle, _ in taken])

        self._together(loop, callers)
        return iter(done)

    def close(self) -> None:
        with self._runner:
            self._runner.run(self.disconnect())

    def _together(self, loop: Callable[[int], Awaitable[None]], callers: int) -> None:
        async def run() -> None:
            await asyncio.gather(*map(loop, range(callers)))

        self._runner.run(run())
