"""Records the calls of a process. `Recorder` makes the calls. `RecordedTransport` observes those of a `Worker`."""

from __future__ import annotations

import asyncio
import time
import zlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from .._core import Claim, ClaimFuture, Lease
from ..errors import LeaseLost, OutcomeUnknown, PublishIncomplete, RqfastError, Unavailable
from ..messages import Message, Stats, StoredMessage
from ..transport.aio import AsyncTransport
from ..transport.sync import Transport
from .effects import EffectTable
from .journal import (
    CLAIM_RUN,
    DONE,
    EFFECTS,
    IMPORT,
    LOST,
    REFUSED,
    UNKNOWN,
    Call,
    Held,
    Journal,
    RecordedStats,
    Sent,
    Settled,
)

WAIT_SECONDS = 0.1
# A prefix often has no ready group. A long wait for it would take load off the queue.
PREFIX_WAIT_SECONDS = 0.01


class Item(NamedTuple):
    """A message to publish. `event` is JSON text, and `id` is the name of the message in the history."""

    id: str
    group: str
    event: bytes
    delay: float = 0.0
    is_compressed: bool = False


class Recorder:
    """Makes the calls of a process and records them.

    It records `LeaseLost`, `Unavailable` and `OutcomeUnknown` as results, and raises other errors.
    """

    def __init__(self, who: str, transport: Transport[Any], journal: Journal) -> None:
        self.who = who
        self._transport = transport
        self._journal = journal

    def publish(self, items: Sequence[Item], trial: int, *, dedup: bool, is_batch: bool = True) -> tuple[str, int]:
        """Publish messages. Return the result of the unconfirmed ones, and the number of confirmed ones.

        Without `is_batch`, there must be one message.
        """
        messages = [message_of(item, trial, dedup=dedup) for item in items]

        def publish() -> Sequence[int]:
            if is_batch:
                return self._transport.publish_many(messages)
            [one] = messages
            options: dict[str, Any] = {"delay": one.delay, "headers": one.headers, "dedup_id": one.dedup_id}
            return [self._transport.publish(one.group_id, one.event, **options)]

        call, _ = self._call("publish_many" if is_batch else "publish", publish, sent=sent_of(items, trial))
        return call.result, sum(sent.result == DONE for sent in call.sent)

    def claim(
        self, visibility: float, ack: Lease[Any] | None, prefix: str = "", *, waits: bool = True
    ) -> tuple[str, list[Lease[Any]]]:
        """Claim a message. Return the result and the lease."""
        options: dict[str, Any] = _claim_options(prefix) | ({} if waits else {"wait": 0})
        claim = partial(self._transport.claim, self.who, visibility, ack=ack, **options)
        call, lease = self._call(
            "claim", claim, seconds=visibility, limit=1, prefix=prefix, settled=_settled(_as_list(ack))
        )
        return call.result, _as_list(lease)

    def claim_many(
        self, visibility: float, limit: int, ack: Sequence[Lease[Any]], prefix: str = "", *, is_run: bool = False
    ) -> tuple[str, list[Lease[Any]]]:
        """Claim messages of many groups, or a run. Return the result and the leases."""
        name = CLAIM_RUN if is_run else "claim_many"
        claim = partial(getattr(self._transport, name), self.who, visibility, limit, ack=ack, **_claim_options(prefix))
        call, leases = self._call(name, claim, seconds=visibility, limit=limit, prefix=prefix, settled=_settled(ack))
        return call.result, _as_list(leases)

    def settle(self, method: str, leases: Sequence[Lease[Any]], *arguments: Any) -> str:
        """Settle leases with a method of the transport, such as "ack" or "nack_many", and return the result."""
        settle = partial(getattr(self._transport, method), leases if method.endswith("_many") else leases[0])
        settled, seconds = _settled(leases), _seconds(arguments)
        return self._call(method, lambda: settle(*arguments), settled=settled, seconds=seconds)[0].result

    def redrive(self, seqs: Sequence[int] | None = None) -> None:
        self._call("redrive", lambda: self._transport.redrive(seqs=seqs))

    def stats(self) -> Stats | None:
        """Return the statistics of the queue, or None if it did not answer."""
        stats: Stats | None = self._call("stats", self._transport.stats)[1]
        return stats

    def list_messages(self) -> bool:
        """Record the messages in up to 10,000 groups. Return False if the queue did not answer."""

        def read() -> list[StoredMessage[Any]]:
            groups = self._transport.groups(limit=10_000)
            return [message for group in groups for message in self._transport.peek(group.group_id, 10_000)]

        return self._call("left", read)[0].result == DONE

    def list_dead_letters(self) -> bool:
        """Record up to 10,000 dead letters. Return False if the queue did not answer."""
        return self._call("dead", lambda: self._transport.dead_letters(limit=10_000))[0].result == DONE

    def list_effects(self, table: EffectTable) -> bool:
        """Record the rows of the table. Return False if the database did not answer."""
        return self._call(EFFECTS, partial(table.read, self._transport))[0].result == DONE

    def _call(self, name: str, method: Callable[[], Any], **fields: Any) -> tuple[Call, Any]:
        """Make and record a call. Return it with the value that the method returned, or None after an error."""
        call = self._journal.begin(name, **fields)
        value: Any = None
        error: Exception | None = None
        try:
            value = method()
        except (LeaseLost, Unavailable, OutcomeUnknown, PublishIncomplete) as caught:
            error = caught
        add_result(call, value, error)
        self._journal.write(call)
        return call, value


class RecordedTransport:
    """Records the claims and settlements that a `Worker` makes with an async transport.

    It replaces methods of the transport, and of the second transport with which the worker extends leases.
    `prefix` is that of the worker's subscription, and `claim_name` is the name of its claims in the history.
    """

    def __init__(
        self, transport: AsyncTransport[Any], journal: Journal, prefix: str = "", claim_name: str = "claim_many"
    ) -> None:
        self._prefix = prefix
        self._claim_name = claim_name
        self._journal = journal
        self._claims: dict[int, tuple[Call, asyncio.Future[Any]]] = {}
        self._api = transport.worker_api
        self._replace_methods(transport)

    def _replace_methods(self, transport: AsyncTransport[Any]) -> None:
        api = transport.worker_api
        replacements: list[tuple[Any, Callable[..., Any], tuple[str, ...]]] = [
            (transport, self._settle, ("ack", "defer", "extend_many")),
            (api, self._settle, ("nack", "dead_letter", "unclaim_unused", "unclaim_suspect")),
            (api, self._ack_all, ("ack_all", "ack_together")),
            (api, self._claim, ("claim",)),
            (api, self._clone, ("clone",)),
        ]
        for target, replacement, names in replacements:
            for name in names:
                setattr(target, name, partial(replacement, name, getattr(target, name)))
        api.unclaim_soon = self._return_dropped

    def _clone(self, _name: str, clone: Callable[[], AsyncTransport[Any]]) -> AsyncTransport[Any]:
        second = clone()
        self._replace_methods(second)
        return second

    def _claim(self, _name: str, run: Callable[..., asyncio.Future[Any]], claim: Claim, **options: Any) -> Any:
        call = self._journal.begin(self._claim_name, seconds=claim.visibility, limit=claim.limit, prefix=self._prefix)
        return self._watch(call, run(claim, **options))

    def _ack_all(self, name: str, ack: Callable[..., asyncio.Future[Any]], leases: list[Lease[Any]], *args: Any) -> Any:
        self._end_claims()
        is_atomic = name == "ack_together"
        call = self._journal.begin("ack_many", settled=_settled(leases), has_effects=is_atomic)

        def end(done: asyncio.Future[Any]) -> None:
            errors = [asyncio.CancelledError()] * len(leases) if done.cancelled() else done.result()
            results = [one._replace(result=_result(error)) for one, error in zip(call.settled, errors, strict=True)]
            if is_atomic and any(errors):
                # One lost lease rolls back the acks of all others.
                results = [one._replace(result=REFUSED) if one.result == DONE else one for one in results]
            add_result(call, None, next((one for one in errors if one and not isinstance(one, LeaseLost)), None))
            call.settled = results
            self._journal.write(call)

        future = ack(leases, *args)
        future.add_done_callback(end)
        return future

    def _watch(self, call: Call, future: asyncio.Future[Any]) -> asyncio.Future[Any]:
        self._claims[call.n] = call, future
        future.add_done_callback(lambda _: self._end_claims())
        # A claim that the worker drops returns its messages by itself, which the journal must show too.
        return ClaimFuture(future, self._return_dropped)

    def _return_dropped(self, leases: list[Lease[Any]]) -> None:
        with suppress(RqfastError):  # The transport is closed, so the leases expire.
            for lease in leases:
                self._api.unclaim_unused(lease)

    def _end_claims(self) -> None:
        for call, future in list(self._claims.values()):
            # The thread that extends leases runs this method too. Only the thread whose `pop` succeeds records the
            # claim, so that the journal does not have it twice.
            if future.done() and self._claims.pop(call.n, None) is not None:
                self._end(call, future)

    def _settle(
        self, name: str, settle: Callable[..., asyncio.Future[Any]], leases: Any, *args: Any, **kw: Any
    ) -> asyncio.Future[Any]:
        # The worker may settle a message before asyncio runs the callback of its claim. Record the claim first.
        self._end_claims()
        if name.startswith("unclaim") or (name == "nack" and not kw.get("count", args[-1])):
            name = "unclaim"  # The attempt does not count.
        settled, has_effects = _settled(_as_list(leases)), bool(kw.get("with_statements"))
        call = self._journal.begin(name, settled=settled, seconds=_seconds(args), has_effects=has_effects)
        future = settle(leases, *args, **kw)
        future.add_done_callback(partial(self._end, call))
        return future

    def _end(self, call: Call, future: asyncio.Future[Any]) -> None:
        error = asyncio.CancelledError() if future.cancelled() else future.exception()
        add_result(call, None if error else future.result(), error)
        self._journal.write(call)


def _claim_options(prefix: str) -> dict[str, Any]:
    return {"wait": PREFIX_WAIT_SECONDS, "prefix": prefix} if prefix else {"wait": WAIT_SECONDS}


def add_result(call: Call, value: Any, error: BaseException | None) -> None:
    """Add to a call what it returned or raised.

    Raises:
        PublishIncomplete: The cluster is not the cause.
    """
    call.ended = time.monotonic_ns()
    call.result = _result(error)
    results = dict.fromkeys(call.settled, call.result)
    if isinstance(error, LeaseLost):
        # One of the leases was lost. The other ones may have been settled.
        results = {lease: LOST if lease.seq == error.seq else UNKNOWN for lease in call.settled}
    elif call.sent:
        seqs = error.seqs if isinstance(error, PublishIncomplete) else value or ()
        confirmed = [sent._replace(result=DONE, seq=seq) for sent, seq in zip(call.sent, seqs, strict=False)]
        call.sent = confirmed + [sent._replace(result=call.result) for sent in call.sent[len(seqs) :]]
    elif call.is_claim or call.name in ("left", "dead"):
        call.held = [_held(message) for message in _as_list(value)]
    elif call.name == EFFECTS:
        call.effects = value or ()
    elif call.name == "redrive":
        call.count = value or 0
    elif call.name == "stats":
        call.stats = None if value is None else RecordedStats(value.messages, value.dead)
    elif isinstance(value, list):
        results |= dict.fromkeys(_settled(value), LOST)
    call.settled = [lease._replace(result=result) for lease, result in results.items()]


def add_rows_result(call: Call, seqs: Sequence[int] | None, error: Exception | None) -> None:
    """Add to a bulk producer's `publish_many` what it returned or raised. Remove the rows that an import skipped.

    Raises:
        PublishIncomplete: Neither the cluster nor another run of the import is the cause.
    """
    call.ended = time.monotonic_ns()
    if isinstance(error, PublishIncomplete):
        # A late request of an earlier call can move the import's stored position. This call then fails as if another
        # import had the same name, which is expected after an outage.
        has_moved = call.name == IMPORT and type(error.__cause__) is RqfastError
        if not has_moved and not isinstance(error.__cause__, Unavailable | OutcomeUnknown):
            raise error
        seqs, call.count, call.unknown = error.seqs, error.index, error.unknown
    elif error is None:
        call.count = len(call.sent)
    elif not isinstance(error, Unavailable):
        call.unknown = len(call.sent)
    call.result = DONE if error is None else UNKNOWN if call.unknown else REFUSED
    seqs = seqs or ()
    skipped = call.count - len(seqs) if call.name == IMPORT else 0
    stored, others = call.sent[skipped : call.count], call.sent[call.count :]
    # An import has no gaps, so its unknown rows are the next ones.
    unknown = call.unknown if call.name == IMPORT or not call.unknown else len(others)
    call.sent = [
        *(sent._replace(result=DONE, seq=seq) for sent, seq in zip(stored, seqs, strict=True)),
        *others[:unknown],
        *(sent._replace(result=REFUSED) for sent in others[unknown:]),
    ]


def _result(error: BaseException | None) -> str:
    if isinstance(error, PublishIncomplete):
        if not isinstance(error.__cause__, Unavailable | OutcomeUnknown):
            raise error
        return UNKNOWN if error.unknown else REFUSED
    if isinstance(error, LeaseLost):
        return LOST
    return DONE if error is None else REFUSED if isinstance(error, Unavailable) else UNKNOWN


def message_of(item: Item, trial: int, *, dedup: bool) -> Message:
    headers: dict[str, str | int] = {"id": item.id, "trial": trial, "sum": _checksum(item.id, item.event)}
    return Message(item.group, item.event, delay=item.delay, headers=headers, dedup_id=item.id if dedup else None)


def _checksum(name: str, event: bytes) -> int:
    return zlib.crc32(event, zlib.crc32(name.encode()))


def sent_of(items: Iterable[Item], trial: int) -> list[Sent]:
    return [
        Sent(item.id, item.group, UNKNOWN, delay=item.delay, trial=trial, is_compressed=item.is_compressed)
        for item in items
    ]


def _settled(leases: Iterable[Lease[Any]]) -> list[Settled]:
    return [Settled(lease.seq, lease.fence, UNKNOWN) for lease in leases]


def _held(message: Lease[Any] | StoredMessage[Any]) -> Held:
    headers: Mapping[str, Any] = message.headers
    if "schedule" in headers:
        fence = getattr(message, "fence", 0)
        return Held(
            message.seq, message.group_id, run_id(headers), message.attempts, fence, intact=message.raw == "null"
        )
    name, trial = str(headers.get("id", "")), headers.get("trial", 0)
    intact = headers.get("sum") == _checksum(name, message.raw.encode())
    return Held(message.seq, message.group_id, name, message.attempts, getattr(message, "fence", 0), trial, intact)


def run_id(headers: Mapping[str, Any]) -> str:
    """Return the name of a schedule's run in the history."""
    return f"{headers['schedule']} at {headers['run_at']}"


def _as_list(value: Any) -> list[Any]:
    """Return the result of a claim, or the argument of a settlement, as a list of leases."""
    return value if isinstance(value, list) else [] if value is None else [value]


def _seconds(arguments: Sequence[Any]) -> float:
    return float(arguments[0]) if arguments and isinstance(arguments[0], int | float) else 0.0
