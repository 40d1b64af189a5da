"""Warns about subscriptions of one worker that compete for the same messages."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from ..subscription import Subscription
from .schedules import Schedule

log: logging.Logger = logging.getLogger("rqfast.worker")


def warn_about_overlaps(subscriptions: Sequence[Subscription], schedules: Sequence[Schedule], warned: set[str]) -> None:
    """Log one warning for each subscription that competes with an earlier one, and add its name to `warned`."""
    # A periodic job gets its runs, whichever subscription claims them.
    jobs = {schedule.name for schedule in schedules}
    plain = [one for one in subscriptions if one.name not in jobs]
    for position, second in enumerate(plain):
        first = next((one for one in plain[:position] if _compete(one, second)), None)
        if first is not None and second.name not in warned:
            warned.add(second.name)
            log.warning(
                "the subscriptions %r (%s) and %r (%s) match the same groups, so each of these messages goes to only "
                "one of them; if both need it, publish a copy to a group of each",
                first.name, first.description, second.name, second.description,
            )  # fmt: skip


def _compete(first: Subscription, second: Subscription) -> bool:
    if first.handler == second.handler and first.min_priority != second.min_priority:
        return False  # This is how a handler reserves slots for urgent messages.
    if first.address is None or second.address is None:
        return first.address is second.address and first.selection.overlaps(second.selection)
    is_same_table = first.address.inbox.table == second.address.inbox.table
    return is_same_table and first.address.selection.overlaps(second.address.selection)
