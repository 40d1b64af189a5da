"""Create admin operations and queries from checked arguments, and convert rows to results."""

from collections import Counter
from collections.abc import Callable, Iterable
from operator import attrgetter
from typing import Any

import orjson

from ..._core import FIELDS, AdminOperation, Publish, check_id, load_json, unpack_event, worker_of_token
from ...arguments import validation
from ...arguments.group_filter import Prefixes, name_range, prefix_upper_bound, warn_of_star
from ...arguments.schedules import Rule, run_now
from ...backends.base import Query, QueueInfo, Rows
from ...dispatch.claims.jobs import Job
from ...errors import InvalidMessage, ZstdMissing
from ...messages import (
    DeadLetter,
    FoundMessage,
    GroupInfo,
    ImportInfo,
    Limit,
    ScheduleInfo,
    Stats,
    Step,
    StoredMessage,
    WorkerInfo,
)
from .paused_groups import PausedGroups, PauseReader

STATES = ("ready", "running", "retrying", "delayed", "paused", "sleeping", "failing")
ORDERS = ("oldest", "depth", "attempts", "name", "blocked")
# The groups that a page for a state reads, if they are not all (sql/operate/groups.sql).
SOURCES = {
    "running": ("running",),
    "retrying": ("retrying",),
    "sleeping": ("retrying",),
    "failing": ("retrying",),
    "paused": ("paused", "all"),
}
# The maximum number of claims in a rate. The queue stores the time of each.
MAX_CLAIMS = 100_000
# The sort key of groups without a message, in the order "oldest".
SORTS_LAST = (1 << 63) - 1
# In the order "blocked", this is added to the sort key of groups that are not blocked.
NOT_BLOCKED = 1 << 62
# The position after the columns of all stored messages: the fields, attempts, due time, priority, error and steps.
_MORE = len(FIELDS) + 5
# The first page of the history or of the newest dead letters starts before this time and id.
NEWEST = (9e15, SORTS_LAST)


def _discard(count: int) -> None:
    return None


def _one_or_many(group_id: Any) -> str | list[str]:
    if isinstance(group_id, list):
        return [check_id(one, "group_id") for one in group_id]
    return check_id(group_id, "group_id")


class AdminFactory:
    """Validates arguments and creates the admin operations of one transport. `Transport` describes them."""

    def __init__(self, queue: QueueInfo, decode: Callable[[str], Any]) -> None:
        self._now = queue.now
        self._time_of_day = queue.clock.time_of_day
        self._statements = queue.statements
        self._decode = decode
        self.pauses: PauseReader = PauseReader(queue)
        self._prefixes = Prefixes()

    def group_bounds(self, group_id: Any, prefix: Any) -> str | None:
        """Return the range of names that has only this group, or the groups with this prefix. None means all groups."""
        if group_id is not None and prefix is not None:
            raise InvalidMessage("pass either group_id or prefix, not both", "prefix")
        if group_id is not None:
            return json_list(name_range(check_id(group_id, "group_id")))
        if prefix in (None, ""):
            return None
        return json_list([self._prefixes.check(prefix), prefix_upper_bound(prefix)])

    # -- writes -------------------------------------------------------------------------------------------

    def pause(self, group_id: Any, operation: str = "pause") -> AdminOperation[None]:
        """Pause groups or the queue. `operation` can also be "resume"."""
        if group_id is None:
            return AdminOperation(f"{operation}_queue", _discard)
        groups = _one_or_many(group_id)
        if operation == "pause" and isinstance(groups, str):
            warn_of_star(groups, "paused group")
        return AdminOperation(operation, _discard, groups)

    def release(self, group_id: Any) -> AdminOperation[bool]:
        return AdminOperation("release", bool, _one_or_many(group_id))

    def release_held(self, worker_id: str, groups: list[str]) -> AdminOperation[None]:
        """Release those of these groups that a worker still holds."""
        return AdminOperation("release_held", _discard, [f"~{worker_id}:", groups])

    def delete(self, seq: Any) -> AdminOperation[bool]:
        return AdminOperation("delete", bool, seqs=[validation.integer(seq, "seq")])

    def cancel(self, key: Any) -> AdminOperation[int]:
        """Remove the waiting messages with a key."""
        return AdminOperation("cancel", int, check_id(key, "key"))

    def dead_letter(self, seq: Any) -> AdminOperation[bool]:
        return AdminOperation("dead_letter", bool, seqs=[validation.integer(seq, "seq")])

    def keep_history(self, keep: Any) -> AdminOperation[None]:
        if keep is None:
            return AdminOperation("end_history", _discard)
        return AdminOperation("keep_history", _discard, str(validation.seconds(keep, "keep", positive=True)))

    def limit(self, prefix: Any, running: Any, rate: Any) -> AdminOperation[None]:
        """Set or remove a limit."""
        beginning = "" if prefix == "" else warn_of_star(check_id(prefix, "prefix"), "limit")
        if running is None and rate is None:
            return AdminOperation("end_limit", _discard, [beginning])
        most = None if running is None else validation.at_least_one(running, "running")
        claims, period = (None, None) if rate is None else _rate(rate)
        operation = "limit" if rate is None else "limit_rate"
        return AdminOperation(operation, _discard, [beginning, prefix_upper_bound(beginning), most, claims, period])

    def purge(self, group_id: Any, everything: Any, history: Any, up_to: Any = None) -> AdminOperation[int]:
        last = None if up_to is None else validation.integer(up_to, "up_to")
        validation.boolean(everything, "everything")
        if group_id is not None:
            if everything:
                raise InvalidMessage("pass either group_id or everything=True, not both", "everything")
            return AdminOperation("purge_history" if history else "purge", int, [check_id(group_id, "group_id"), last])
        if history:
            raise InvalidMessage("history=True needs a group; keep_history(None) deletes the whole history", "history")
        if not everything:
            raise InvalidMessage(
                "purge without a group removes all messages; pass everything=True to confirm", "everything"
            )
        return AdminOperation("purge_queue", int, [None, last])

    def redrive(self, group_id: Any, seqs: Any, limit: Any) -> AdminOperation[int]:
        group = None if group_id is None else check_id(group_id, "group_id")
        most = None if limit is None else validation.at_least_one(limit, "limit")
        if seqs is not None:
            return AdminOperation("redrive_seqs", int, group, validation.seqs(seqs), most)
        return AdminOperation("redrive" if group is None else "redrive_group", int, group, limit=most)

    def drop_dead_letters(self, seqs: Any) -> AdminOperation[int]:
        return AdminOperation("drop", int, seqs=validation.seqs(seqs))

    def schedule(self, name: Any, rule: Rule, run: Publish) -> AdminOperation[None]:
        """Store a schedule. `run` has the group and the event."""
        next_at = rule.next_after(int(self._time_of_day()))
        row = [check_id(name, "name"), next_at, run.group, run.text, rule.encode()]
        return AdminOperation("schedule", _discard, [row])

    def change_schedule(self, operation: str, name: Any) -> AdminOperation[bool]:
        """Remove, pause or resume a schedule."""
        return AdminOperation(operation, bool, check_id(name, "name"))

    def forget_import(self, name: Any) -> AdminOperation[bool]:
        return AdminOperation("forget_import", bool, check_id(name, "name"))

    def run_schedule(self, name: Any) -> AdminOperation[bool]:
        """Publish a run now."""
        run = run_now(check_id(name, "name"), self._now(), self._time_of_day())
        return AdminOperation("run_timers", bool, [[name, None, None, [run]]])

    # -- reads --------------------------------------------------------------------------------------------

    def _query[R](self, answer: Callable[[list[Rows]], R], *reads: list[Any], may_be_slow: bool = True) -> Query[R]:
        """Create a query. Each read is a statement's name and its parameters."""
        texts = self._statements.operate
        statements = [[texts[read[0]], *read[1:]] for read in reads]
        return Query([read[0] for read in reads], statements, answer, may_be_slow=may_be_slow)

    def _tally(self, name: str, now: float, paused: PausedGroups) -> list[Any]:
        """Return a read that counts groups. It has a second form for paused subscriptions."""
        return [name, now] if paused.encoded is None else [f"{name}_in_pause", now, paused.encoded]

    def stats(self) -> Job[Stats]:
        now = self._now()
        others = [[name, now] for name in ("stats_held", "stats_queue")]
        return self.pauses.read(lambda paused: self._query(_stats, self._tally("stats_ready", now, paused), *others))

    def groups(self, state: Any, order: Any, limit: Any, after: Any, prefix: Any) -> Job[list[GroupInfo]]:
        if state is not None:
            validation.validate_choice(state, STATES, "state")
        validation.validate_choice(order, ORDERS, "order")
        key, name = None, None
        if isinstance(after, GroupInfo):
            key, name = _sort_key(after, order), after.group_id
        elif after is not None:
            name = check_id(after, "after")
        first = "" if prefix is None else self._prefixes.check(prefix)
        bounds = orjson.dumps([first, prefix_upper_bound(first)]).decode()
        size = validation.validate_page_size(limit)
        sources, form = SOURCES.get(state, ("all",)), "by_name" if order == "name" else "sorted"
        page = [self._now(), state, key, _as_json_list(name), size, bounds]
        # A name alone has a place in the order only if the group still exists.
        check = [] if name is None or key is not None else [["group_there", _as_json_list(name)]]

        def answer(rows: list[Rows]) -> list[GroupInfo]:
            if check and not rows[-1][0][0]:
                raise InvalidMessage(
                    f"after: group {name!r} does not exist any more; pass its GroupInfo instead", "after"
                )
            return [_group(row) for found in rows[: len(sources)] for row in found]

        def query(paused: PausedGroups) -> Query[list[GroupInfo]]:
            pages = [[f"groups_{one}_{form}", *page, paused.encoded, order, int(one == "paused")] for one in sources]
            return self._query(answer, *pages, *check)

        return self.pauses.read(query)

    def queues(self) -> Query[list[str]]:
        text = self._statements.opening["registry_read"]
        return Query(["registry_read"], [[text]], lambda rows: [str(row[0]) for row in rows[0]])

    def peek(self, group_id: Any, limit: Any) -> Query[list[StoredMessage[Any]]]:
        page = ["peek", _as_json_list(check_id(group_id, "group_id")), validation.validate_page_size(limit)]
        return self._query(
            lambda rows: [StoredMessage(**self._stored(row), expires_at=_time(row[_MORE])) for row in rows[0]], page
        )

    def steps(self, lease: Any) -> Query[dict[str, Step]]:
        """The finished steps of a claimed message."""
        read = ["steps", validation.lease(lease).seq]
        return self._query(lambda rows: _steps(rows[0][0][0]), read, may_be_slow=False)

    def find(self, key: Any, seq: Any, limit: Any) -> Query[list[FoundMessage[Any]]]:
        if (key is None) is (seq is None):
            raise InvalidMessage("pass either a key or seq=", "key")
        most = validation.validate_page_size(limit)
        wanted = _as_json_list(check_id(key, "key")) if seq is None else f"[{validation.integer(seq, 'seq')}]"
        end = "" if seq is None else "_seq"

        def answer(rows: list[Rows]) -> list[FoundMessage[Any]]:
            found = [self._found(row) for row in rows[0]]
            for row in rows[1]:
                reason, died_at, traceback = row[_MORE:]
                death = {"reason": reason, "done_at": float(died_at), "traceback": traceback}
                found.append(FoundMessage(**self._stored(row), state="dead", **death))
            there = {message.seq for message in found}
            handled = [message for message in map(self._past, rows[2]) if message.seq not in there]
            return (sorted(found[:most], key=attrgetter("seq")) + handled)[:most]

        return self._query(
            answer,
            [f"find{end}", self._now(), wanted, most],
            [f"find_dead{end}", wanted, most],
            ["history_key" if seq is None else "history_seq", self._now(), *NEWEST, most, 0, wanted],
        )

    def _found(self, row: list[Any]) -> FoundMessage[Any]:
        state, token, expires, reached, sleeping = row[_MORE:]
        limited_by = reached if state == "ready" else None
        return FoundMessage(
            **self._stored(row),
            expires_at=_time(expires),
            state=state if limited_by is None else "delayed",
            limited_by=limited_by,
            sleeping=bool(sleeping),
            worker_id=worker_of_token(token) if state == "running" else None,
        )

    def _past(self, row: list[Any]) -> FoundMessage[Any]:
        state, token, claimed_at, done_at, expires, reason, moved_to = row[_MORE:]
        return FoundMessage(
            **self._stored(row),
            state=state,
            worker_id=worker_of_token(token) if token else None,
            claimed_at=_time(claimed_at),
            done_at=float(done_at),
            expires_at=_time(expires),
            reason=reason,
            moved_to=moved_to,
        )

    def history(
        self, group_id: Any, limit: Any, before: Any, prefix: Any = None, since: float = 0, until: float = NEWEST[0]
    ) -> Query[list[FoundMessage[Any]]]:
        if before is not None and (not isinstance(before, FoundMessage) or before.done_at is None):
            raise TypeError("before must be a message that history() has returned")
        start = (until, SORTS_LAST) if before is None else (before.done_at, before.seq)
        bounds = self.group_bounds(group_id, prefix)
        name, groups = ("history_all", bounds) if group_id is None else ("history_group", _as_json_list(group_id))
        page = [name, self._now(), *start, validation.validate_page_size(limit), since, groups]
        return self._query(lambda rows: [self._past(row) for row in rows[0]], page)

    def schedules(self) -> Query[list[ScheduleInfo]]:
        """The schedules."""
        return self._query(lambda rows: [_schedule(row) for row in rows[0]], ["schedules"])

    def imports(self) -> Query[list[ImportInfo]]:
        def answer(rows: list[Rows]) -> list[ImportInfo]:
            return [ImportInfo(name, int(stored), float(used_at)) for name, stored, used_at in rows[0]]

        return self._query(answer, ["imports_list"])

    def workers(self) -> Query[list[WorkerInfo]]:
        now = self._now()

        def answer(rows: list[Rows]) -> list[WorkerInfo]:
            held = Counter[str | None]()
            for token, count in rows[1]:
                held[worker_of_token(token)] += count
            return [
                WorkerInfo(name, float(started_at), float(seen_at), holds=held[name], **_about_worker(about))
                for name, started_at, seen_at, about in rows[0]
            ]

        return self._query(answer, ["workers", now], ["stats_tokens", now])

    def limits(self) -> Job[list[Limit]]:
        """All limits."""

        def answer(rows: list[Rows]) -> list[Limit]:
            waiting = orjson.loads(rows[1][0][0])
            return [
                Limit(name, running, claims and (claims, float(period)), running_now, claimed, waiting.get(name, 0))
                for name, running, claims, period, running_now, claimed in rows[0]
            ]

        now = self._now()
        return self.pauses.read(
            lambda paused: self._query(answer, ["limits", now], self._tally("stats_waiting", now, paused))
        )

    def dead_letters(
        self, group_id: Any, limit: Any, after: Any, prefix: Any = None, newest_first: Any = False, before: Any = None
    ) -> Query[list[DeadLetter[Any]]]:
        bounds, size = self.group_bounds(group_id, prefix), validation.validate_page_size(limit)
        after = validation.integer(after, "after")
        if before is not None and not isinstance(before, DeadLetter):
            raise TypeError(f"before must be a DeadLetter, got {type(before).__name__}")
        if validation.boolean(newest_first, "newest_first") or before is not None:
            if after:
                raise InvalidMessage("with the newest first, pass before= instead of after=", "after")
            start = NEWEST if before is None else (before.died_at, before.seq)
            return self._query(self.letters, ["dead_newest", bounds, *start, size])
        if group_id is None:
            return self._query(self.letters, ["dead_all", bounds, after, size])
        return self._query(self.letters, ["dead_group", _as_json_list(group_id), after, size])

    def letters(self, results: list[Rows]) -> list[DeadLetter[Any]]:
        """Convert the rows of statements that read dead letters."""
        return [
            DeadLetter(**self._stored(row), reason=row[_MORE], died_at=float(row[_MORE + 1]), traceback=row[_MORE + 2])
            for rows in results
            for row in rows
        ]

    def _stored(self, row: list[Any]) -> dict[str, Any]:
        """Return the arguments of `StoredMessage`."""
        fields = dict(zip(FIELDS, row, strict=False))
        attempts, due, priority, error, steps = row[len(FIELDS) : _MORE]
        published_at = fields.pop("published_at")
        return {
            "raw": _readable(fields.pop("event")),
            "_headers": fields.pop("headers"),
            "_decode": self._decode,
            "published_at": _time(published_at),
            "attempts": attempts,
            "due_at": float(due),
            "priority": priority or 0,
            "error": error,
            "steps": _steps(steps),
            **fields,
        }


def json_list(values: Iterable[Any]) -> str:
    """Return values as one parameter of a statement."""
    return orjson.dumps(list(values)).decode()


def _time(value: float | None) -> float | None:
    return None if value is None else float(value)


def _rate(value: Any) -> tuple[int, float]:
    if not isinstance(value, tuple) or len(value) != 2:
        raise TypeError(f"rate must be a tuple of a number of claims and their time, such as (100, 60), got {value!r}")
    claims = validation.at_least_one(value[0], "rate")
    if claims > MAX_CLAIMS:
        raise InvalidMessage(f"rate must have at most {MAX_CLAIMS:,} claims, got {claims:,}", "rate")
    return claims, validation.seconds(value[1], "rate", positive=True)


def _steps(rows: str | None) -> dict[str, Step]:
    found = [
        Step(name, None if result is None else load_json(result), float(done_at))
        for name, result, done_at in orjson.loads(rows or "[]")
    ]
    return {step.name: step for step in sorted(found, key=attrgetter("done_at", "name"))}


def _as_json_list(name: str | None) -> str | None:
    """Encode a name as JSON, because rqlite takes some texts for blobs."""
    return None if name is None else orjson.dumps([name]).decode()


def _stats(rows: list[Rows]) -> Stats:
    messages, delayed, groups, limited, ready, due, *all_paused = rows[0][0]
    running, since, retrying, in_work, sleeping = rows[1][0]
    now, queue_paused, keep, dead, workers, paused = rows[2][0]
    return Stats(
        messages=messages,
        ready=ready,
        running=running,
        retrying=retrying,
        delayed=delayed + limited,
        paused=groups if queue_paused else all_paused[0] if all_paused else paused,
        dead=dead,
        groups=groups,
        oldest_ready_age=_age(now, due),
        oldest_running_age=_age(now, since),
        queue_paused=bool(queue_paused),
        history_seconds=_time(keep),
        workers=workers,
        in_work=in_work,
        sleeping=sleeping,
    )


def _age(now: float, since: float | None) -> float | None:
    return None if since is None else max(0.0, float(now - since))


def _about_worker(text: str) -> dict[str, Any]:
    about: dict[str, Any] = orjson.loads(text)
    del about["modules"]  # Only workers read these.
    serves = [f"{one['name']} ({one['description']})" for one in about.pop("subscriptions")]
    return about | {"serves": serves}


def _readable(stored: str) -> str:
    """Return the text of an event. A damaged one keeps its stored form, so that operators can see and remove it."""
    try:
        return unpack_event(stored)
    except ZstdMissing:
        raise
    except ValueError:
        return stored


def _schedule(row: list[Any]) -> ScheduleInfo:
    name, group_id, event, text, next_at, last_at, paused = row
    rule = Rule.decode(text)
    return ScheduleInfo(
        name=name,
        group_id=group_id,
        when=str(rule),
        catch_up=rule.catch_up,
        next_at=float(next_at),
        last_at=_time(last_at),
        paused=bool(paused),
        worker=rule.worker,
        raw=_readable(event),
    )


def _group(row: list[Any]) -> GroupInfo:
    group_id, state, priority, depth, seq, attempts, published_at, due, token, held_until, now, *more = row
    limited_by, free_at, sleeping = more
    held = held_until is not None and held_until >= now
    until = held_until if held else (free_at or due) if state == "delayed" else None
    return GroupInfo(
        group_id=group_id,
        state=state,
        until=_time(until),
        depth=depth,
        priority=priority,
        head_seq=seq,
        head_attempts=attempts or 0,
        worker_id=worker_of_token(token) if held and token else None,
        oldest_age=_age(now, published_at),
        limited_by=limited_by,
        sleeping=bool(sleeping),
    )


def _sort_key(group: GroupInfo, order: str) -> int:
    """Return the group's sort key, as the SQL statements compute it."""
    if order == "name":
        return 0
    if order == "blocked":
        seq = NOT_BLOCKED - 1 if group.head_seq is None else group.head_seq
        is_blocked = group.state == "paused" or (group.state == "retrying" and not group.sleeping)
        return seq if is_blocked else NOT_BLOCKED + seq
    if order == "oldest":
        return SORTS_LAST if group.head_seq is None else group.head_seq
    return -group.depth if order == "depth" else -group.head_attempts
