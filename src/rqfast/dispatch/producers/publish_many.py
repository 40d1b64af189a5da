"""Runs the rows of one `publish_many` through a stream. Threads and tasks share the steps in `RowFeed`."""

from __future__ import annotations

import asyncio
import time
from array import array
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol

from ..._core import Bookmark, RowStream, Transaction
from ...backends.base import Query
from ...errors import InvalidMessage, PublishIncomplete, RqfastError
from ...interrupts import find_interrupt
from ...texts.text import count
from .outgoing import Outgoing, Steps, Wait, WaitUntil
from .publish_soon_async import TaskOutgoing

# The bytes of an atomic call, and of a chunk of rows.
MAX_SIZE = 1 << 20
# How long a row waits for others that could share its request, in seconds.
LINGER = 0.03
# How long a slow source pauses so that its rows get out, in seconds.
PAUSE = 0.05
# After an interrupt, the rows that were taken get this long to be sent, and as long again for their reply.
GRACE = 1.0


class Sender(Protocol):
    """What a `publish_many` needs of its dispatcher."""

    def send_rows(self, stream: RowStream) -> None:
        """Hand the new rows of a stream over to the batcher."""

    def send_rows_later(self, stream: RowStream) -> None:
        """Do that after `LINGER`, even if the caller is waiting for its source."""

    def needs_pause(self) -> bool:
        """Return whether a busy source would keep the rows that were handed over from being sent."""


@dataclass(frozen=True, slots=True)
class Resume:
    """The name of an import, how to read its bookmark, and whether its stored rows may differ from the input."""

    name: str
    read: Query[Bookmark]
    trusts_position: bool


class RowFeed:
    """A running `publish_many`. It does no I/O and never sleeps.

    Args:
        progress: gets the number of stored rows when that has changed.
    """

    def __init__(
        self,
        stream: RowStream,
        outgoing: Outgoing,
        sender: Sender,
        resume: Resume | None = None,
        progress: Callable[[int], object] | None = None,
    ) -> None:
        self.stream = stream
        self.resume = resume
        self._outgoing = outgoing
        self._sender = sender
        self._progress = progress
        self._skipped = self._reported = 0
        self._has_more = True
        self._error: Exception | None = None
        self._refusal: InvalidMessage | None = None
        self._interrupt: BaseException | None = None

    @property
    def stored(self) -> int:
        """How many of the first rows are stored, with those of earlier runs."""
        return self._skipped + len(self.stream.seqs)

    @property
    def wants_rows(self) -> bool:
        return self._has_more and not self.stream.is_stopped

    def begin(self, rows: Iterable[Any] | AsyncIterable[Any]) -> None:
        """Prepare for this source. Any source but a list may be slow."""
        self.stream.begin()
        if type(rows) not in (list, tuple):
            stream = self.stream
            stream.clock, stream.on_unsent = time.monotonic, partial(self._sender.send_rows_later, stream)
        self._restart_clock()

    def _restart_clock(self) -> None:
        self.stream.until = time.monotonic() + 2 * LINGER

    def skip(self, bookmark: Bookmark) -> None:
        """Skip the rows that earlier runs have stored."""
        self.stream.bookmark, self._skipped = bookmark, bookmark.skipped

    def stop(self, error: Exception | None = None) -> None:
        """Take no more rows, because they have ended or because of an error. Those that were taken are still sent."""
        self._has_more = False
        self._error = self._error or error
        if error is not None:
            # Raise the exception of a signal handler only at the end, because a source may not have its rows again.
            self._interrupt = self._interrupt or find_interrupt(error)

    # -- the steps --------------------------------------------------------------------------------------------

    def fill(self, rows: Iterator[Any]) -> None:
        """Take a chunk of rows, and hand it over."""
        try:
            if not self.stream.fill(rows):
                self.stop()
        except Exception as error:
            self.stop(error)
        self.send()

    def send(self) -> None:
        self._check_skipped()
        self._sender.send_rows(self.stream)

    def _check_skipped(self) -> None:
        bookmark, taken = self.stream.bookmark, self.stream.taken
        if bookmark is None or not self._skipped or taken > self._skipped or self._error is not None:
            return
        if taken == self._skipped and not bookmark.matches and not (self.resume and self.resume.trusts_position):
            self._refuse(
                "the first rows differ now. Pass the whole input from its start. Other likely causes are the current "
                "time or a random id in a row, and rows in another order, as from a query without ORDER BY. Equal "
                "rows can also be spelled differently: one empty cell makes pandas write 1.0 for each 1 of its column, "
                "and a set changes its order between processes. Only if the rows are the same and in the same order, "
                "pass trust_position=True"
            )
        elif taken < self._skipped and not self._has_more:
            self._refuse(f"the input has only {taken:,}. Pass the whole input from its start, not only the rest")

    def _refuse(self, cause: str) -> None:
        assert self.resume is not None
        self._refusal = InvalidMessage(
            f"the import {self.resume.name!r} has stored {count(self._skipped, 'row')}, but {cause}. Nothing was "
            "published. To publish all rows again, use another name or call forget_import()",
            "resume",
        )
        self.stop(self._refusal)

    @property
    def is_slow(self) -> bool:
        """Whether the source needed long for its last rows."""
        return self.stream.clock is not None and time.monotonic() >= self.stream.until

    def after_chunk(self) -> Steps:
        """Wait until the next chunk can be taken."""
        stream = self.stream
        if self.is_slow and self._sender.needs_pause() and self._outgoing.stalled_since > time.monotonic():
            yield WaitUntil(lambda: not stream, PAUSE)
        yield from self._wait(lambda: stream.has_room or not self.wants_rows)
        self._restart_clock()

    def finish(self) -> Steps:
        """Wait for all rows that were taken."""
        yield from self._wait(lambda: not self.stream)

    def _wait(self, is_over: Callable[[], bool]) -> Steps:
        with self._outgoing.waiting(Wait(self.stream, [self.stream].copy)):
            while True:
                yield WaitUntil(lambda: is_over() or self._has_progress())
                self._report()
                if is_over() and not self._has_progress():
                    return

    def _has_progress(self) -> bool:
        is_checked = self.stream.taken >= self._skipped and self._refusal is None
        return self._progress is not None and is_checked and self.stored != self._reported

    def _report(self) -> None:
        if self._progress is not None and self._has_progress():
            self._reported = self.stored
            try:
                self._progress(self._reported)
            except Exception as error:
                self._progress = None
                self.stop(error)

    def wind_down(self) -> Steps:
        """Give the rows that were taken a moment after an interrupt, so that the count is exact."""
        self.stop()
        self._sender.send_rows(self.stream)
        yield WaitUntil(lambda: not self.stream, GRACE)
        self.stream.cancel()
        self._outgoing.update()
        yield WaitUntil(lambda: not self.stream, GRACE)

    # -- the end ----------------------------------------------------------------------------------------------

    def touch(self) -> Transaction | None:
        """Return the write that stores the time and the digest of an import that has ended well without a new row."""
        bookmark = self.stream.bookmark
        return bookmark.save() if bookmark and self._error is None and 0 < self._skipped == self.stream.taken else None

    def note(self, interrupt: BaseException) -> None:
        """End the stream, and add to an interrupt how many rows are stored."""
        self.end()
        interrupt.add_note(f"publish_many was interrupted: {self._status()}")

    def result(self) -> array[int]:
        """End the stream and return its seqs. Raise `PublishIncomplete` if an error stopped it."""
        if self._interrupt is not None:
            self.note(self._interrupt)
            raise self._interrupt
        cause = self.stream.failures.error or self._error
        self.end()
        if self._refusal is not None:
            raise self._refusal
        if cause is None:
            return self.stream.seqs.to_array()
        bookmark = self.stream.bookmark
        if bookmark is not None and bookmark.has_moved(cause):
            cause = another_import(bookmark.name)
        advice = "" if self.resume is None else "; the same call continues after the stored rows, without duplicates"
        text = f"publish_many stopped: {self._status()}{advice}; the cause: {cause}"
        raise PublishIncomplete(text, self.stream.seqs, self.stored, self.stream.unknown) from cause

    def end(self) -> None:
        """Send no more rows. This can be repeated."""
        self.stream.end()
        self._outgoing.update()

    def _status(self) -> str:
        if self.resume is not None and self.stream.bookmark is None:
            return "this call published nothing, and does not know how many rows earlier calls stored"
        unknown = self.stream.unknown
        maybe = f", and {unknown} of the others may have been" if unknown else ""
        return f"the first {self.stored} messages were published{maybe}"


def another_import(name: str) -> RqfastError:
    """Return the error for an import whose position somebody else has changed."""
    return RqfastError(
        f"another import with the name {name!r} is running, or the name was forgotten or a backup restored meanwhile; "
        "no row was published twice. Run one import at a time"
    )


def _iterator(rows: Any) -> Iterator[Any]:
    if isinstance(rows, AsyncIterable) and not isinstance(rows, Iterable):
        raise TypeError("an async iterable needs an async queue; open it with connect_async")
    items: Iterator[Any] = iter(rows)
    return items


def publish_rows(
    feed: RowFeed,
    rows: Iterable[Any],
    run: Callable[[Steps], None],
    read: Callable[[Query[Bookmark]], Bookmark],
    write: Callable[[Transaction], object],
) -> array[int]:
    """Run a `publish_many` in this thread."""
    items = _iterator(rows)
    try:
        feed.begin(rows)
        if feed.resume is not None and feed.wants_rows:
            try:
                feed.skip(read(feed.resume.read))
            except RqfastError as error:
                feed.stop(error)
        while feed.wants_rows:
            feed.fill(items)
            run(feed.after_chunk())
        run(feed.finish())
        if (touch := feed.touch()) is not None:
            try:
                write(touch)
            except RqfastError as error:
                feed.stop(error)
    except BaseException as interrupt:
        try:
            run(feed.wind_down())
        except BaseException as second:
            feed.note(second)
            raise
        feed.note(interrupt)
        raise
    return feed.result()


def start_rows(feed: RowFeed, rows: Iterable[Any] | AsyncIterable[Any]) -> Iterator[Any] | AsyncIterable[Any]:
    """Start a `publish_many` of a task, so that later calls come after its first rows. Return the other rows."""
    items = rows if isinstance(rows, AsyncIterable) else iter(rows)
    feed.begin(rows)
    if isinstance(items, Iterator) and feed.resume is None:
        try:
            while feed.wants_rows and feed.stream.has_room and not feed.is_slow:
                feed.fill(items)
        except BaseException as interrupt:
            feed.note(interrupt)
            raise
    return items


async def publish_rows_async(
    feed: RowFeed,
    items: Iterator[Any] | AsyncIterable[Any],
    outgoing: TaskOutgoing,
    read: Callable[[Query[Bookmark]], Awaitable[Bookmark]],
    write: Callable[[Transaction], Awaitable[object]],
) -> array[int]:
    """Continue what `start_rows` has begun."""
    try:
        if feed.resume is not None:
            try:
                feed.skip(await read(feed.resume.read))
            except RqfastError as error:
                feed.stop(error)
        if isinstance(items, Iterator):
            await outgoing.run(feed.after_chunk())
            while feed.wants_rows:
                feed.fill(items)
                await outgoing.run(feed.after_chunk())
        elif feed.wants_rows:
            await _take_all(feed, items, outgoing)
        await outgoing.run(feed.finish())
        if (touch := feed.touch()) is not None:
            try:
                await write(touch)
            except RqfastError as error:
                feed.stop(error)
    except GeneratorExit:
        raise
    except BaseException as interrupt:
        with suppress(asyncio.CancelledError):
            await outgoing.run(feed.wind_down())
        feed.note(interrupt)
        raise
    return feed.result()


async def _take_all(feed: RowFeed, items: AsyncIterable[Any], outgoing: TaskOutgoing) -> None:
    put = feed.stream.put
    try:
        async for item in items:
            if put(item):
                feed.send()
                await outgoing.run(feed.after_chunk())
                if not feed.wants_rows:
                    break
        feed.stop()
    except Exception as error:
        feed.stop(error)
    feed.send()
