"""Create core operations from the arguments of public methods, for all transports."""

from __future__ import annotations

import copy
import secrets
import time
from array import array
from collections.abc import AsyncIterable, Callable, Hashable, Iterable, Sequence
from itertools import islice
from operator import attrgetter
from typing import Any

from .. import _core
from ..arguments import validation
from ..arguments.collecting import collect
from ..arguments.group_filter import GroupFilter, Prefixes
from ..arguments.options import TransportOptions, default_worker_id
from ..backends.base import Query, QueueInfo, Rows
from ..dispatch.combined_results import accurate_error
from ..dispatch.producers.outgoing import Outgoing
from ..dispatch.producers.publish_many import MAX_SIZE, Resume
from ..errors import ConfigError, InvalidMessage, LeaseLost, RqfastError
from ..inbox.publish import PreparedRow, prepare_row
from ..interrupts import raise_interrupt
from ..messages import Message, RowField
from ..sql.names import check_queue
from ..sql.user_statements import NamedStatement, check_statements, name_statements
from .other_queue import publish_statements, queue_key

# The fields of a message are the arguments of `publish`, in the same order.
_fields_of = attrgetter(*Message.__match_args__)

# What `if_waiting` can be, in the order of the core's numbers.
IF_WAITING = ("skip", "replace")

# The name of the statement `step_add` in errors. The prefix "with_statements" makes it count as a statement of the
# user. So if it fails, only its own call fails, and not the rest of the batch.
STEP_ADD = "with_statements (step_add)"


class OperationFactory:
    """Validates arguments and creates the operations of one transport."""

    def __init__(self, options: TransportOptions, queue: QueueInfo) -> None:
        self.queue = queue
        self._encode = options.encode
        self._compress = options.compress
        self._max_batch = options.max_batch
        self._name = options.queue
        self._dedup_window = options.dedup_window
        self._dedup_per_group = options.dedup_scope == "group"
        self._prefixes = Prefixes()

    def publish(
        self,
        group_id: str,
        event: Any,
        priority: Any = 0,
        delay: Any = 0,
        rank: Any = 0,
        headers: Any = None,
        dedup_id: Any = None,
        key: Any = None,
        if_waiting: Any = None,
        expires: Any = None,
    ) -> _core.Publish:
        if if_waiting is None and expires is None:
            call = _core.make_simple_publish(
                group_id, event, priority, delay, rank, headers, dedup_id, key, self._encode
            )
            if call is not None:
                return call.compress() if self._compress else call
        if if_waiting is not None:
            validation.validate_choice(if_waiting, IF_WAITING, "if_waiting")
            if key is None:
                raise InvalidMessage("if_waiting needs a key", "if_waiting")
            if dedup_id is not None:
                raise InvalidMessage("pass either if_waiting or dedup_id, not both", "dedup_id")
            # The call returns the seq of the new message or of the one that waits. The database records which it was
            # under this random dedup id.
            dedup_id = f"if_waiting:{secrets.token_urlsafe(12)}"
        call = _core.make_publish(
            group_id,
            event,
            encode=self._encode,
            priority=validation.priority(priority),
            delay=0.0 if delay == 0 and type(delay) is int else validation.seconds(delay, "delay"),
            rank=0 if rank == 0 and type(rank) is int else validation.integer(rank, "rank"),
            headers=None if headers is None else validation.headers(headers),
            dedup_id=dedup_id,
            key=key,
            if_waiting=0 if if_waiting is None else 1 + IF_WAITING.index(if_waiting),
            expires=0.0 if expires is None else validation.seconds(expires, "expires", positive=True),
            per_group=self._dedup_per_group and if_waiting is None,
        )
        return call.compress() if self._compress else call

    def item(self, item: Any, position: int) -> _core.Publish:
        """Create a publish from a `Message`, or a tuple of its first two or three fields."""
        if isinstance(item, Message) and item.queue is not None:
            raise InvalidMessage(
                f"item {position}: queue= needs an acknowledgement that publishes the message, as in ack(publish=); "
                "otherwise, open the other queue and publish there",
                "queue",
                position,
            )
        return self._message(item, position)

    def _message(self, item: Any, position: int) -> _core.Publish:
        try:
            if isinstance(item, Message):
                return self.publish(*_fields_of(item))
            if isinstance(item, tuple | list) and len(item) in (2, 3):
                return self.publish(*item)
        except (InvalidMessage, TypeError) as error:
            raise_interrupt(error)
            argument = getattr(error, "argument", "")
            raise InvalidMessage(f"item {position}: {error}", argument, position) from error
        raise InvalidMessage(
            f"item {position} must be a Message or a tuple (group_id, event[, priority]), got {type(item).__name__}; "
            "for the rows of a table, pass group=",
            "iterable",
            position,
        )

    def items(
        self, source: Any, group: RowField | None, key: RowField | None, dedup_id: RowField | None
    ) -> tuple[Any, Callable[[], None]]:
        """Return the items of a `publish_many`, and a function that stops reading. With `group`, they are rows."""
        if group is None:
            if key is not None or dedup_id is not None:
                raise InvalidMessage("key= and dedup_id= name fields of rows, so they need group=", "group")
            return source, lambda: None
        from ..tables.rows import RowMessages

        rows = RowMessages(group, key, dedup_id, encodes=self._encode is None)
        return rows.of(source), rows.close

    def row_stream(self, outgoing: Outgoing, add_headers: Callable[[Any], Any] | None) -> _core.RowStream:
        """Return a stream for the items of a `publish_many`."""
        plain = self
        if self._compress:
            # The stream compresses a row itself, after it has added the row to the digest of `resume=`.
            plain = copy.copy(self)
            plain._compress = False
        stream = _core.RowStream(outgoing.own_stream(), plain.item, self._encode, self._max_batch, MAX_SIZE)
        stream.add_headers, stream.compress = add_headers, self._compress
        return stream

    def resume(self, name: Any, trust_position: bool = False) -> Resume | None:
        """Return what a `publish_many` needs for `resume=`."""
        if name is None:
            return None
        name = _core.check_id(name, "resume")
        return Resume(name, self.read_bookmark(name), trust_position)

    def bookmark(self, name: str, stored: int = 0, digest: str = "") -> _core.Bookmark:
        return _core.Bookmark(name, stored, digest, self.queue.statements.operate["import_step"])

    def read_bookmark(self, name: str) -> Query[_core.Bookmark]:
        def bookmark(rows: list[Rows]) -> _core.Bookmark:
            return self.bookmark(name, *rows[0][0]) if rows[0] else self.bookmark(name)

        statement = [self.queue.statements.operate["import_read"], _core.dump_json([name]).decode()]
        return Query(["import_read"], [statement], bookmark, follows_writes=True)

    def atomic(self, items: Iterable[Any], with_statements: Any) -> _core.Transaction:
        """Create a transaction of messages and user statements. They must fit into one request."""
        calls: list[_core.Publish] = []
        size = 0
        for item in items:
            size = self._add_atomic(calls, size, item)
        return self._atomic(calls, with_statements)

    async def atomic_async(self, items: AsyncIterable[Any], with_statements: Any) -> _core.Transaction:
        """See `atomic`."""
        calls: list[_core.Publish] = []
        size = 0
        async for item in items:
            size = self._add_atomic(calls, size, item)
        return self._atomic(calls, with_statements)

    def _add_atomic(self, calls: list[_core.Publish], size: int, item: Any) -> int:
        """Add a message to calls of this size, and return their new size."""
        position = len(calls)
        calls.append(self.item(item, position))
        size += calls[-1].size
        if len(calls) > self._max_batch or size > MAX_SIZE:
            raise InvalidMessage(
                f"atomic=True: more than one request holds ({self._max_batch:,} messages, the option max_batch, "
                f"or {MAX_SIZE:,} bytes)",
                "iterable",
                position,
            )
        return size

    def _atomic(self, calls: list[_core.Publish], with_statements: Any) -> _core.Transaction:
        statements = self._statements(with_statements)
        if statements and not calls:
            raise InvalidMessage("with_statements= needs at least one message", "with_statements")
        return _core.Transaction([], calls, statements)

    def row(self, address: Any, value: Any, priority: Any, retry_after: Any, headers: Any) -> PreparedRow:
        """Create a publish into a user table."""
        return prepare_row(self.queue, self._encode, address, value, priority, retry_after, headers)

    def transaction(
        self, calls: Sequence[_core.Settlement | _core.Publish], publish: Iterable[Any], with_statements: Any
    ) -> _core.Transaction | None:
        """Return a transaction with these operations, or None if nothing is added to them."""
        if not publish and not with_statements:
            return None
        publishes, statements, others = self.additions(publish, with_statements)
        if not publishes and not statements:
            return None
        settlements = [call for call in calls if isinstance(call, _core.Settlement)]
        own = [call for call in calls if isinstance(call, _core.Publish)]
        if not calls:
            raise InvalidMessage("publish= and with_statements= need at least one lease, got none", "leases")
        if len({one.lease.seq for one in settlements}) < len(settlements):
            raise InvalidMessage("the same message occurs twice in leases", "leases")
        return _core.Transaction(settlements, own + publishes, statements, notifies=others)

    def message_list(self, publish: Any) -> list[Any]:
        """Return the messages that an acknowledgement publishes. If they are too many, `additions` refuses the list."""
        if not publish:
            return []
        if not isinstance(publish, Iterable) or isinstance(publish, str | bytes | dict):
            raise TypeError(f"publish must be a list of messages, got {type(publish).__name__}")
        first = islice(publish, self._max_batch + 1)
        return list(first if isinstance(publish, list | tuple) else collect(first, "publish"))

    def additions(
        self, publish: Iterable[Any], with_statements: Any
    ) -> tuple[list[_core.Publish], list[NamedStatement], list[Hashable]]:
        """Return what commits with a settlement: messages, statements, and the keys of other queues to notify."""
        calls: dict[str | None, list[_core.Publish]] = {self._name: []}
        size = 0
        for position, item in enumerate(publish):
            queue, call = self._queue_of(item, position), self._message(item, position)
            calls.setdefault(queue, []).append(call)
            size += call.size
            if position >= self._max_batch or (position and size > validation.MAX_EVENT):
                raise InvalidMessage(
                    f"publish= has more than one transaction holds ({self._max_batch:,} messages, the option "
                    f"max_batch, or {validation.MAX_EVENT:,} bytes)",
                    "publish",
                )
        publishes = calls.pop(self._name)
        statements = self._statements(with_statements)
        for queue, found in calls.items():
            statements += publish_statements(queue, found, self.queue.now(), self._dedup_window)
        return publishes, statements, [queue_key(self.queue.key, queue) for queue in calls]

    def _queue_of(self, item: Any, position: int) -> str | None:
        if not isinstance(item, Message) or item.queue is None:
            return self._name
        try:
            return check_queue(None if item.queue == "" else item.queue)
        except ConfigError as error:
            raise InvalidMessage(f"item {position}: {error}", "queue", position) from None

    def _statements(self, with_statements: Any) -> list[NamedStatement]:
        return name_statements(check_statements(with_statements), self.queue.prepare_statement)

    def claim_options(self, min_priority: Any, group_id: Any, prefix: Any, *, run: bool = False) -> _core.ClaimOptions:
        """Check the options of a claim. The defaults skip the checks, because each call of `claim` comes here."""
        return _core.ClaimOptions(
            0 if type(min_priority) is int and not min_priority else validation.priority(min_priority, "min_priority"),
            None if group_id is None and prefix is None else _chosen_groups(group_id, prefix, self._prefixes),
            run,
        )

    def claim(
        self,
        worker_id: str | None,
        visibility: Any,
        limit: int,
        options: _core.ClaimOptions,
        wait: Any,
        *,
        wants_list: bool = True,
    ) -> _core.Claim:
        """Create a claim. Its wait starts now."""
        worker = default_worker_id() if worker_id is None else worker_id
        call = _core.make_simple_claim(worker, visibility, options, limit, wants_list) or _core.Claim(
            worker if worker_id is None else _core.check_id(worker, "worker_id"),
            validation.seconds(visibility, "visibility", positive=True),
            options,
            validation.limit(limit),
            wants_list,
        )
        _core.start_wait(call, time.monotonic(), 0.0 if type(wait) is int and wait == 0 else validation.wait(wait))
        return call

    def ack(self, lease: Any) -> _core.Settlement:
        return _core.Settlement(validation.lease(lease), _core.ACK)

    def nack(self, lease: Any, delay: Any, count: Any) -> _core.Settlement:
        """Create a nack. With a delay, it parks the group."""
        seconds = 0.0 if type(delay) is int and delay == 0 else validation.seconds(delay, "delay")
        how = _core.PARK if seconds else _core.NACK
        return _core.Settlement(validation.lease(lease), how, seconds, None, not validation.boolean(count, "count"))

    def defer(self, lease: Any, delay: Any, count: Any) -> _core.Settlement:
        seconds = validation.seconds(delay, "delay")
        uncounted = not validation.boolean(count, "count")
        return _core.Settlement(validation.lease(lease), _core.DEFER, seconds, None, uncounted)

    def extend(self, lease: Any, visibility: Any) -> _core.Settlement:
        seconds = validation.seconds(visibility, "visibility", positive=True)
        return _core.Settlement(validation.lease(lease), _core.EXTEND, seconds)

    def save_step(
        self, lease: Any, name: Any, result: Any, visibility: Any
    ) -> tuple[_core.Settlement, _core.Transaction]:
        """Create a lease extension, and the transaction that saves a step with it."""
        call = self.extend(lease, visibility)
        step = _core.check_id(name, "name")
        return call, self.with_step(call, ["step_save", lease.seq, step, self.encode_step(step, result)])

    def encode_step(self, name: str, result: Any) -> str:
        """Return the result of a step as JSON."""
        return validation.step_result(name, result, self._encode)

    def commit_step(
        self, call: _core.Settlement, name: str, result: Any, publish: Iterable[Any], with_statements: Any
    ) -> _core.Transaction:
        """Return a transaction of a settlement, a new step, and its effects. It fails as a whole if the step exists."""
        texts, prepare = self.queue.statements.operate, self.queue.prepare_statement
        add = [texts["step_add"], call.lease.seq, name, validation.step_result(name, result)]
        own = [("steps_drop", prepare([texts["steps_drop"]])), (STEP_ADD, prepare(add))]
        publishes, statements, others = self.additions(publish, with_statements)
        return _core.Transaction([call], publishes, own + statements, notifies=others)

    def with_step(self, call: _core.Settlement, save: list[Any]) -> _core.Transaction:
        """Return a transaction of a settlement and the statement that saves a step, `[name, *parameters]`.

        If the lease was lost, nothing is saved.
        """
        texts = self.queue.statements.operate
        statements = [
            (name, self.queue.prepare_statement([texts[name], *parameters]))
            for name, *parameters in (["steps_drop"], save)
        ]
        return _core.Transaction([call], [], statements)

    def dead_letter(self, lease: Any, reason: Any) -> _core.Settlement:
        """Create a move to the dead letters."""
        return _core.Settlement(validation.lease(lease), _core.DEAD, validation.short_reason(reason))


def _chosen_groups(group_id: Any, prefix: Any, prefixes: Prefixes) -> tuple[str, str] | None:
    """Return the group or the prefix of a claim as the core needs it."""
    if prefix is None:
        return GroupFilter(groups=(_core.check_id(group_id, "group_id"),)).encoded
    if group_id is not None:
        raise InvalidMessage("pass either group_id or prefix, not both", "prefix")
    return GroupFilter(prefix=prefixes.check(prefix)).encoded


def lease_list(leases: Any, argument: str = "leases") -> list[_core.Lease[Any]]:
    if isinstance(leases, _core.Lease) or not isinstance(leases, Iterable):
        raise TypeError(f"{argument} must be a list of leases, got {type(leases).__name__}")
    return [validation.lease(lease, f"an item of {argument}") for lease in collect(leases, argument)]


def seqs_or_raise(results: Sequence[Any]) -> array[int]:
    """Return the ids of an atomic `publish_many`, or raise its error."""
    for result in results:
        if isinstance(result, RqfastError):
            raise result
    return array("q", results)


def reported(seqs: array[int], progress: Callable[[int], object] | None) -> array[int]:
    """Return the ids of an atomic `publish_many`, after `progress` has got their number."""
    if progress is not None and seqs:
        progress(len(seqs))
    return seqs


def lost_leases(calls: Sequence[_core.Settlement], results: Sequence[Any]) -> list[_core.Lease[Any]]:
    """Return the leases that were lost. Raise any other error."""
    lost = []
    for call, result in zip(calls, results, strict=True):
        if isinstance(result, LeaseLost):
            lost.append(call.lease)
        elif isinstance(result, RqfastError):
            raise accurate_error(result, results)
    return lost
