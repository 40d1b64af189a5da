"""Hooks for programs that claim and settle messages without a worker."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from .._core import Lease
from ..errors import LeaseLost
from ..hooks import Event, Hooks, HookSet, call_hooks, hook_context


@dataclass(slots=True, eq=False)
class Handling:
    """The state of a message in a `handling` block.

    Attributes:
        outcome: "Ack", unless you set it to "Retry", "RetryAfter", "Drop" or "Dead".
    """

    outcome: str = "Ack"


@contextmanager
def handling(hooks: Iterable[Hooks], lease: Lease[Any], subscription: str = "", queue: str = "") -> Iterator[Handling]:
    """Call hooks for a message that you handle without a worker. Settle the lease inside the block.

    The hooks are called as a worker would call them. If the block raises `LeaseLost`, the message counts as lost. After
    any other exception it counts as "Retry".

    Args:
        hooks: The hooks of your program.
        lease: The lease of the message.
        subscription: A name for this loop. Metrics use it as a label, so use only a few different names.
        queue: The name of the queue, "" for the default queue.

    Example:
        >>> while lease := queue.claim(wait=None):
        ...     with handling(hooks, lease, "billing"):
        ...         bill(lease.event)
        ...         queue.ack(lease)
    """
    hook_set = HookSet(hooks)
    # The age when the block starts, by the clock of this process.
    age = None if lease.published_at is None else max(0.0, time.time() - lease.published_at)
    state = Handling()
    start = time.monotonic()

    def make_event(outcome: str = "", error: BaseException | None = None) -> Event:
        seconds = time.monotonic() - start
        event = Event(subscription, lease.group_id, lease.seq, lease.attempts, seconds, outcome, queue=queue)
        event.headers, event.error = lease.headers, error
        event.age = None if age is None else age + seconds
        return event

    claimed = make_event()
    claimed.seconds = age
    call_hooks(hook_set.claimed, "claimed", claimed, has_caller=True)
    ended: Event | None = None
    try:
        with hook_context(hook_set.handling, [claimed], has_caller=True):
            try:
                yield state
                ended = make_event(state.outcome)
            except LeaseLost:
                call_hooks(hook_set.lost, "lost", make_event(), has_caller=True)
                raise
            except BaseException as error:
                ended = make_event("Retry", error)
                raise
            finally:
                if ended is not None:
                    call_hooks(hook_set.handled, "handled", ended, has_caller=True)
    finally:
        if ended is not None:
            call_hooks(hook_set.settled, "settled", ended, has_caller=True)
