"""The journal has each way in which a worker returns a message. Otherwise the next claim seems to break a rule."""

import asyncio
import json

import pytest

import rqfast
from rqfast.soak.journal import Journal
from rqfast.soak.recorder import RecordedTransport

WAYS = {
    "unused": lambda api, lease: api.unclaim_unused(lease),
    "suspect": lambda api, lease: api.unclaim_suspect(lease),
    "seen": lambda api, lease: api.nack(lease, 0.0, None, count=False),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_return_without_an_attempt_is_recorded(tmp_path, way):
    path = tmp_path / "s1.jsonl"

    async def script(journal):
        async with rqfast.connect_async(tmp_path / "q.db") as queue:
            RecordedTransport(queue, journal)
            await queue.publish("g", 1)
            first = await queue.claim("w")
            await WAYS[way](queue.worker_api, first)
            return first, await queue.claim("w")

    with Journal(path) as journal:
        first, second = asyncio.run(script(journal))
    assert first.attempts == second.attempts == 1
    calls = [json.loads(line) for line in path.read_text().splitlines()]
    assert [(call["name"], call["settled"]) for call in calls] == [
        ("unclaim", [[first.seq, first.fence, result]]) for result in ("unknown", "done")
    ]
