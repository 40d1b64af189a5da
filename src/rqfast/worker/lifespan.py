"""Runs a worker inside a web application."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Any

from ..errors import RqfastError
from .worker import Worker

__all__ = ["aiohttp_web", "serving", "starlette"]

log: logging.Logger = logging.getLogger("rqfast.worker")


@asynccontextmanager
async def serving(worker: Worker) -> AsyncIterator[Worker]:
    """Run a worker during a `with` block, for example in your own lifespan function.

    Raises:
        ConfigError, SchemaError, Unavailable: the worker could not start.

    Example:
        >>> @asynccontextmanager
        ... async def lifespan(app):
        ...     async with open_pool() as pool, serving(worker):
        ...         yield
    """
    task = asyncio.ensure_future(worker.serve())
    started = asyncio.ensure_future(worker.started())
    try:
        await asyncio.wait((task, started), return_when=asyncio.FIRST_COMPLETED)
        if task.done():
            task.result()
            raise RqfastError(f"worker {worker.name!r} was stopped before it had started")
        yield worker
    finally:
        started.cancel()
        await _stop(worker, task)


async def _stop(worker: Worker, task: asyncio.Task[Any]) -> None:
    if task.done():
        # The worker failed earlier and logged the error.
        return
    worker.stop()
    try:
        await asyncio.wait((task,))
    except asyncio.CancelledError:
        # The application must end at once. A second stop() unclaims the messages without waiting for handlers.
        worker.stop()
        await asyncio.wait((task,))
        raise
    if not task.cancelled() and task.exception() is not None:
        # Raising here would hide the error that ended the block.
        log.error("worker %r failed: %s", worker.name, task.exception())


def starlette(worker: Worker) -> Callable[[Any], AbstractAsyncContextManager[dict[str, Worker]]]:
    """Return a lifespan for FastAPI or Starlette. It starts and stops the worker.

    The worker is `request.state.worker`. `rqfast.adapters.starlette` also gives requests a queue.

    Example:
        >>> app = FastAPI(lifespan=starlette(worker))
    """

    @asynccontextmanager
    async def lifespan(app: Any) -> AsyncIterator[dict[str, Worker]]:
        async with serving(worker):
            yield {"worker": worker}

    return lifespan


def aiohttp_web(worker: Worker) -> Callable[[Any], AsyncIterator[None]]:
    """Return a cleanup context for an `aiohttp.web.Application`. It starts and stops the worker.

    Example:
        >>> app.cleanup_ctx.append(aiohttp_web(worker))
    """

    async def context(app: Any) -> AsyncIterator[None]:
        async with serving(worker):
            yield

    return context
