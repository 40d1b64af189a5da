"""Wakes the waiting claims of a process after any of its transports has published, settled or changed a message."""

from __future__ import annotations

import contextlib
import weakref
from collections.abc import Callable, Hashable

from ..._core import Batch

# No lock, because a signal handler may publish while its thread runs this.
_waiting: dict[Hashable, list[weakref.WeakMethod[Callable[[], None]]]] = {}


def subscribe(queue: Hashable, wake: Callable[[], None]) -> None:
    """Call the bound method `wake` (from any thread) at each change to `queue`, as long as its object lives."""
    _waiting.setdefault(queue, []).append(weakref.WeakMethod(wake))


def unsubscribe(queue: Hashable, wake: Callable[[], None]) -> None:
    """End a subscription, so that freeing its object runs no Python code. A Ctrl-C that arrives there would be lost."""
    with contextlib.suppress(ValueError):
        _waiting.get(queue, []).remove(weakref.WeakMethod(wake))
    # Forget a queue without subscribers. Another thread may add one at any moment.
    if not _waiting.get(queue) and (added := _waiting.pop(queue, None)):
        _waiting.setdefault(queue, []).extend(added)


def notify_committed(queue: Hashable, batch: Batch) -> None:
    """Wake the waiting claims that may find something new after a batch of this queue was committed."""
    if not batch.claims_only:
        notify(queue)
    for other in batch.notifies:
        notify(other)


def notify(queue: Hashable) -> None:
    """Wake the waiting claims of `queue`."""
    references = _waiting.get(queue, [])
    for reference in tuple(references):
        wake = reference()
        if wake is not None:
            wake()
        else:
            with contextlib.suppress(ValueError):  # another thread removed it
                references.remove(reference)
