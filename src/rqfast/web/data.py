"""The data of the pages."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from itertools import islice
from threading import Lock
from typing import Any, Concatenate, ParamSpec, TypeVar

from ..database_url import parse_database_url
from ..error_kinds import ErrorKind, group_by_error
from ..errors import InvalidMessage, RqfastError
from ..messages import DeadLetter, FoundMessage, GroupInfo, Limit, ScheduleInfo, Stats, StoredMessage, WorkerInfo
from ..observe.metrics import count_by_state
from ..transport.connect import connect
from ..transport.operator_api import OperatorApi, Unserved
from ..transport.sync import Transport
from ..verify.cluster import CALL_TIMEOUT, read_cluster
from ..verify.report import NodeState
from .shared_reads import Reading, SharedReads

P = ParamSpec("P")
T = TypeVar("T")

NO_LEADER = "The cluster has no leader. It continues when a majority of its nodes can talk to each other."
GROUPS_ON_PAGE, MESSAGES_ON_PAGE, LETTERS_ON_PAGE, HANDLED_ON_PAGE = 100, 50, 50, 20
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
    """The state of the queue and its cluster.

    Attributes:
        stats: The last known numbers, or None.
        stats_at: When they were read, on the monotonic clock.
        error: Why there are no newer numbers, or "".
        nodes: What each node answered. Empty for a SQLite file.
        nodes_error: Why that is unknown, or "".
        points: The numbers since this process started.
        limits: The limits for all workers together. Those with the most waiting groups come first.
        tiles: The number of messages in each state. They add up to all messages.
        unserved: The ready groups that no live subscription matches.
    """

    stats: Stats | None = None
    stats_at: float = 0.0
    error: str = ""
    nodes: Sequence[NodeState] = ()
    nodes_error: str = ""
    points: tuple[Point, ...] = ()
    limits: Sequence[Limit] = ()
    tiles: dict[str, int] = field(default_factory=dict)
    unserved: Unserved = field(default_factory=Unserved)
    workers: Sequence[WorkerInfo] = ()


@dataclass(frozen=True, slots=True)
class Group:
    """A group with its first messages, and the last ones that were handled, if the history is on.

    `info` is None if the group has no messages and is not paused.
    """

    info: GroupInfo | None
    messages: list[StoredMessage[Any]]
    dead: list[DeadLetter[Any]]
    handled: list[FoundMessage[Any]]


def _shared(read: Callable[Concatenate[QueueData, P], T]) -> Callable[Concatenate[QueueData, P], Reading[T]]:
    """Let all viewers share the results of a method of `QueueData`."""

    def call(data: QueueData, /, *args: P.args, **kwargs: P.kwargs) -> Reading[T]:
        return data.reads.get((read.__name__, *args), lambda: read(data, *args, **kwargs))

    return call


class QueueData:
    """Reads a queue. It connects when it is first needed, so that the page also works without a leader."""

    def __init__(self, url: str | None, queue: str | None) -> None:
        self.where = parse_database_url(url)
        self.queue = queue or None
        self.reads = SharedReads()
        self._transport: Transport[Any] | None = None
        self._opening = Lock()
        self._overview = Overview()
        self._error_kinds = lru_cache(maxsize=2)(self._count_errors)
        # The search for a rare error reads all dead letters, so it is only repeated after a change.
        self._page_of_ids = lru_cache(maxsize=20)(self._find_ids)

    @property
    def transport(self) -> Transport[Any]:
        """The open queue."""
        with self._opening:
            if self._transport is None:
                options = self.where.short_waits(2, timeout=CALL_TIMEOUT)
                self._transport = connect(self.where.url, queue=self.queue, create=False, **options)
            return self._transport

    @property
    def _api(self) -> OperatorApi:
        return OperatorApi(self.transport)

    def close(self) -> None:
        self.reads.close()
        with self._opening:
            if self._transport is not None:
                self._transport.close()
                self._transport = None

    @_shared
    def overview(self) -> Overview:
        """Return the state of the queue and its cluster."""
        before = self._overview
        cluster = read_cluster(self.where, self.queue, before.nodes)
        found = replace(before, nodes=cluster.nodes or before.nodes, nodes_error=cluster.error, error=NO_LEADER)
        if cluster.last_seq is not None:
            try:
                stats, now = self.transport.stats(), time.monotonic()
                point = Point(now, cluster.last_seq, stats.messages, stats.dead)
                limits = sorted(self.transport.limits(), key=lambda limit: -limit.waiting)
                points = _add(before.points, point)
                found = replace(
                    found,
                    stats=stats,
                    stats_at=now,
                    error="",
                    points=points,
                    limits=limits,
                    tiles=self._tiles(stats),
                    unserved=self._api.unserved(),
                    workers=self.transport.workers(),
                )
            except RqfastError as error:
                found = replace(found, error=str(error))
        self._overview = found
        return found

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
    def groups(
        self, state: str | None, prefix: str | None, order: str, after: str | None
    ) -> tuple[list[GroupInfo], bool]:
        """Return a page of groups, and whether there are more."""
        state = state_filter(state)
        page = partial(self.transport.groups, state=state, prefix=prefix, order=order, limit=GROUPS_ON_PAGE + 1)
        try:
            found = page(after=after)
        except InvalidMessage:  # The last group of the previous page does not exist any more.
            found = page()
        return found[:GROUPS_ON_PAGE], len(found) > GROUPS_ON_PAGE

    @_shared
    def group(self, name: str) -> Group:
        """Return a group with its first messages and dead letters."""
        return Group(
            self._api.group(name),
            self.transport.peek(name, MESSAGES_ON_PAGE),
            self.transport.dead_letters(name, limit=LETTERS_ON_PAGE, newest_first=True),
            self.transport.history(name, limit=HANDLED_ON_PAGE),
        )

    @_shared
    def find(self, text: str) -> tuple[list[FoundMessage[Any]], bool]:
        """Return the messages with this id or key, and whether handled messages would be among them."""
        found = {message.seq: message for message in self.transport.find(text)}
        if text.isdecimal() and len(text) < MAX_DIGITS:
            found |= {message.seq: message for message in self.transport.find(seq=int(text))}
        waiting_first = sorted(found.values(), key=lambda message: message.done_at is not None)
        return waiting_first, bool(found) or self.transport.stats().history_seconds is not None

    @_shared
    def schedules(self) -> list[ScheduleInfo]:
        return self.transport.schedules()

    @_shared
    def limits(self) -> list[Limit]:
        return self.transport.limits()

    @_shared
    def workers(self) -> tuple[list[WorkerInfo], Unserved]:
        return self.transport.workers(), self._api.unserved()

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


def _add(points: tuple[Point, ...], point: Point) -> tuple[Point, ...]:
    if len(points) >= MAX_POINTS:
        points = points[::2]
    return (*points, point)
