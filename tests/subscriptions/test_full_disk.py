"""A worker on a SQLite file whose disk is temporarily full."""

from __future__ import annotations

import contextlib
import logging
import os
from pathlib import Path
from typing import Any

import pytest

from rqfast import Ack, Context
from tests.subscriptions.jobs import Jobs
from tests.support.databases import EmbeddedDatabase
from tests.support.place import Place, run, serving, until
from tests.support.storage import filled, small_disk

pytestmark = pytest.mark.skipif(os.name != "posix", reason="mounts a small disk")

# Larger than the free space in the write-ahead log, so that the log must grow.
LARGE = "x" * 400_000


@pytest.mark.parametrize("source", ["queue", "table"])
def test_a_worker_waits_until_a_full_disk_has_room(
    tmp_path: Path, source: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario(disk: Path) -> None:
        place = Place("embedded", EmbeddedDatabase(disk / "queue.db"))
        worker = place.worker(concurrency=1)
        handled: list[int] = []
        full = contextlib.ExitStack()
        if source == "table":
            jobs = Jobs(place)
            jobs.add("a", "a")

        @worker.subscriber(jobs.box() if source == "table" else None, name="jobs")
        async def handle(payload: Any, ctx: Context) -> Ack:
            handled.append(ctx.attempt)
            if len(handled) > 1:
                return Ack()
            full.enter_context(filled(disk))
            return Ack(publish=[("sent", LARGE)])

        async with place.connect() as transport:
            if source == "queue":
                await transport.publish_many([("a", 1), ("a", 2)])
            with full:
                async with serving(worker):
                    await until(lambda: "disk is full" in caplog.text, "the warning")
                    full.close()
                    # On the queue, the worker also gets the message it published.
                    await until(lambda: len(handled) == (3 if source == "queue" else 2), "the other messages")
                    await until(lambda: worker.counts.acked == len(handled), "their settlement")
                    assert (worker.counts.failed, worker.counts.lost) == (0, 0)
        assert set(handled) == {1}

    with caplog.at_level(logging.WARNING, "rqfast.worker"), small_disk(tmp_path / "disk", "6m") as disk:
        run(scenario(disk))
