"""Reads the iterables that a call needs whole. An endless one must not fill the memory."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from .._core import rough_memory
from ..errors import InvalidMessage

# This is several times what the objects of the largest transaction usually take.
MAX_COLLECTED = 128 << 20


def collect[T](items: Iterable[T], argument: str) -> Collection[T]:
    """Return the items of an iterable. A list, a tuple or a set is in memory already, so it has no limit."""
    if isinstance(items, list | tuple | set | frozenset):
        return items
    found: list[T] = []
    room = MAX_COLLECTED
    for item in items:
        room -= rough_memory(item, room)
        if room < 0:
            raise InvalidMessage(
                f"{argument} must yield at most about {MAX_COLLECTED >> 20} MiB of objects, got more at item "
                f"{len(found):,}; pass fewer or smaller items",
                argument,
                len(found),
            )
        found.append(item)
    return found
