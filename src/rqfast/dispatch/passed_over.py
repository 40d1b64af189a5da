"""Keeps turns fair for `claim_ahead` and `prefetch=`."""

from __future__ import annotations

import itertools
import math
from collections import OrderedDict
from typing import Any, TypeVar

T = TypeVar("T")

# A group that another worker serves is never removed here, so the oldest ones are forgotten.
MAX_GROUPS = 50_000


class PassedOver:
    """The groups whose message went back before anyone had time for it. Any thread may use it, without a lock.

    The claim has used up the turn of such a group. At the end of the line again, it might never be served.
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
