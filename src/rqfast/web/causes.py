"""Finds out why groups wait. All pages get their answers here, so that they agree."""

from __future__ import annotations

import ast
import re
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from ..messages import GroupInfo, WorkerInfo
from ..transport.operating.operator_api import OperatorApi
from ..transport.operating.subscriptions import KnownSubscription, paused_for, read_subscriptions
from ..transport.sync import Transport

# The end of a sentence in `WorkerInfo.overdue`. Workers report the group only there, as a Python literal.
OVERDUE = re.compile(
    r""": message \d+ of ('(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*") \(attempt [^()]*\) has run for more than \S+ s$"""
)


@dataclass(frozen=True, slots=True)
class ExplainedGroup:
    """A group with the causes of waiting that its state does not show.

    Attributes:
        is_paused: Whether the group itself is paused. Its state also says so if the queue or its subscription is.
        is_unserved: Whether it is ready, but no live subscription matches it.
        overdue: What its worker reports about a handler that is past its timeout, or "".
        paused_subscriptions: The names of the paused subscriptions that serve it.
    """

    info: GroupInfo
    is_paused: bool
    is_unserved: bool
    overdue: str
    paused_subscriptions: list[str]


@dataclass(frozen=True, slots=True)
class GroupList:
    """Some groups, and the causes of waiting that apply to the whole queue.

    Attributes:
        has_more: Whether the list was cut.
    """

    groups: list[ExplainedGroup]
    has_more: bool
    queue_paused: bool
    has_workers: bool


def explain(
    transport: Transport[Any], groups: Sequence[GroupInfo], most: int, known: Sequence[KnownSubscription] | None = None
) -> GroupList:
    """Find out why the first `most` of these groups wait. Pass the subscriptions if they are `known`."""
    api, workers = OperatorApi(transport), transport.workers()
    names = [group.group_id for group in groups[:most]]
    paused, unserved = api.paused_among(names), api.unserved(among=names, limit=most).examples
    overdue = {(worker_id, name): text for worker_id, name, text in _overdue(workers)}
    subscriptions = read_subscriptions(transport) if names and known is None else known or []
    explained = [
        # A handler blocks its group only while its worker holds the message.
        ExplainedGroup(
            group,
            name in paused,
            name in unserved,
            overdue.get((group.worker_id or "", name), ""),
            paused_for(subscriptions, group),
        )
        for name, group in zip(names, groups, strict=False)
    ]
    return GroupList(explained, len(groups) > most, api.settings().is_paused, bool(workers))


def find_blockers(
    transport: Transport[Any],
    workers: Sequence[WorkerInfo],
    unserved: Collection[str],
    most: int,
    known: Sequence[KnownSubscription],
) -> GroupList:
    """Return the groups with the most messages among those that are paused, fail, sleep, hang or are unserved."""
    api = OperatorApi(transport)
    overdue = {(worker_id, name) for worker_id, name, _ in _overdue(workers)}
    reported = filter(None, map(api.group, {name for _, name in overdue}))
    hung = [group.group_id for group in reported if (group.worker_id, group.group_id) in overdue]
    names = api.held_up([*hung, *unserved], most + 1)
    return explain(transport, list(filter(None, map(api.group, names))), most, known)


def _overdue(workers: Sequence[WorkerInfo]) -> Iterator[tuple[str, str, str]]:
    """Yield the worker, the group and the report of each handler that is past its timeout."""
    for worker in workers:
        for text in worker.overdue:
            if found := OVERDUE.search(text):
                yield worker.worker_id, ast.literal_eval(found[1]), text
