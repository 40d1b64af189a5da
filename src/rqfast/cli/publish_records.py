"""Publish the records of an input in chunks, save the progress, and report the result."""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any

from .._core import RowStream
from ..errors import InvalidMessage, PublishIncomplete
from ..text import count
from ..text import rate as per_second
from ..transport.sync import Transport
from .checkpoint import Checkpoint
from .console import json_line, print_error, print_result, print_text
from .exit_codes import INTERRUPTED, CommandError, code_of
from .progress import Bar
from .reading.messages import MessageFormat
from .reading.reader import Reader
from .reading.records import Chunk, InvalidRecord, Record
from .reading.source import CorruptInput
from .terminal import DeferredInterrupts

MAX_CHUNK = 20_000
# One `publish_many` takes this many chunks of a file, so that the database works while the next one is read.
CHUNKS_PER_CALL = 4


def check_records(
    transport: Transport[Any], reader: Reader, message_format: MessageFormat, checkpoint: Checkpoint
) -> int:
    """Check the records as publishing would, and return their number."""
    checked = 0
    with Bar("Checking", reader.source.size) as bar:
        for _, records in checkpoint.remaining(reader, MAX_CHUNK):
            try:
                for position, item in enumerate(message_format.messages(records)):
                    transport._operations.item(item, position)
            except InvalidMessage as error:
                raise CommandError(_with_place(error, records, reader)) from error
            checked += len(records)
            bar.show(checked, reader.source.position)
    return checked


def print_checked(json: bool, checked: int) -> None:
    """Print the result of a dry run."""
    text = f"Checked {count(checked, 'message')}. Nothing was published."
    print_result(json, {"published": 0, "checked": checked, "dry_run": True}, text)


class RecordPublisher:
    """Publishes records in chunks and saves the progress."""

    def __init__(
        self,
        transport: Transport[Any],
        reader: Reader,
        message_format: MessageFormat,
        checkpoint: Checkpoint,
        max_rate: float | None,
    ) -> None:
        self._transport = transport
        self._reader = reader
        self._format = message_format
        self._checkpoint = checkpoint
        self._max_rate = max_rate
        self._has_signal = False
        self._stream: RowStream | None = None
        self._published = self._duplicates = 0
        self._started = time.monotonic()
        self._interrupts = DeferredInterrupts(self._stop_waiting)

    def _stop_waiting(self) -> None:
        self._has_signal = True
        if self._stream is not None and self._stream.timeout == math.inf:
            self._stream.timeout = 0.0

    def run(self, json: bool) -> None:
        interrupted = False
        with Bar("Publishing", self._reader.source.size) as bar, self._interrupts:
            try:
                self._publish_all(bar)
            except KeyboardInterrupt:
                interrupted = True
        seconds, done = time.monotonic() - self._started, self._published
        if json:
            result = {
                "published": done,
                "duplicates": self._duplicates,
                "lines": self._checkpoint.lines,
                "seconds": round(seconds, 3),
            }
            json_line(result | ({"interrupted": True} if interrupted else {}))
        elif not interrupted:
            speed = f" in {seconds:,.1f} s ({per_second(done, seconds)})" if done else ""
            duplicates = f" Found {count(self._duplicates, 'duplicate')}." if self._duplicates else ""
            print_text(f"Published {count(done, 'message')}{speed}.{duplicates}")
        if interrupted:
            maybe = (
                ", and some of the next ones may be too" if self._stream is not None and self._stream.unknown else ""
            )
            print_error(self._with_status("interrupted", maybe))
            raise KeyboardInterrupt

    def _publish_all(self, bar: Bar) -> None:
        most = MAX_CHUNK if self._max_rate is None else max(1, int(min(MAX_CHUNK, self._max_rate / 4)))
        next_at = 0.0
        chunks = self._checkpoint.remaining(self._reader, most)
        # The next chunk of a pipe may never come.
        more = CHUNKS_PER_CALL - 1 if self._reader.source.size and self._max_rate is None else 0
        try:
            for last, records in chunks:
                if self._max_rate is not None and records:
                    time.sleep(max(0.0, next_at - time.monotonic()))
                    next_at = time.monotonic() + len(records) / self._max_rate
                with self._interrupts.uninterrupted():
                    self._publish(chain([(last, records)], islice(chunks, more)))
                bar.show(self._published, self._reader.source.position)
        except CorruptInput as error:
            raise CommandError(self._with_status(str(error), advice="get the complete file and ")) from error
        except InvalidRecord as error:
            raise CommandError(self._with_status(str(error), advice="fix that and ")) from error

    def _publish(self, chunks: Iterable[Chunk]) -> None:
        """Publish some chunks while they are read, and save the progress."""
        records: list[Record] = []
        last, feed = self._checkpoint.lines, self._transport._row_feed()
        stream = self._stream = feed.stream
        # A pipe cannot be read again, so its lines wait for the database until a signal comes.
        if self._reader.source.is_pipe and not self._has_signal:
            stream.timeout = math.inf

        def read() -> Iterator[list[Record]]:
            nonlocal last
            for last, part in chunks:
                records.extend(part)
                self._checkpoint.before_sending(last, records)
                yield part

        try:
            self._transport._publish_rows(feed, self._format.messages(chain.from_iterable(read())))
        except BaseException as error:
            done = records[: feed.stored]
            self._save(stream, done[-1][0] if done else self._checkpoint.lines, done)
            if not isinstance(error, PublishIncomplete):
                raise
            if isinstance(error.__cause__, CorruptInput | InvalidRecord) and len(done) == len(records):
                raise error.__cause__ from None
            raise self._describe(error, records) from error
        self._save(stream, last, records)

    def _save(self, stream: RowStream, last: int, stored: Sequence[Record]) -> None:
        self._published += len(stored) - stream.duplicates
        self._duplicates += stream.duplicates
        self._checkpoint.save(last, stored)

    def _describe(self, error: PublishIncomplete, records: Sequence[Record]) -> CommandError:
        cause = error.__cause__
        text, maybe = str(cause), ""
        if isinstance(cause, InvalidMessage) and cause.item is not None:
            text = _with_place(cause, records, self._reader)
            if cause.item == error.index:
                self._checkpoint.on_line_fixed()
                return CommandError(self._with_status(text, advice=f"fix the {self._reader.unit} and "))
        if error.unknown:
            maybe = f", and some of the next {count(error.unknown, 'message')} may be too"
            if self._checkpoint.file is not None:
                maybe += " (--resume does not publish them twice)"
        return CommandError(self._with_status(text, maybe), INTERRUPTED if self._has_signal else code_of(error))

    def _with_status(self, text: str, maybe: str = "", advice: str = "") -> str:
        """Add to a text what was published, and how to continue."""
        done = count(self._published, "message was", "messages were") if self._published else "nothing was"
        duplicates = f" (not counting {count(self._duplicates, 'duplicate')})" if self._duplicates else ""
        lines = self._checkpoint.lines
        how = f"continue with --skip {lines}" if lines else "start again"
        if self._checkpoint.file is not None:
            same = " with the same input from its start" if self._reader.source.is_pipe else ""
            how = f"run the same command again{same} to continue"
        elif lines and self._reader.source.is_pipe:
            # The next run may get new lines, which --skip would drop.
            how = f"continue with the input after {self._reader.unit} {lines}"
        return f"{text}; {done} published{duplicates}{maybe}; {advice}{how}"


def _with_place(error: InvalidMessage, records: Sequence[Record], reader: Reader) -> str:
    """Return the error with its place in the input instead of its position in the chunk."""
    number, _, line = records[error.item or 0]
    place = f"line {line}" if reader.unit == "line" else f"line {line}, record {number}"
    return f"{place}: {str(error).removeprefix(f'item {error.item}: ')}"
