"""The interface of a peer: publish and work, one by one and in batches."""

from __future__ import annotations

import importlib.metadata
from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from pathlib import Path
from types import TracebackType
from typing import Any, ClassVar, NamedTuple, Self

from ..harness.events import event_of


class Message(NamedTuple):
    """A message to publish. Peers return the messages that they handled."""

    group: str
    number: int

    @property
    def event(self) -> dict[str, Any]:
        """The standard event with its group, for which most peers have no other place."""
        return {"group": self.group, **event_of(self.number)}


class Missing(Exception):
    """A peer cannot run because something is missing."""


class Peer:
    """A queue. Each round opens a new, empty one.

    Args:
        folder: where its files go.
        synchronous: "FULL" or "NORMAL", for SQLite.
        server: the address of its server, if it needs one.
    """

    name: ClassVar[str]
    package: ClassVar[str]
    # "group": one message per group at a time, in order. "all": one order for all messages. "": no order.
    order: ClassVar[str]
    # The compared features that it lacks, for the table.
    cannot: ClassVar[str] = ""
    needs: ClassVar[str] = ""
    works: ClassVar[bool] = True
    # Whether a batch of 64 messages shares a transaction.
    batches_publish: ClassVar[bool] = True
    batches_work: ClassVar[bool] = True

    def __init__(self, folder: Path, synchronous: str, server: str) -> None:
        raise NotImplementedError

    @classmethod
    def version(cls) -> str:
        """Return the installed version, or raise `Missing`."""
        try:
            return importlib.metadata.version(cls.package)
        except importlib.metadata.PackageNotFoundError:
            raise Missing(f"{cls.package} is not installed") from None

    @classmethod
    def durable(cls, synchronous: str) -> str:
        """Describe its durability."""
        return f"SQLite, WAL, synchronous={synchronous}"

    def publish(self, messages: Iterable[Message]) -> None:
        """Publish one by one, each confirmed before the next."""
        raise NotImplementedError

    def publish_batch(self, messages: list[Message]) -> None:
        """Publish all, in one transaction if possible."""
        raise NotImplementedError

    def work(self, count: int) -> Iterator[Message]:
        """Claim and acknowledge messages one by one."""
        raise NotImplementedError

    def work_batches(self, count: int, size: int) -> Iterator[Message]:
        """Do so in batches if possible."""
        raise NotImplementedError

    def close(self) -> None:
        """Close files and connections."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()


class PullingPeer(Peer):
    """A peer with a call to claim the next message."""

    def claim(self) -> Any:
        """Claim the next message in the peer's own form, or return None."""
        raise NotImplementedError

    def ack(self, claimed: Any) -> None:
        """Acknowledge it."""
        raise NotImplementedError

    def read(self, claimed: Any) -> Message:
        """Decode the message."""
        raise NotImplementedError

    def in_one(self, run: Callable[[], None]) -> None:
        """Run several calls in one transaction, if its API can."""
        run()

    def work(self, count: int) -> Iterator[Message]:
        """Claim, then ack."""
        for _ in range(count):
            claimed = self.claim()
            if claimed is None:
                return
            self.ack(claimed)
            yield self.read(claimed)

    def work_batches(self, count: int, size: int) -> Iterator[Message]:
        """Claim one by one, then ack in one transaction."""
        for _ in range(-(-count // size)):
            found = []
            while len(found) < size and (claimed := self.claim()) is not None:
                found.append(claimed)
            if not found:
                return
            self.in_one(lambda found=found: [self.ack(claimed) for claimed in found])  # type: ignore[misc]
            yield from map(self.read, found)


def in_batches(messages: Iterable[Message], size: int) -> Iterator[list[Message]]:
    """Split into lists."""
    rest = iter(messages)
    while batch := list(islice(rest, size)):
        yield batch
