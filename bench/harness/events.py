"""The events and group names of all benchmarks. They look random, but are the same in each run and each process.

This module imports nothing from rqfast, so programs can use it on an older commit.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from hashlib import blake2b
from typing import Any

import orjson

PREFIX = "customer-"
# The bytes of a standard event, as JSON.
SIZE = 300
# Different orders are used in turn. Together they exceed the window of gzip, with which rqlite may compress a request.
MAX_ORDERS, MAX_BYTES = 1009, 8 << 20
_LETTERS = "eeeetttaaaooiinnsshhrrdlcumwfgypbvk"
# The bytes of an event around its order, and about those of an item.
_ENVELOPE, _ITEM = len('{"number":12345,"order":}'), 100


@dataclass
class Work:
    """Messages of about `size` bytes that are spread evenly over groups.

    The constructor prepares all names and orders, so call it before the time begins.
    """

    messages: int
    groups: int
    size: int = SIZE

    def __post_init__(self) -> None:
        self._names = tuple(map(group_name, range(self.groups)))
        self._orders = _orders(self.size)

    def group(self, n: int) -> str:
        """Return the group of message n."""
        return self._names[n % self.groups]

    def event(self, n: int) -> dict[str, Any]:
        """Return the event of message n. Events share their orders, so do not change one."""
        return {"number": n, "order": self._orders[n % len(self._orders)]}

    def rows(self, first: int = 0, step: int = 1) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the messages, as `publish_many` takes them."""
        for n in range(first, self.messages, step):
            yield self.group(n), self.event(n)


def event_of(number: int) -> dict[str, Any]:
    """Return a standard event, for a benchmark that names its own groups."""
    return _STANDARD.event(number)


def group_name(number: int, prefix: str = PREFIX) -> str:
    """Return a name that ends like a UUID. Counted names would be neighbours in each index, which is much cheaper."""
    digits = blake2b(b"%d" % number, digest_size=16).hexdigest()
    return f"{prefix}{digits[:8]}-{digits[8:12]}-{digits[12:16]}-{digits[16:20]}-{digits[20:]}"


@cache
def _orders(size: int) -> list[dict[str, Any]]:
    """Return different orders for events of this size. A larger one has more items, and the smallest only a total."""
    dice = random.Random(size)
    words = ["".join(dice.choices(_LETTERS, k=dice.randint(3, 10))) for _ in range(4000)]

    def phrase(length: int) -> str:
        return " ".join(dice.choices(words, k=length))

    def item() -> dict[str, Any]:
        return {
            "sku": f"A-{dice.randrange(10**7):07}",
            "title": phrase(2),
            "quantity": dice.randint(1, 12),
            "price": {"amount": dice.randrange(50_000) / 100, "currency": "EUR"},
        }

    def order() -> dict[str, Any]:
        if size < 2 * _ITEM:
            return {"id": f"{dice.getrandbits(48):012x}", "total": dice.randrange(50_000)}
        head = {
            "id": f"{dice.getrandbits(96):024x}",
            "placed_at": f"2026-10-{dice.randint(1, 31):02}T{dice.randrange(24):02}:{dice.randrange(60):02}:00Z",
            "paid": dice.random() < 0.9,
            "buyer": {"name": phrase(2), "email": f"{phrase(1)}@example.org", "phone": None},
            "items": (items := []),
        }
        left = size - _ENVELOPE - len(orjson.dumps(head))
        while left > _ITEM // 2:
            items.append(item())
            left -= len(orjson.dumps(items[-1])) + 1
        return head

    return [order() for _ in range(min(MAX_ORDERS, MAX_BYTES // size + 1))]


_STANDARD = Work(0, 0)
