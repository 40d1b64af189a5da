"""Finds the subscriptions of a queue in the reports of its workers, and pauses them."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import product
from typing import TYPE_CHECKING, Any, NamedTuple

import orjson

from ..._core import Transaction, check_id
from ...arguments.group_filter import GroupFilter
from ...backends.base import Rows
from ...messages import GroupInfo
from ...sql.paused_subscriptions import change_pause

if TYPE_CHECKING:
    from ..sync import Transport

# Workers that ended within this many seconds of each other have ended together.
TOGETHER = 150.0


class Selection(NamedTuple):
    """What a subscription serves. `groups` is None for a user table, or if they are unknown."""

    text: str
    groups: GroupFilter | None
    min_priority: int = 0


@dataclass(frozen=True, slots=True)
class KnownSubscription:
    """The subscriptions of one name in all workers.

    Attributes:
        selections: What its live workers serve, or else its last ones. Empty if only its pause is known.
        workers: The number of its live workers.
    """

    name: str
    selections: Sequence[Selection]
    workers: int
    paused: bool

    def is_called(self, text: str | None) -> bool:
        """Return whether this is its name or one of its prefixes."""
        prefixes = [one.groups.prefix for one in self.selections if one.groups]
        return text is not None and text in (self.name, *prefixes)

    def overlaps(self, other: KnownSubscription) -> bool:
        """Return whether both are known to serve some group."""
        pairs = product(self.selections, other.selections)
        return any(mine.groups and theirs.groups and mine.groups.overlaps(theirs.groups) for mine, theirs in pairs)

    def matches(self, group: GroupInfo) -> bool:
        """Return whether it is known to serve this group."""
        return any(
            one.groups is not None and one.groups.includes(group.group_id) and group.priority >= one.min_priority
            for one in self.selections
        )


class _Report(NamedTuple):
    selection: Selection
    workers: int
    started_at: float
    seen_at: float
    is_recent: bool


def read_subscriptions(transport: Transport[Any], *, all_pauses: bool = False) -> list[KnownSubscription]:
    """Return the subscriptions of a queue in the order of their names.

    A paused name that no worker of this queue has reported may belong to another queue. If the database has others,
    it is only listed with `all_pauses`.
    """
    rows, paused = _read_reports(transport)
    known = known_subscriptions(rows, paused)
    unknown = paused - {one.name for one in known}
    if unknown and (all_pauses or len(transport.queues()) == 1):
        known += [KnownSubscription(name, [], 0, True) for name in unknown]
    return sorted(known, key=lambda one: one.name)


def _read_reports(transport: Transport[Any]) -> tuple[Rows, set[str]]:
    """Return the reports of the queue, and the names of all paused subscriptions of the database."""
    admin = transport._admin
    return transport._read(admin.pauses.with_names(admin._query(lambda rows: rows[0], ["stats_reports", admin._now()])))


def known_subscriptions(rows: Rows, paused: set[str]) -> list[KnownSubscription]:
    """Return the subscriptions in the rows of `stats_reports` that are paused or were seen within a week.

    One that shares groups with a paused one stays too, unless it ended before that one. Otherwise these groups would
    turn paused after a week, and no autoscaler would start its workers again.
    """
    reports = defaultdict[str, list[_Report]](list)
    for subscriptions, *facts in rows:
        for name, selection in reported_selections(subscriptions):
            reports[name].append(_Report(selection, *facts))
    last = {name: max(found, key=lambda one: one.seen_at) for name, found in reports.items()}
    known = [
        KnownSubscription(name, _current(found), sum(one.workers for one in found), name in paused)
        for name, found in reports.items()
    ]
    pauses = [(one, last[one.name].seen_at - TOGETHER) for one in known if one.paused]
    return [
        one
        for one in known
        if one.paused
        or last[one.name].is_recent
        or any(last[one.name].seen_at > since and one.overlaps(other) for other, since in pauses)
    ]


def reported_selections(subscriptions: str) -> Iterator[tuple[str, Selection]]:
    """Yield the name and the selection of each subscription in a worker's report."""
    for one in orjson.loads(subscriptions):
        selected, least = one["selection"], one["min_priority"]
        groups = selected and GroupFilter(selected["groups"] and tuple(selected["groups"]), selected["prefix"])
        yield one["name"], Selection(one["description"] + (f" from priority {least}" if least else ""), groups, least)


def _current(reports: Sequence[_Report]) -> list[Selection]:
    """Return what the live workers serve. Without any, return what the last workers served."""
    current = [one for one in reports if one.workers]
    if not current:
        last = max(reports, key=lambda one: (one.seen_at, one.started_at))
        since = max(last.started_at, last.seen_at - TOGETHER)
        current = [one for one in reports if one is last or one.seen_at > since]
    return sorted({one.selection for one in current}, key=lambda one: one.text)


def paused_for(subscriptions: Iterable[KnownSubscription], group: GroupInfo) -> list[str]:
    """Return the names of the paused subscriptions that serve a group."""
    return [one.name for one in subscriptions if one.paused and one.matches(group)]


def paused_names(transport: Transport[Any]) -> set[str]:
    """Return the names of all paused subscriptions of the database."""
    return _read_reports(transport)[1]


def set_paused(transport: Transport[Any], name: str, is_paused: bool) -> bool:
    """Pause or resume a subscription in all queues of the database. Return whether that is a change."""
    was_paused = check_id(name, "subscription") in paused_names(transport)
    _, statements, _ = transport._operations.additions((), change_pause(name, is_paused))
    transaction = Transaction([], [], statements)
    transport._run(transaction, transaction)
    return was_paused != is_paused
