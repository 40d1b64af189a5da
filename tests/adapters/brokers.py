"""Brokers and workers of taskiq in the process of the test."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import Any

from taskiq import AsyncBroker
from taskiq.api import run_receiver_task

from rqfast.adapters.taskiq import RqfastBroker
from tests.support.place import Place


def make_broker(place: Place, **options: Any) -> RqfastBroker:
    return RqfastBroker(place.url, **{**place.options, "max_poll": 0.05, **options})


@asynccontextmanager
async def working(*brokers: AsyncBroker, **options: Any) -> AsyncIterator[None]:
    """Run workers in this process."""
    for broker in brokers:
        broker.is_worker_process = True
        await broker.startup()
    receivers = [asyncio.create_task(run_receiver_task(one, **options)) for one in brokers]
    try:
        yield
    finally:
        for broker, receiver in zip(brokers, receivers, strict=True):
            receiver.cancel()
            with suppress(asyncio.CancelledError):
                await receiver
            await broker.shutdown()


async def is_empty(broker: RqfastBroker) -> bool:
    return (await broker.queue.stats()).messages == 0
