"""Finds subscriptions that compete for the same messages."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from itertools import product

from ...errors import ConfigError
from ...transport.operating.subscriptions import KnownSubscription, Selection
from ..consumer import Consumer
from ..subscription import Subscription
from .schedules import Schedule

log: logging.Logger = logging.getLogger("rqfast.worker")


def refuse_overlap(new: Subscription, subscriptions: Sequence[Subscription], schedules: Sequence[Schedule]) -> None:
    """Raise `ConfigError` if chance would decide whether a message goes to the new handler or to another one."""
    # `JobRoutes` sorts the messages of a job's group, whichever subscription claims them.
    jobs = {schedule.name for schedule in schedules}
    for one in subscriptions:
        if one.name not in jobs and one.handler != new.handler and _compete(one, new):
            raise ConfigError(
                f"the subscriptions {one.name!r} ({one.description}) and {new.name!r} ({new.description}) match the "
                "same groups, so each of these messages would go to only one of their handlers; give them separate "
                "groups, and publish a copy to each if both need a message"
            )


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
    if first.address is None or second.address is None:
        return first.address is second.address and first.selection.overlaps(second.selection)
    is_same_table = first.address.inbox.table.lower() == second.address.inbox.table.lower()
    return is_same_table and first.address.selection.overlaps(second.address.selection)
