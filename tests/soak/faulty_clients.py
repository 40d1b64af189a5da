"""Deliberately faulty clients. Each one breaks a rule, so a soak with it must fail.

`python -m tests.soak.faulty_clients soak` is `rqfast soak` with the client that RQFAST_SOAK_BREAK names. The processes
of the soak import this module too, because multiprocessing imports the main module of their parent.
"""

from __future__ import annotations

import os
import sys
import time
from array import array
from collections.abc import Iterable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from typing import Any

from rqfast.cli import main
from rqfast.errors import LeaseLost, OutcomeUnknown, PublishIncomplete, RqfastError, Unavailable
from rqfast.messages import Message
from rqfast.soak import bulk, clients
from rqfast.soak.bulk import BlockingCalls
from rqfast.soak.plan import LIMITED_PREFIX
from rqfast.soak.recorder import Recorder

VARIABLE = "RQFAST_SOAK_BREAK"
EVERY = 3
UNUSED_SEQ = 1 << 40


class FaultyTransport:
    """Passes all calls to another transport. Subclasses add a fault."""

    def __init__(self, transport: Any) -> None:
        self._transport = transport
        self._count = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def _is_due(self) -> bool:
        """Return True for every third call, from the first one on. On a busy machine, a client may make only a few."""
        self._count += 1
        return self._count % EVERY == 1


class DropPublish(FaultyTransport):
    """Confirms messages that it did not publish."""

    def publish(self, group_id: str, event: Any, **options: Any) -> Any:
        return UNUSED_SEQ + self._count if self._is_due() else self._transport.publish(group_id, event, **options)


class PublishTwice(FaultyTransport):
    """Publishes each message twice."""

    def publish(self, group_id: str, event: Any, **options: Any) -> Any:
        options["dedup_id"] = None
        self._transport.publish(group_id, event, **options)
        return self._transport.publish(group_id, event, **options)


class PublishRefused(FaultyTransport):
    """Publishes a message, but reports that nothing was applied."""

    def publish(self, group_id: str, event: Any, **options: Any) -> Any:
        seq = self._transport.publish(group_id, event, **options)
        if self._is_due():
            raise Unavailable(f"message {seq} is in the queue, and this error is wrong")
        return seq


class ChangeEvent(FaultyTransport):
    """Changes the payload."""

    def publish(self, group_id: str, event: bytes, **options: Any) -> Any:
        return self._transport.publish(group_id, b"[%b]" % event if self._is_due() else event, **options)


class JumpQueue(FaultyTransport):
    """Publishes some messages in front of older ones."""

    def publish_many(self, messages: Iterable[Message]) -> Any:
        return self._transport.publish_many([replace(one, rank=-1 if self._is_due() else 0) for one in messages])


class DropAck(FaultyTransport):
    """Confirms acknowledgements that it did not send."""

    def ack_many(self, leases: Sequence[Any]) -> Any:
        return self._transport.ack_many(leases[1:])

    def claim_run(self, worker_id: str, visibility: float, _limit: int, **options: Any) -> Any:
        # In a longer run, the queue itself would notice the missing ack and raise OutOfOrder.
        return self._transport.claim_run(worker_id, visibility, 1, **options)


class AckTwice(FaultyTransport):
    """Confirms acknowledgements although the lease was lost."""

    def ack_many(self, leases: Sequence[Any]) -> list[Any]:
        self._transport.ack_many(leases)
        return []

    def ack(self, lease: Any) -> None:
        with suppress(LeaseLost):
            self._transport.ack(lease)


class LateWorker(clients.Worker):
    """The first worker keeps one lease until another one has finished its message. So `AckTwice` needs no luck."""

    _was_late = False

    def _work(self, leases):
        if self._was_late or not leases or not self._job.who.startswith("w1-"):
            return super()._work(leases)
        self._was_late = True
        self._ack_later(leases[1:])
        self._ack_done()
        while self._is_queued(leases[0]) and not self._folder.has_signal("stop"):
            time.sleep(clients.RETRY_SECONDS)
        return self._recorder.settle("ack", leases[:1])

    def _is_queued(self, lease):
        with suppress(RqfastError):
            return bool(self._recorder._transport.find(seq=lease.seq))
        return True


class ReleaseLease(FaultyTransport):
    """Releases leases that are still in use."""

    def claim_many(self, *arguments: Any, **options: Any) -> list[Any]:
        leases: list[Any] = self._transport.claim_many(*arguments, **options)
        if leases and self._is_due():
            self._transport.release(leases[-1].group_id)
        return leases


class ShareLease(FaultyTransport):
    """Ends a lease, claims the message again, and returns both leases."""

    def claim_many(self, *arguments: Any, **options: Any) -> list[Any]:
        leases: list[Any] = self._transport.claim_many(*arguments, **options)
        if leases and self._is_due():
            self._transport.release(leases[-1].group_id)
            leases = [*leases, *self._transport.claim_many(*arguments, **{**options, "ack": ()})]
        return leases


class HideClaim(FaultyTransport):
    """Claims more messages than it returns, and puts them back."""

    def claim_many(self, *arguments: Any, **options: Any) -> Any:
        leases = self._transport.claim_many(*arguments, **options)
        self._transport.nack_many(self._transport.claim_many("hidden", 5, 64))
        return leases


class LeaveBehind(FaultyTransport):
    """Delays messages for a day instead of acknowledging them."""

    def ack(self, lease: Any) -> None:
        self._transport.nack(lease, 86_400)


class BuryDone(FaultyTransport):
    """Dead-letters messages instead of acknowledging them."""

    def ack(self, lease: Any) -> None:
        self._transport.dead_letter(lease, "not acknowledged")


class RemoveLimit(FaultyTransport):
    """Removes the limit of the queue before each claim."""

    def claim_many(self, *arguments: Any, **options: Any) -> Any:
        self._transport.limit(LIMITED_PREFIX, None)
        return self._transport.claim_many(*arguments, **options)


class Starve(FaultyTransport):
    """Hides the group g0 until it has claimed 400 messages, or found nothing as often."""

    def claim_many(self, *arguments: Any, **options: Any) -> Any:
        if self._count == 0:
            self._transport.pause("g0")
        leases = self._transport.claim_many(*arguments, **options | {"wait": 0.005})
        self._count += len(leases) or 1
        if self._count >= 400:
            self._transport.resume("g0")
        return leases


class Stray(FaultyTransport):
    """Publishes another message to a paused group, and does not record it."""

    def publish(self, group_id: str, event: Any, **options: Any) -> Any:
        self._count += 1
        if self._count == 1:
            self._transport.pause("stray")
            self._transport.publish("stray", event)
        return self._transport.publish(group_id, event, **options)


def failed_future() -> Future[int]:
    future: Future[int] = Future()
    future.set_exception(Unavailable("the message was not sent"))
    return future


class FaultyProducer(FaultyTransport):
    """The transport of a blocking bulk producer. Subclasses add a fault to `publish_soon`, `_many` or `_resume`."""

    def publish_many(self, messages: Iterable[Message], resume: str | None = None) -> Any:
        return self._many(list(messages)) if resume is None else self._resume(list(messages), resume)

    def _many(self, messages: list[Message]) -> Any:
        return self._transport.publish_many(messages)

    def _resume(self, messages: list[Message], name: str) -> Any:
        return self._transport.publish_many(messages, resume=name)


class FlushHidesError(FaultyProducer):
    """Fails some messages, and lets the next flush return."""

    def publish_soon(self, *arguments: Any, **options: Any) -> Any:
        return failed_future() if self._is_due() else self._transport.publish_soon(*arguments, **options)


class ContinueAfterError(FlushHidesError):
    """Fails some messages and stores the next ones. Only then does flush raise."""

    def flush(self) -> None:
        self._transport.flush()
        raise Unavailable("some messages were not sent")


class FutureRefused(FaultyProducer):
    """Stores each message, but its future reports that nothing was applied."""

    def publish_soon(self, *arguments: Any, **options: Any) -> Any:
        self._transport.publish(*arguments, **options)
        return failed_future()


class SkipRequest(FaultyProducer):
    """Fails the first rows and stores the later ones. Its error is true."""

    def _many(self, messages: list[Message]) -> Any:
        if not self._is_due():
            return super()._many(messages)
        later = super()._many(messages[2:])
        raise PublishIncomplete("a request failed", array("q"), 0, len(later)) from Unavailable("no leader")


class TooFewUnknown(FaultyProducer):
    """Stores all rows, but reports that at most one was stored."""

    def _many(self, messages: list[Message]) -> Any:
        seqs = super()._many(messages)
        if self._is_due():
            raise PublishIncomplete("a reply was lost", array("q"), 0, 1) from OutcomeUnknown("no answer")
        return seqs


class IndexTooHigh(FaultyProducer):
    """Reports a row as stored that it did not send."""

    def _many(self, messages: list[Message]) -> Any:
        if self._is_due():
            raise PublishIncomplete("a request failed", array("q", [UNUSED_SEQ]), 1, 0) from Unavailable("no leader")
        return super()._many(messages)


class ForgetPosition(FaultyProducer):
    """Begins each import again, also after its first row. On a busy machine, it may get only one call."""

    def _resume(self, messages: list[Message], name: str) -> Any:
        self._transport.publish_many(messages[:1])
        return self._transport.publish_many(messages)


class SkipRow(FaultyProducer):
    """Skips the first row of each import, as if it were stored."""

    def _resume(self, messages: list[Message], name: str) -> Any:
        return super()._resume(messages[1:], name)


FAULTY_CLIENTS: dict[str, type[FaultyTransport]] = {
    "drop-publish": DropPublish,
    "publish-twice": PublishTwice,
    "publish-refused": PublishRefused,
    "change-event": ChangeEvent,
    "jump-queue": JumpQueue,
    "drop-ack": DropAck,
    "ack-twice": AckTwice,
    "release-lease": ReleaseLease,
    "share-lease": ShareLease,
    "hide-claim": HideClaim,
    "leave-behind": LeaveBehind,
    "bury-done": BuryDone,
    "remove-limit": RemoveLimit,
    "starve": Starve,
    "stray": Stray,
    "continue-after-error": ContinueAfterError,
    "skip-request": SkipRequest,
    "flush-hides-error": FlushHidesError,
    "future-refused": FutureRefused,
    "too-few-unknown": TooFewUnknown,
    "index-too-high": IndexTooHigh,
    "forget-position": ForgetPosition,
    "skip-row": SkipRow,
}


if name := os.environ.get(VARIABLE):
    add_fault = FAULTY_CLIENTS[name]
    if issubclass(add_fault, FaultyProducer):
        bulk.BlockingCalls = lambda transport: BlockingCalls(add_fault(transport))  # type: ignore
    else:
        clients.Recorder = lambda who, transport, journal: Recorder(who, add_fault(transport), journal)  # type: ignore
    if add_fault is AckTwice:
        clients.Worker = LateWorker

if __name__ == "__main__":
    sys.exit(main())
