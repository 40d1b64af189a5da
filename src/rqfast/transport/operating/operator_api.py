"""Internal reads that the web page and the command line share."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, NamedTuple

from ..._core import check_id
from ...arguments.group_filter import name_range, prefix_upper_bound
from ...backends.base import Rows
from ...messages import DeadLetter, FoundMessage, GroupInfo
from ..sync import Transport
from .admin import NEWEST, json_list
from .error_kinds import Summary, kind_of
from .paused_groups import PRIORITIES, PausedGroups
from .subscriptions import reported_selections

# How many summaries are read at a time, or how many groups are counted.
PAGE = 2000
MAX_EXAMPLES = 5


@dataclass(frozen=True, slots=True)
class Unserved:
    """The number of ready groups that no live subscription matches, and the names of the largest ones.

    Attributes:
        state: "paused" if they will only be ready when the queue resumes.
    """

    count: int = 0
    examples: Sequence[str] = ()
    state: str = "ready"


class Settings(NamedTuple):
    """What applies to the whole queue."""

    is_paused: bool
    has_history: bool


class OperatorApi:
    """The reads that tools for operators need besides the public ones."""

    def __init__(self, transport: Transport[Any]) -> None:
        self._transport = transport
        self._admin = transport._admin

    def _rows(self, *read: Any) -> Rows:
        return self._transport._read(self._admin._query(lambda rows: rows[0], list(read)))

    def _rows_in_pause(self, read: Callable[[PausedGroups], list[Any]]) -> Rows:
        """Return the rows of a read that takes the paused groups as its last parameter."""
        admin = self._admin
        return self._transport._read(
            admin.pauses.read(lambda paused: admin._query(lambda rows: rows[0], [*read(paused), paused.encoded]))
        )

    def group(self, name: str) -> GroupInfo | None:
        """Return the group with this name, if it has messages or is paused."""
        found = self._transport.groups(prefix=name, order="name", limit=1)
        return found[0] if found and found[0].group_id == name else None

    def last_seq(self) -> int:
        """Return the id of the last published message."""
        return int(self._rows("seq_given")[0][0])

    def wait_for_writes(self) -> None:
        """Wait for the requests in flight. An interrupted call may still be applied."""
        self._transport._read(replace(self._admin._query(list, ["seq_given"]), follows_writes=True))

    def count_messages(self, groups: Sequence[str], up_to: int) -> int:
        """Count the messages of some groups up to an id."""
        return sum(self._rows("stats_up_to", page, up_to)[0][0] for page in _pages(groups))

    def can_remove_limit(self, prefix: str) -> bool:
        """Return whether there is a limit with this prefix, or an interrupted removal of one."""
        return bool(self._rows("limit_there", json_list([prefix and check_id(prefix, "prefix")]))[0][0])

    def count_paused(self) -> int:
        """Count the messages that wait because their group or its subscription is paused."""
        return int(self._rows_in_pause(lambda _: ["stats_paused", self._admin._now()])[0][0])

    def history(
        self, group: str | None, prefix: str | None, since: datetime | None, until: datetime | None, limit: int
    ) -> list[FoundMessage[Any]]:
        """Return the newest messages that have left the queue in a period."""
        period = since.timestamp() if since else 0, until.timestamp() if until else NEWEST[0]
        return self._transport._read(self._admin.history(group, limit, None, prefix, *period))

    def summaries(
        self,
        group: str | None = None,
        prefix: str | None = None,
        kind: str | None = None,
        before: tuple[float, int] | None = None,
    ) -> Iterator[Summary]:
        """Yield all dead letters that match, the newest first. `before` is a time of death and an id."""
        bounds = self._admin.group_bounds(group, prefix)
        while True:
            page = [Summary(*row) for row in self._rows("dead_summaries", bounds, *(before or NEWEST), PAGE)]
            yield from (letter for letter in page if kind is None or kind_of(letter) == kind)
            if len(page) < PAGE:
                return
            before = page[-1].died_at, page[-1].seq

    def letters(self, seqs: Iterable[int]) -> list[DeadLetter[Any]]:
        """Return those of these dead letters that exist, in the same order."""
        reads: list[list[Any]] = [["find_dead_seq", f"[{seq:d}]", 1] for seq in seqs]
        return self._transport._read(self._admin._query(self._admin.letters, *reads)) if reads else []

    def dead_version(self) -> tuple[Any, ...]:
        """Return a value that changes whenever a dead letter comes or goes."""
        return tuple(self._rows("stats_dead")[0])

    def settings(self) -> Settings:
        """Return the settings without the cost of `stats`."""
        return Settings(*map(bool, self._rows("queue_settings")[0]))

    def paused_among(self, groups: Sequence[str]) -> set[str]:
        """Return those of these groups that are paused themselves, and not by the queue or a subscription."""
        return {name for page in _pages(groups) for (name,) in self._rows("paused_among", page)}

    def held_up(self, also: Sequence[str], limit: int) -> list[str]:
        """Return the largest of the groups that are paused, fail, sleep or are in `also`."""
        return [name for (name,) in self._rows("groups_held_up", self._admin._now(), json_list(also), limit)]

    def unserved(self, *, among: Sequence[str] | None = None, limit: int = MAX_EXAMPLES) -> Unserved:
        """Find ready groups that no live worker would claim. There are none if no worker is alive."""
        now = self._admin._now()
        reports = {report for (report,) in self._rows("live_subscriptions", now)}
        if not reports:
            return Unserved()
        names, prefixes = set[str](), set[tuple[str, str, int]]()
        for _, selected, least in (one for report in reports for _, one in reported_selections(report)):
            if selected is None:
                continue
            groups, prefix = selected.groups, selected.prefix
            if groups is not None:
                names.update(f"{priority}{name}" for name in groups for priority in PRIORITIES[least:])
            elif prefix or least:
                prefixes.add((prefix or "", prefix_upper_bound(prefix or ""), least))
            else:
                return Unserved()

        def read(paused: PausedGroups) -> list[Any]:
            ranges = _gaps([*prefixes, *paused.ranges()]) if among is None else map(name_range, among)
            return ["groups_unserved_in", now, json_list(names), json_list(prefixes), limit, json_list(ranges)]

        rows = self._rows_in_pause(read)
        if not rows:
            return Unserved()
        return Unserved(rows[0][1], [row[0] for row in rows], "paused" if self.settings().is_paused else "ready")


def _pages(groups: Sequence[str]) -> Iterator[str]:
    return (json_list(groups[start : start + PAGE]) for start in range(0, len(groups), PAGE))


def _gaps(prefixes: Iterable[tuple[str, str, int]]) -> Iterator[tuple[str, str]]:
    """Yield the ranges of names outside the prefixes that are served at every priority."""
    start = ""
    for first, end, least in sorted(prefixes):
        if not least:
            if start < first:
                yield start, first
            start = max(start, end)
    yield start, prefix_upper_bound("")
