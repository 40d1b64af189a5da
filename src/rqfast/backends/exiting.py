"""Knows whether rqfast's exit hook has begun. From then on, a program can only publish.

Older exit hooks run after it, and may close what the handler of a message needs. Daemon threads keep running meanwhile.
"""

from __future__ import annotations

import os
from typing import Protocol
from weakref import WeakSet

from .._core import EXTEND, UNCLAIM, Operation, Settlement, Transaction
from ..errors import Closed


class Consumer(Protocol):
    """Something that takes messages from a queue."""

    def on_exit(self) -> None:
        """Take no more messages. The thread of the exit hooks calls this."""


# How long the exit waits for each consumer to return its messages, in seconds. After that, their leases run out.
RETURN_TIMEOUT = 1.0

has_begun = False
_consumers: WeakSet[Consumer] = WeakSet()


def _after_fork() -> None:
    global has_begun
    has_begun = False


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def watch(consumer: Consumer) -> None:
    """Notify a consumer when the exit begins, if it still exists then."""
    _consumers.add(consumer)


def forget(consumer: Consumer) -> None:
    """Stop watching. Otherwise freeing it would run a callback, in which Python ignores a Ctrl-C."""
    _consumers.discard(consumer)


def begin() -> None:
    """Refuse everything but publishing from now on."""
    global has_begun
    has_begun = True
    for consumer in list(_consumers):
        consumer.on_exit()


def refusal() -> Closed:
    return Closed(
        "the program is ending, so this queue can only publish; make other calls in a hook that you pass to "
        "`atexit.register` after `import rqfast`"
    )


def refuse() -> None:
    """Raise `Closed` if the exit has begun."""
    if has_begun:
        raise refusal()


def refuse_outcome(call: Operation) -> None:
    """Raise `Closed` for a call that reports how a handler has ended. A lease can still be kept or unclaimed."""
    if isinstance(call, Transaction):
        if call.reader is not None:  # It claims or settles the rows of a user table.
            refuse()
        for settlement in call.settlements:
            refuse_outcome(settlement)
    elif isinstance(call, Settlement) and call.op not in (EXTEND, UNCLAIM):
        refuse()
