"""The data of the pages."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache, partial
from heapq import nlargest
from itertools import islice
from typing import Any, Concatenate, ParamSpec, TypeVar

from ..errors import InvalidMessage
from ..messages import DeadLetter, FoundMessage, Limit, ScheduleInfo, Stats, StoredMessage, WorkerInfo
from ..observe.metrics import count_by_state
from ..transport.operating.backlogs import SubscriptionStats, count_backlogs
from ..transport.operating.error_kinds import ErrorKind, group_by_error
from ..transport.operating.operator_api import MAX_EXAMPLES, OperatorApi, Unserved
from ..transport.operating.stalls import StallWatch
from ..transport.operating.subscriptions import KnownSubscription, read_subscriptions
from ..transport.sync import Transport
from .causes import GroupList, explain, find_blockers
from .connection import Connection
from .shared_reads import Reading

P = ParamSpec("P")
T = TypeVar("T")

GROUPS_ON_PAGE, MESSAGES_ON_PAGE, LETTERS_ON_PAGE, HANDLED_ON_PAGE = 100, 50, 50, 20
# How many rows the overview shows, and how many results the search.
MAX_BLOCKERS, MAX_LIMITS = 5, 20
MAX_FOUND_MESSAGES, MAX_FOUND_GROUPS = 100, 10
# Ids have fewer digits.
MAX_DIGITS = 19
# Charts show at most this many points. Beyond that, every second one is removed.
MAX_POINTS = 240


@dataclass(frozen=True, slots=True)
class Point:
    """The numbers of a queue at one time, for charts."""

    at: float
    last_seq: int
    messages: int
    dead: int


@dataclass(frozen=True, slots=True)
class Overview:
    """The state of the queue.

    Attributes:
        points: The numbers since the page opened the queue.
        limits: The limits with the most waiting groups.
        limit_count: The number of all limits.
        tiles: The number of messages in each state. They add up to all messages.
        unserved: The ready groups that no live subscription matches.
        blockers: The groups that block the most messages.
        is_stalled: Whether a ready message waits, without a worker or any sign of work.
    """

    stats: Stats
    points: tuple[Point, ...]
    limits: Sequence[Limit]
    limit_count: int
    tiles: dict[str, int]
    unserved: Unserved
    workers: Sequence[WorkerInfo]
    blockers: GroupList
    subscriptions: Sequence[SubscriptionStats]
    is_stalled: bool


@dataclass(frozen=True, slots=True)
class Group:
    """A group with its first messages, its newest dead letters, and its last handled messages if the history is on.

    `listed` is empty if the group has no messages and is not paused.
    """

    listed: GroupList
    messages: list[StoredMessage[Any]]
    dead: list[DeadLetter[Any]]
    has_more_dead: bool
    handled: list[FoundMessage[Any]]
    has_more_handled: bool


@dataclass(frozen=True, slots=True)
class Found:
    """The results of a search.

    Attributes:
        messages: The messages with this id or key.
        has_more: Whether that list was cut.
        has_history: Whether handled messages would be among them.
        groups: The groups whose names begin with the text.
        is_past_group: Whether the text names a group that has only dead letters or handled messages.
    """

    messages: list[FoundMessage[Any]]
    has_more: bool
    has_history: bool
    groups: GroupList
    is_past_group: bool


def _shared(read: Callable[Concatenate[QueueData, P], T]) -> Callable[Concatenate[QueueData, P], Reading[T]]:
    """Let all viewers share the results of a method of `QueueData`."""

    def call(data: QueueData, /, *args: P.args, **kwargs: P.kwargs) -> Reading[T]:
        return data.connection.read((read.__name__, *args), lambda: read(data, *args, **kwargs))

    return call


class QueueData:
    """Reads a queue."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self._points: tuple[Point, ...] = ()
        self._stalls = StallWatch()
        self._error_kinds = lru_cache(maxsize=2)(self._count_errors)
        # The search for a rare error reads all dead letters, so it is only repeated after a change.
        self._page_of_ids = lru_cache(maxsize=20)(self._find_ids)

    @property
    def transport(self) -> Transport[Any]:
        """The open queue."""
        return self.connection.transport

    @property
    def _api(self) -> OperatorApi:
        return OperatorApi(self.transport)

    @_shared
    def overview(self) -> Overview:
        """Return the state of the queue."""
        last_seq, now, stats = self._api.last_seq(), time.monotonic(), self.transport.stats()
        self._points = _add(self._points, Point(now, last_seq, stats.messages, stats.dead))
        tiles, limits, workers = self._tiles(stats), self.transport.limits(), self.transport.workers()
        unserved, known = self._api.unserved(limit=MAX_BLOCKERS + 1), read_subscriptions(self.transport)
        return Overview(
            stats=stats,
            points=self._points,
            limits=nlargest(MAX_LIMITS, limits, key=lambda limit: limit.waiting),
            limit_count=len(limits),
            tiles=tiles,
            unserved=replace(unserved, examples=unserved.examples[:MAX_EXAMPLES]),
            workers=workers,
            blockers=find_blockers(self.transport, workers, unserved.examples, MAX_BLOCKERS, known),
            subscriptions=count_backlogs(self.transport, known),
            is_stalled=self._stalls.is_stalled(stats, now),
        )

    def _tiles(self, stats: Stats) -> dict[str, int]:
        tiles = count_by_state(stats)
        paused = tiles["waiting"]
        if not stats.queue_paused:
            # This is a second read, so the queue may have changed.
            paused = min(paused, self._api.count_paused()) if stats.paused else 0
        tiles["retrying"] -= stats.sleeping
        tiles["waiting"] -= paused
        return tiles | {"sleeping": stats.sleeping, "paused": paused}

    @_shared
    def groups(self, state: str | None, prefix: str | None, order: str, after: str | None) -> tuple[GroupList, bool]:
        """Return a page of groups, and whether it is the first one instead of the one after `after`."""
        state = state_filter(state)
        page = partial(self.transport.groups, state=state, prefix=prefix, order=order, limit=GROUPS_ON_PAGE + 1)
        try:
            found, starts_again = page(after=after), False
        except InvalidMessage:  # The last group of the previous page does not exist any more.
            found, starts_again = page(), True
        return explain(self.transport, found, GROUPS_ON_PAGE), starts_again

    @_shared
    def group(self, name: str) -> Group:
        """Return a group with its first messages and dead letters."""
        info = self._api.group(name)
        messages = self.transport.peek(name, MESSAGES_ON_PAGE)
        dead = self.transport.dead_letters(name, limit=LETTERS_ON_PAGE + 1, newest_first=True)
        handled = self.transport.history(name, limit=HANDLED_ON_PAGE + 1)
        listed = explain(self.transport, [info] if info else [], 1)
        return Group(listed, messages, *_cut(dead, LETTERS_ON_PAGE), *_cut(handled, HANDLED_ON_PAGE))

    @_shared
    def find(self, text: str) -> Found:
        """Return the messages with this id or key, and the groups that begin with this text."""
        transport = self.transport
        with_key, has_more = _cut(transport.find(text, MAX_FOUND_MESSAGES + 1), MAX_FOUND_MESSAGES)
        found = {message.seq: message for message in with_key}
        if text.isdecimal() and len(text) < MAX_DIGITS:
            found |= {message.seq: message for message in transport.find(seq=int(text))}
        waiting_first = sorted(found.values(), key=lambda message: message.done_at is not None)
        # In this order, the group with exactly this name comes first.
        groups = transport.groups(prefix=text, order="name", limit=MAX_FOUND_GROUPS + 1)
        is_past_group = not (groups and groups[0].group_id == text) and bool(
            transport.dead_letters(text, limit=1) or transport.history(text, limit=1)
        )
        listed = explain(transport, groups, MAX_FOUND_GROUPS)
        return Found(waiting_first, has_more, self._api.settings().has_history, listed, is_past_group)

    @_shared
    def schedules(self) -> list[ScheduleInfo]:
        return self.transport.schedules()

    @_shared
    def limits(self) -> list[Limit]:
        return self.transport.limits()

    @_shared
    def workers(self) -> tuple[list[WorkerInfo], Unserved, list[KnownSubscription]]:
        return self.transport.workers(), self._api.unserved(), read_subscriptions(self.transport)

    @_shared
    def error_kinds(self, prefix: str | None) -> list[ErrorKind]:
        """Return the errors of all dead letters, the newest first. They are counted again only after a change."""
        return self._error_kinds(prefix, self._api.dead_version())

    def _count_errors(self, prefix: str | None, version: object) -> list[ErrorKind]:
        kinds = group_by_error(self._api.summaries(prefix=prefix))
        return sorted(kinds, key=lambda kind: (kind.last_at, kind.seq), reverse=True)

    @_shared
    def dead_letters(
        self, prefix: str | None, kind: str | None, before: tuple[float, int] | None
    ) -> tuple[list[DeadLetter[Any]], bool]:
        """Return a page of dead letters, the newest first, and whether there are more."""
        size = LETTERS_ON_PAGE + 1
        if kind is None and before is None:
            found = self.transport.dead_letters(prefix=prefix, newest_first=True, limit=size)
            return found[:LETTERS_ON_PAGE], len(found) == size
        seqs = self._page_of_ids(prefix, kind, before, self._api.dead_version())
        return self._api.letters(seqs[:LETTERS_ON_PAGE]), len(seqs) == size

    def _find_ids(
        self, prefix: str | None, kind: str | None, before: tuple[float, int] | None, version: object
    ) -> list[int]:
        return [letter.seq for letter in islice(self._api.summaries(None, prefix, kind, before), LETTERS_ON_PAGE + 1)]


def state_filter(state: str | None) -> str | None:
    """Return the argument of `groups` for a state of the page, where a sleeping group does not count as retrying."""
    return "failing" if state == "retrying" else state


def _cut(rows: list[T], most: int) -> tuple[list[T], bool]:
    """Return the first rows, and whether there are more."""
    return rows[:most], len(rows) > most


def _add(points: tuple[Point, ...], point: Point) -> tuple[Point, ...]:
    if len(points) >= MAX_POINTS:
        points = points[::2]
    return (*points, point)
