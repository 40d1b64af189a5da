"""Programs whose events look like those of a shop. They compress about as well as real ones."""

from __future__ import annotations

import gc
import json
import random
import uuid
from collections.abc import Iterator
from typing import Any

import rqfast

from .job import PREFIX, Job

# Different events of this many bytes together are used in turn.
SAMPLE_BYTES = 8 << 20
_LETTERS = "eeeetttaaaooiinnsshhrrdlcumwfgypbvk"


def orders(size: int, count: int) -> list[dict[str, Any]]:
    """Return different orders of about `size` bytes as JSON, with random ids, numbers and words."""
    dice = random.Random(size)
    words = ["".join(dice.choices(_LETTERS, k=dice.randint(3, 10))) for _ in range(4000)]

    def phrase(length: int) -> str:
        return " ".join(dice.choices(words, k=length))

    def line() -> dict[str, Any]:
        return {
            "line_id": str(uuid.UUID(int=dice.getrandbits(128))),
            "article": f"A-{dice.randrange(10**7):07}",
            "description": phrase(3),
            "units": dice.randint(1, 12),
            "unit_price": {"cents": dice.randrange(50_000), "currency": "EUR"},
            "warehouse": dice.choice(["north", "south", "airport"]),
            "gift": dice.random() < 0.1,
        }

    def order() -> dict[str, Any]:
        event = {
            "order_id": str(uuid.UUID(int=dice.getrandbits(128))),
            "placed_at": 1_790_000_000 + dice.randrange(10**7),
            "buyer": {"name": phrase(2), "email": f"{phrase(1)}@example.org", "street": phrase(2), "town": phrase(1)},
            "lines": (lines := []),
        }
        left = size - len(json.dumps(event, separators=(",", ":")))
        while left > 100:
            lines.append(line())
            left -= len(json.dumps(lines[-1], separators=(",", ":"))) + 1
        return event

    return [order() for _ in range(count)]


def consume_after_publish_many(job: Job, size: int, keys: bool = False, **options: Any) -> None:
    """Publish orders in one call, which alone is timed. Then read them back, because SQL cannot check all of them."""
    events = orders(size, min(job.messages, SAMPLE_BYTES // size))

    def event(number: int) -> dict[str, Any]:
        return {"number": number, **events[number % len(events)]}

    def rows() -> Iterator[Any]:
        for number in range(job.messages):
            row = f"{PREFIX}{number % job.groups}", event(number)
            yield rqfast.Message(*row, key=f"order-{number}", dedup_id=f"order-{number}") if keys else row

    # The collector must not walk over the input.
    gc.freeze()
    with rqfast.connect(job.url, **options) as queue:
        with job.timed():
            queue.publish_many(rows())
        leases: list[rqfast.Lease[Any]] = []
        while leases := queue.claim_many(limit=min(500, (4 << 20) // size), ack=leases):
            for lease in leases:
                assert lease.event == event(lease.event["number"])
                job.done.append((lease.group_id, lease.event["number"]))
