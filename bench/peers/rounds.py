"""Run one round of a peer on a new queue, and check it for lost messages and wrong order."""

from __future__ import annotations

import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from ..harness.events import group_name
from .callers import MAX_CALLERS, AsyncPeer
from .peer import Message, Peer, in_batches
from .rqlite_clients import Client

BATCH = 64


class Work(NamedTuple):
    """A workload."""

    name: str
    synchronous: str
    messages: int
    groups: int
    batch: int = 1
    callers: int = 1

    @property
    def publishes(self) -> str:
        """The title of the publish table."""
        return f"publish, {self.name}"

    @property
    def works(self) -> str:
        """The title of the claim and ack table."""
        return f"claim and ack, {self.name}"


def one_by_one(synchronous: str, messages: int) -> Work:
    """A separate call per message."""
    return Work("one by one", synchronous, messages, messages // 4)


def in_64(messages: int) -> Work:
    """Batches of 64, each durable before the next."""
    return Work(f"batches of {BATCH}", "FULL", messages, messages // 4, BATCH)


def in_500(messages: int) -> Work:
    """Batches of 500."""
    return Work("batches of 500", "FULL", messages, messages // 4, 500)


def by_64_callers(messages: int) -> Work:
    """Tasks with one call at a time each. Only an `AsyncPeer` can do this."""
    return Work(f"{MAX_CALLERS} callers", "FULL", messages, messages // 4, callers=MAX_CALLERS)


class Wrong(AssertionError):
    """A peer lost a message or broke its promised order."""


def run(peer: type[Peer], work: Work, server: str) -> dict[str, float]:
    """Run one round. Return messages per second by title."""
    messages = [Message(group_name(n % work.groups), n) for n in range(work.messages)]
    with tempfile.TemporaryDirectory(prefix="rqfast-peer-") as name:
        # The folder's name is also used for a table or database.
        folder = Path(name) / Path(name).name.replace("-", "_").lower()
        folder.mkdir()
        with peer(folder, work.synchronous, server) as queue:
            rates = {work.publishes: _rate(work, lambda: _publish(queue, messages, work))}
            if isinstance(queue, Client):
                _check(peer, queue.published(), messages, work.groups)
            else:
                done: list[Message] = []
                rates[work.works] = _rate(work, lambda: done.extend(_work(queue, work)))
                _check(peer, done, messages, work.groups)
    return rates


def _publish(queue: Peer, messages: Sequence[Message], work: Work) -> None:
    if work.batch > 1:
        for some in in_batches(messages, work.batch):
            queue.publish_batch(some)
    elif isinstance(queue, AsyncPeer):
        queue.publish(messages, work.callers)
    else:
        queue.publish(messages)


def _work(queue: Peer, work: Work) -> list[Message]:
    if isinstance(queue, AsyncPeer):
        return list(queue.work_batches(work.messages, work.batch, work.callers))
    return list(queue.work(work.messages) if work.batch == 1 else queue.work_batches(work.messages, work.batch))


def _rate(work: Work, run: Callable[[], None]) -> float:
    start = time.perf_counter()
    run()
    return work.messages / (time.perf_counter() - start)


def _check(peer: type[Peer], done: Sequence[Message], messages: Sequence[Message], groups: int) -> None:
    if sorted(done, key=lambda message: message.number) != list(messages):
        raise Wrong(f"{peer.name}: of {len(messages)} messages {len(set(done))} came, {len(done)} times in all")
    if peer.order == "all" and list(done) != list(messages):
        raise Wrong(f"{peer.name} promises one order and did not keep it")
    if peer.order == "group":
        of: defaultdict[str, list[int]] = defaultdict(list)
        for message in done:
            of[message.group].append(message.number)
        for group, numbers in of.items():
            if numbers != sorted(numbers):
                raise Wrong(f"{peer.name} broke the order of {group}")
