"""Maps Django's priorities, -100 to 100, to the five of the queue."""

from __future__ import annotations

from bisect import bisect_right

from django.tasks.base import TASK_MIN_PRIORITY

# The lowest priority of Django in the bands 1 to 4.
BAND_STARTS = (0, 1, 34, 67)
LAST_RANK = -int(TASK_MIN_PRIORITY)


def band_of(priority: int) -> int:
    """Return the priority of a task's group."""
    return bisect_right(BAND_STARTS, priority)


def rank_of(priority: int, delay: float) -> int:
    """Return a task's rank. A delayed task gets the last, because its group would wait for any other."""
    return LAST_RANK if delay else -int(priority)
