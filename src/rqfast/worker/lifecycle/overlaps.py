"""Warns about subscriptions that compete for the same messages."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from itertools import product

from ...transport.operating.subscriptions import KnownSubscription, Selection
from ..consumer import Consumer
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


def warn_about_escaped_pauses(consumers: Sequence[Consumer], paused: Sequence[KnownSubscription]) -> None:
    """Log a warning for each consumer that serves groups of a paused subscription that this worker does not have."""
    names = {consumer.name for consumer in consumers}
    for other, consumer in product(paused, consumers):
        shared = [one.text for one in other.selections if _shares_groups(consumer.subscription, one)]
        if shared and other.name not in names and not consumer.paused:
            log.warning(
                "%s: this subscription runs, although the paused subscription %r (%s) has served the same groups; "
                "if it was renamed, pause %r too, or keep the old name with name=%r",
                consumer.name, other.name, "; ".join(shared), consumer.name, other.name,
            )  # fmt: skip


def _shares_groups(subscription: Subscription, reported: Selection) -> bool:
    if reported.groups is None:
        return reported.text == subscription.description
    return subscription.address is None and subscription.selection.overlaps(reported.groups)


def _compete(first: Subscription, second: Subscription) -> bool:
    if first.handler == second.handler and first.min_priority != second.min_priority:
        return False  # This is how a handler reserves slots for urgent messages.
    if first.address is None or second.address is None:
        return first.address is second.address and first.selection.overlaps(second.selection)
    is_same_table = first.address.inbox.table == second.address.inbox.table
    return is_same_table and first.address.selection.overlaps(second.address.selection)
