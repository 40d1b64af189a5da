"""The values that the public methods take and return."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, fields
from datetime import timedelta
from typing import Any, Generic, Literal, TypeAlias, TypeVar

from ._core import load_json, unpack_event
from .interrupts import raise_interrupt

T_co = TypeVar("T_co", covariant=True)

Duration: TypeAlias = float | timedelta
"""A duration: seconds (int or float) or a timedelta."""

Header: TypeAlias = str | int | float | bool | None
"""The value of a header."""

# The reason of a dead letter ends like this if its last claim did not start the handler.
NOT_TRIED_AGAIN = ": not tried again"


@dataclass(frozen=True, slots=True)
class Message:
    """A message to publish.

    The fields are the arguments of `Transport.publish`: `group_id`, `event`, `priority`, `delay`, `rank`, `headers`,
    `dedup_id`, `key`, `if_waiting` and `expires`.

    In `ack(publish=)` and `Ack(publish=)`, `queue` can name another queue of the same database. It must exist. The
    default queue is "".

    Example:
        >>> queue.publish_many([Message("customer-7", {"total": 3}, rank=-1), Message("customer-8", {"total": 5})])
    """

    group_id: str
    event: Any = field(repr=False)
    priority: int = 0
    delay: Duration = 0
    rank: int = 0
    headers: Mapping[str, Header] | None = field(default=None, repr=False)
    dedup_id: str | None = None
    key: str | None = None
    if_waiting: Literal["skip", "replace"] | None = None
    expires: Duration | None = None
    queue: str | None = field(default=None, kw_only=True)


# What `publish_many` accepts: a Message, or (group_id, event[, priority]).
PublishItem = Message | tuple[str, Any] | tuple[str, Any, int]
# How it finds the group, the key or the deduplication id of a table's row: the name of a field, or a function.
RowField = str | Callable[[Any], object]


@dataclass(frozen=True, slots=True)
class Stats:
    """How many messages a queue has in each state.

    Attributes:
        messages: all messages, without dead letters.
        ready: messages that a worker can claim now. Each is the first of its group.
        running: messages that a worker handles now. Of a `claim_run`, only one counts.
        retrying: messages that are retried later. Each blocks its group.
        delayed: messages that are not yet due, and the first message of each group that waits for a limit.
        paused: number of paused groups, with those that only paused subscriptions serve. If the queue is paused, all.
        dead: number of dead letters.
        groups: number of groups that have messages or are paused.
        oldest_ready_age: how long the oldest ready message has been due, in seconds. None if none is ready.
        oldest_running_age: how long the oldest running message has been running, in seconds, or None.
        queue_paused: whether the whole queue is paused.
        history_seconds: how long handled messages are kept, in seconds. None if the history is off.
        workers: number of processes that run a `Worker`.
        in_work: messages with a live lease. Each message of a `claim_run` counts.
        sleeping: those of the retrying messages that have not failed, but wait in `Context.sleep`.
    """

    messages: int
    ready: int
    running: int
    retrying: int
    delayed: int
    paused: int
    dead: int
    groups: int
    oldest_ready_age: float | None
    oldest_running_age: float | None
    queue_paused: bool = False
    history_seconds: float | None = None
    workers: int = 0
    in_work: int = field(default=0, kw_only=True, repr=False, compare=False)
    sleeping: int = field(default=0, kw_only=True, repr=False, compare=False)


@dataclass(frozen=True, slots=True)
class GroupInfo:
    """A group and what blocks it.

    Attributes:
        group_id: name of the group.
        state: "ready", "running", "retrying", "delayed" or "paused".
        until: when the lease or the delay ends, in seconds since 1970, or None. For a limit, this is an estimate.
        depth: number of messages.
        priority: 0 to 4.
        head_seq: id of the first message. None if a paused group is empty.
        head_attempts: how often the first message was claimed.
        worker_id: the worker that has claimed the first message, or None.
        oldest_age: seconds since the first message was published. None if harel published it.
        limited_by: the prefix of the limit that delays it, or None. "" is the limit of all groups.
        sleeping: whether the first message waits in `Context.sleep`, and not after a failure.
    """

    group_id: str
    state: str
    until: float | None
    depth: int
    priority: int
    head_seq: int | None
    head_attempts: int
    worker_id: str | None
    oldest_age: float | None
    limited_by: str | None = field(default=None, kw_only=True)
    sleeping: bool = field(default=False, kw_only=True)


@dataclass(frozen=True, slots=True)
class Step:
    """A finished step of a message. See `Transport.save_step`.

    Attributes:
        name: name of the step.
        result: what the step returned. None for a sleep.
        done_at: when it was saved, in seconds since 1970. For a sleep, when it ends.
    """

    name: str
    result: Any = field(repr=False)
    done_at: float


@dataclass(frozen=True, slots=True)
class StoredMessage(Generic[T_co]):
    """A message in the queue, read without claiming it.

    Attributes:
        seq: id of the message. It rises with each publish.
        group_id: group of the message.
        raw: the stored JSON text of the event.
        priority: priority of the group, 0 to 4.
        attempts: how often the message was claimed.
        rank: order within the group. Smaller ranks come first.
        published_at: when it was published, in seconds since 1970. None if harel published it.
        due_at: when it becomes due, in seconds since 1970.
        key: the name that the publisher gave the message, or None. See `Transport.find`.
        error: the exception of the last failed attempt, as text, or None.
        expires_at: when it expires unless it was claimed, in seconds since 1970, or None.
        steps: the finished steps of its handler, by name, in the order in which they were finished.
    """

    seq: int
    group_id: str
    raw: str = field(repr=False)
    priority: int
    attempts: int
    rank: int
    published_at: float | None
    due_at: float
    key: str | None = None
    error: str | None = None
    expires_at: float | None = field(default=None, kw_only=True)
    steps: dict[str, Step] = field(default_factory=dict, repr=False, hash=False, kw_only=True)
    _headers: str | None = field(default=None, repr=False, kw_only=True)
    _decode: Callable[[str], T_co] = field(default=load_json, repr=False, compare=False, kw_only=True)
    _event: list[T_co] = field(default_factory=list, init=False, repr=False, compare=False)

    @property
    def event(self) -> T_co:
        """The event. It is decoded when you first read it, and raises the decoder's errors."""
        if not self._event:
            # Only a damaged event is still compressed. The decoder must not get it.
            self._event.append(self._decode(unpack_event(self.raw)))
        return self._event[0]

    @property
    def headers(self) -> dict[str, Header]:
        """The headers of the message, a dict."""
        found: dict[str, Header] = {} if self._headers is None else load_json(self._headers)
        return found

    def __reduce__(self) -> tuple[Any, ...]:
        # The decoder may not be picklable, so store the event.
        values = {one.name: getattr(self, one.name) for one in fields(self)}
        if values.pop("_decode") is not load_json:
            try:
                values["_event"] = [self.event]
            except Exception as error:
                raise_interrupt(error)
                values["_decode"] = self._decode  # The error belongs to the code that reads the event.
        return _unpickle, (type(self), values)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetter(StoredMessage[T_co]):
    """A message that was moved to the dead letters.

    Attributes:
        reason: the reason that the worker gave.
        died_at: when it was moved, in seconds since 1970.
        traceback: where its handler failed, without local variables, or None.
    """

    reason: str | None
    died_at: float
    traceback: str | None = field(default=None, repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundMessage(StoredMessage[T_co]):
    """A message that `find` or `history` has found.

    Attributes:
        state: "ready", "running", "retrying", "delayed", "paused" or "dead", or "waiting" if an earlier message of its
            group must be handled first. From the history also "done", or "deleted" by an operator.
        worker_id: the worker that has claimed or handled the message, or None.
        reason: why it was moved to the dead letters, or None.
        claimed_at: when a message of the history was claimed last, in seconds since 1970, or None.
        done_at: when it was handled, deleted or moved to the dead letters, in seconds since 1970, or None.
        limited_by: the prefix of the limit that delays it, or None. "" is the limit of all groups.
        sleeping: whether a retrying message waits in `Context.sleep`, and not after a failure.
        traceback: where the handler of a dead letter failed, without local variables, or None.
        moved_to: the group that got a copy in its place, as with `dead_letter="group"`, or None. The message itself is
            only in the history, so `redrive` does not return it.
    """

    state: str
    worker_id: str | None = None
    reason: str | None = None
    claimed_at: float | None = None
    done_at: float | None = None
    limited_by: str | None = None
    sleeping: bool = False
    traceback: str | None = field(default=None, repr=False)
    moved_to: str | None = None


@dataclass(frozen=True, slots=True)
class ImportInfo:
    """How far the calls of `publish_many` with one `resume=` have come.

    Attributes:
        name: the value of `resume`.
        stored: how many rows are stored.
        used_at: when the name was last used, in seconds since 1970.
    """

    name: str
    stored: int
    used_at: float


@dataclass(frozen=True, slots=True)
class WorkerInfo:
    """A process that runs a `Worker`. It reports once a minute.

    Attributes:
        worker_id: holder of its leases.
        started_at: when it started, in seconds since 1970.
        seen_at: when it last reported, in seconds since 1970.
        name: name of the service.
        version: version of the service, or None.
        serves: its subscriptions.
        holds: how many messages it has claimed now.
        handled: how many messages it has handled, as of its last report.
        failed: how many exceptions its handlers have raised.
        mean_seconds: how long its handlers took on average. None if it has handled nothing.
        overdue: one sentence for each handler that has exceeded its `timeout` and cannot be stopped.
    """

    worker_id: str
    started_at: float
    seen_at: float
    name: str
    version: str | None
    serves: list[str]
    holds: int
    handled: int
    failed: int
    mean_seconds: float | None
    overdue: list[str] = field(default_factory=list, kw_only=True)


@dataclass(frozen=True, slots=True)
class ScheduleInfo:
    """A message that is published again and again. See `Transport.schedule`.

    Attributes:
        name: name of the schedule.
        group_id: group of the runs.
        when: the cron expression with its time zone, or the time between two runs, as text.
        catch_up: what happens to missed runs: "last", "none" or "all".
        next_at: when the next run is due, in seconds since 1970. A paused schedule runs when it is resumed.
        last_at: when the last run was due, or None.
        paused: whether an operator has paused it.
        worker: the name of the `Worker` that declares it, or None.
        raw: the JSON text of the event.
    """

    name: str
    group_id: str
    when: str
    catch_up: str
    next_at: float
    last_at: float | None
    paused: bool
    worker: str | None
    raw: str = field(repr=False)


@dataclass(frozen=True, slots=True)
class Limit:
    """What all workers together may do in the groups whose names begin with `prefix`.

    Attributes:
        prefix: the beginning of the groups' names. "" means all groups.
        running: the maximum number of groups that run at once, or None.
        rate: the maximum number of claims and the time they count for, in seconds, or None.
        running_now: how many of the groups run now.
        claimed_now: how many claims count for `rate` now.
        waiting: how many groups wait for a place. A group counts for the narrowest of its limits that is reached.
    """

    prefix: str
    running: int | None
    rate: tuple[int, float] | None
    running_now: int
    claimed_now: int
    waiting: int


def _unpickle(kind: type[StoredMessage[Any]], values: dict[str, Any]) -> StoredMessage[Any]:
    made = kind.__new__(kind)
    for name, value in ({"_decode": load_json} | values).items():
        object.__setattr__(made, name, value)
    return made
