"""Decides when a lease goes back that nobody works on yet. Workers and `claim_ahead` share this. It does no I/O."""

from __future__ import annotations

import itertools
import math
import time
from collections import OrderedDict
from typing import Any, TypeVar

import orjson

from ..._core import Lease, has_expired
from ...backends.base import Query, Rows
from ...sql import Statements

T = TypeVar("T")

# How long a lease may wait under a rate, or while the queue is paused, in seconds.
MAX_URGENT_WAIT = 0.1

# How often the limits and the pause are read while leases are held, in seconds.
READ_INTERVAL = 0.5

# A group that another worker serves is never removed from `PassedOver`, so the oldest ones are forgotten.
MAX_GROUPS = 50_000


class Prefixes:
    """A set of prefixes, made from a JSON list. A lookup takes the same time with thousands of them."""

    def __init__(self, text: str = "[]") -> None:
        self.text = text
        self._prefixes = frozenset[str](orjson.loads(text))
        self._lengths = sorted({len(prefix) for prefix in self._prefixes})

    def __bool__(self) -> bool:
        return bool(self._prefixes)

    def match(self, group: str) -> bool:
        """Return whether the group begins with one of them."""
        for length in self._lengths:  # noqa: SIM110 - A generator would take twice as long.
            if group[:length] in self._prefixes:
                return True
        return False

    def updated(self, text: str) -> Prefixes:
        """Return the prefixes of this JSON list."""
        return self if text == self.text else Prefixes(text)


class KnownLimits:
    """What a client has last read of the limits and the pause of its queue. Any thread may use it.

    Attributes:
        prefixes: the groups that have a limit. While the queue is paused, these are all groups.
        urgent: those of them whose leases must be used soon after their claim, or go back.
        read_at: the monotonic time of the last answer.
    """

    def __init__(self, statements: Statements) -> None:
        self._statements = statements
        self._next_read = -math.inf
        self.prefixes: Prefixes = Prefixes()
        self.urgent: Prefixes = Prefixes()
        self.read_at: float = -math.inf

    def due_read(self) -> Query[None] | None:
        """Return the query that updates this object, if it is time to run it."""
        now = time.monotonic()
        if now < self._next_read:
            return None
        self._next_read = now + READ_INTERVAL
        return Query(["limited_prefixes"], [[self._statements.operate["limited_prefixes"]]], self._update, is_weak=True)

    def _update(self, rows: list[Rows]) -> None:
        prefixes, urgent = rows[0][0]
        self.prefixes, self.urgent = self.prefixes.updated(prefixes), self.urgent.updated(urgent)
        self.read_at = time.monotonic()


class HoldPolicy:
    """Says whether a held message may still start. Any thread may use it.

    Args:
        min_remaining: how many seconds of its lease must be left.
        max_wait: how long it may wait for a handler, in seconds.
    """

    def __init__(self, limits: KnownLimits, min_remaining: float, max_wait: float = math.inf) -> None:
        self._limits = limits
        self._min_remaining = min_remaining
        self.max_wait = max_wait

    def must_return(self, message: Any, waited: float) -> bool:
        """Return whether a message that has waited for this many seconds must go back to its group."""
        if waited > self.max_wait or self.is_old(message) or (type(message) is Lease and has_expired(message)):
            return True
        return waited > MAX_URGENT_WAIT and type(message) is Lease and self._limits.urgent.match(message.group_id)

    def is_old(self, message: Any) -> bool:
        """Return whether too little of the lease is left."""
        remaining: float = message.remaining()
        return remaining < self._min_remaining


class PassedOver:
    """The groups whose message went back before anyone had time for it. Any thread may use it, without a lock.

    The next claim gets such a group first, but returns its messages by their age. So it might again be the last.
    """

    def __init__(self) -> None:
        self._places: OrderedDict[str, int] = OrderedDict()
        self._numbers = itertools.count()

    def add(self, message: Any) -> None:
        """Note that a message went back. Its group keeps an earlier place."""
        self._places.setdefault(message.group_id, next(self._numbers))
        if len(self._places) > MAX_GROUPS:
            self._places.popitem(last=False)

    def remove(self, message: Any) -> None:
        """Note that the group of a message is served."""
        if self._places:
            self._places.pop(message.group_id, None)

    def place(self, message: Any) -> float:
        """Return a number that is lowest for the group that was passed over first, and infinity if it was not."""
        return self._places.get(message.group_id, math.inf)

    def split(self, messages: list[T]) -> tuple[list[T], list[T]]:
        """Return the messages of such groups in the order of their places, and the other messages."""
        if not self._places:
            return [], messages
        ordered = sorted(messages, key=self.place)
        count = sum(self.place(message) < math.inf for message in ordered)
        return ordered[:count], ordered[count:]
