"""Makes the large events of publishers, and finds out whether this Python can compress them.

Without zstd, the same events are published uncompressed. The rule `changed` compares events by their checksums.
"""

from __future__ import annotations

import random
from importlib import import_module
from typing import Any

PRODUCTS = ("kettle", "desk lamp", 'monitor 27"', "crème brûlée set", "USB-C cable, 2 m", "急須", "rain jacket")
STATES = ("reserved", "packed", "shipped", "returned")


def has_zstd() -> bool:
    try:
        import_module("compression.zstd")
    except ImportError:
        return False
    return True


def order_lines(rng: random.Random) -> list[dict[str, Any]]:
    """Return the lines of an order. They have 2 to 6 KB as JSON."""
    return [
        {
            "sku": f"{rng.getrandbits(32):08X}",
            "product": rng.choice(PRODUCTS),
            "quantity": rng.randint(1, 12),
            "price": {"cents": rng.randrange(100, 50_000), "currency": "EUR"},
            "state": rng.choice(STATES),
        }
        for _ in range(rng.randint(20, 50))
    ]
