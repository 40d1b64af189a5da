"""Publish the records of an input in chunks, save the progress, and report the result."""

import math
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain, islice
from typing import Any

from ..._core import RowStream
from ...arguments.validation import MAX_PAGE
from ...errors import InvalidMessage, OutcomeUnknown, PublishIncomplete, Unavailable
from ...messages import Message, PublishItem
from ...texts.text import count
from ...texts.text import rate as per_second
from ...transport.sync import Transport
from ..common.console import json_line, print_error, print_text
from ..common.exit_codes import INTERRUPTED, CommandError, code_of
from ..common.progress import Bar
from ..common.terminal import DeferredInterrupts
from .checking import MAX_CHUNK, cause_of, rejected_json, rejected_text, with_outcomes, with_place
from .checkpoint import Checkpoint, GrownRow
from .file_errors import FileError, reporting
from .reading.messages import MessageFormat
from .reading.reader import Reader
from .reading.records import Chunk, InvalidRecord, Record
from .reading.shapes import PUBLISH_OUTPUT
from .reading.source import CorruptInput
from .reading.table_records import CHOOSE_BYTES
from .rejects import Rejects

# One `publish_many` takes this many chunks of a file, so that the database works while the next one is read.
CHUNKS_PER_CALL = 4


class RecordPublisher:
    """Publishes records in chunks and saves the progress."""

    def __init__(
        self,
        transport: Transport[Any],
        reader: Reader,
        message_format: MessageFormat,
        checkpoint: Checkpoint,
        max_rate: float | None,
        rejects: Rejects | None,
    ) -> None:
        self._transport = transport
        self._reader = reader
        self._format = message_format
        self._checkpoint = checkpoint
        self._max_rate = max_rate
        self._rejects = rejects
        # The last record, if it was rejected. The progress does not pass it yet.
        self._held: list[Record] = []
        # The last record that was stored, with the id of its message. A duplicate would have the id of another one.
        self._newest: tuple[Record, int | None] | None = None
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
        if not interrupted:
            with reporting(f"{self._status()}; the input was read to its end, so do not publish it again"):
                self._print_result(json, interrupted)
            return
        with suppress(CommandError), reporting(""):
            self._print_result(json, interrupted)
        maybe = ", and some of the next ones may be too" if self._stream is not None and self._stream.unknown else ""
        print_error(self._with_status("interrupted", maybe))
        raise KeyboardInterrupt

    def _print_result(self, json: bool, interrupted: bool) -> None:
        seconds, done = time.monotonic() - self._started, self._published
        if json:
            result = {
                "published": done,
                "duplicates": self._duplicates,
                "lines": self._checkpoint.lines,
                "seconds": round(seconds, 3),
            }
            json_line(result | rejected_json(self._rejects) | ({"interrupted": True} if interrupted else {}))
        elif not interrupted:
            speed = f" in {seconds:,.1f} s ({per_second(done, seconds)})" if done else ""
            duplicates = f" Found {count(self._duplicates, 'duplicate')}." if self._duplicates else ""
            print_text(f"Published {count(done, 'message')}{speed}.{duplicates}{rejected_text(self._rejects)}")

    def _publish_all(self, bar: Bar) -> None:
        most = MAX_CHUNK if self._max_rate is None else max(1, int(min(MAX_CHUNK, self._max_rate / 4)))
        next_at = -math.inf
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
                bar.show(self._published, self._reader.position)
            self._finish()
        except (CorruptInput, FileError) as error:
            raise CommandError(self._with_status(str(error), advice=error.advice)) from error
        except InvalidRecord as error:
            raise CommandError(self._with_status(str(error), advice="fix that and ")) from error
        except GrownRow as error:
            raise GrownRow(error.cut, self._name_message(error.cut)) from None

    def _finish(self) -> None:
        """Deal with the last records, which may be rejected or half written."""
        if self._held and self._reader.may_be_cut(self._held[0]):
            # A program may still be writing this line of its log. The next run reads it again.
            self._checkpoint.on_line_fixed()
        elif self._held:
            self._checkpoint.save(self._held[0][0], self._held)
        if (position := self._checkpoint.position) is None:
            return
        if self._rejects is not None and self._rejects.count:
            # No message takes the position past the last rejected records. If this fails, they are read again.
            with suppress(Unavailable, OutcomeUnknown):
                position.move(self._checkpoint.published)
        if self._newest is not None and self._reader.is_csv and self._reader.source.is_cut and not self._held:
            (number, text, _, _), seq = self._newest
            if number + text.count(b"\\n") >= self._checkpoint.lines:
                how = "unless it is a duplicate" if seq is None else f"as message {seq}"
                print_error(
                    f"line {number} has no line end, and was published {how}; if a program is still writing "
                    "that row, the message is cut, and the next run says how to continue"
                )

    def _name_message(self, record: Record) -> str:
        """Name the message of a record that an earlier run has published."""
        try:
            group = _as_message(next(self._format.messages([record]))).group_id
            waiting = self._transport.peek(group, MAX_PAGE)
        except InvalidMessage:
            return "its message"
        seqs = [one.seq for one in waiting if one.raw == record[1].decode()]
        return f"message {seqs[-1]} of group {group!r}" if seqs else f"its message in group {group!r}"

    def _publish(self, chunks: Iterable[Chunk]) -> None:
        """Publish some chunks while they are read, and save the progress."""
        records, self._held = self._held, []
        # The records that have become messages.
        sent = records if self._rejects is None else []
        last, feed = self._checkpoint.lines, self._transport._row_feed()
        stream = self._stream = feed.stream
        if self._checkpoint.position is not None:
            stream.bookmark = self._checkpoint.position.bookmark
        # A pipe cannot be read again, so its lines wait for the database until a signal comes.
        if self._reader.source.is_pipe and not self._has_signal:
            stream.timeout = math.inf

        def read() -> Iterator[list[Record]]:
            nonlocal last
            for last, part in chunks:
                records.extend(part)
                self._checkpoint.before_sending(last, part, self._may_grow(part))
                yield part

        try:
            self._transport._publish_rows(feed, self._messages(read(), sent))
        except BaseException as error:
            end = sent[feed.stored - 1][0] if feed.stored else self._checkpoint.lines
            # The queue has the position, so the next run does not need this save. Its error would hide the first one.
            with suppress(FileError):
                self._save(stream, end, [record for record in records if record[0] <= end])
            if not isinstance(error, PublishIncomplete):
                raise
            if isinstance(error.__cause__, CorruptInput | FileError | InvalidRecord) and feed.stored == len(sent):
                raise error.__cause__ from None
            raise self._describe(error, sent) from error
        if records and records[-1:] != sent[-1:]:
            self._held = [records.pop()]
            last = self._held[0][0] - 1
        if sent:
            self._newest = sent[-1], None if stream.duplicates else stream.seqs.last
        self._save(stream, last, records)

    def _may_grow(self, records: Sequence[Record]) -> bool:
        """Return whether the last record may be half written, and would be invalid then. CSV can look whole."""
        reader = self._reader
        return bool(records) and reader.may_be_cut(records[-1]) and not (reader.is_csv and records[-1][3] is None)

    def _messages(self, parts: Iterable[list[Record]], sent: list[Record]) -> Iterator[PublishItem]:
        """Return the messages of records. Each record is in `sent` before its message is read."""
        if self._rejects is None:
            messages = self._format.messages(chain.from_iterable(parts))
        else:
            messages = self._good(parts, sent, self._rejects)
        if self._checkpoint.lines >= (repeated := self._checkpoint.repeated):
            return messages
        # The deduplication id of the cut row would hide the whole one.
        return (
            replace(_as_message(item), dedup_id=None) if sent[at][0] == repeated else item
            for at, item in enumerate(messages)
        )

    def _good(self, parts: Iterable[list[Record]], sent: list[Record], rejects: Rejects) -> Iterator[PublishItem]:
        """Yield the messages of the good records, and add these to `sent`. Set the others aside."""
        position = self._checkpoint.position
        for records in parts:
            checked = list(with_outcomes(self._transport, self._format, records))
            for record, outcome in checked:
                if isinstance(outcome, InvalidMessage):
                    rejects.add(record, cause_of(outcome))
            # The next message takes the position past these records.
            rejects.save()
            for record, outcome in checked:
                if not isinstance(outcome, InvalidMessage):
                    sent.append(record)
                    yield outcome
                elif position is not None:
                    position.bookmark.position += 1

    def _save(self, stream: RowStream, last: int, done: Sequence[Record]) -> None:
        self._published += len(stream.seqs) - stream.duplicates
        self._duplicates += stream.duplicates
        self._checkpoint.save(last, done)

    def _describe(self, error: PublishIncomplete, records: Sequence[Record]) -> CommandError:
        cause = error.__cause__
        text, maybe = str(cause), ""
        if isinstance(cause, InvalidMessage) and cause.item is not None:
            text = with_place(cause, records[cause.item], self._reader)
            if cause.item == error.index:
                self._checkpoint.on_line_fixed()
                if text.endswith(CHOOSE_BYTES):
                    return CommandError(self._with_status(text, advice="then "))
                # If the very first record is bad, an option is more likely to be wrong.
                hint = " (--reject FILE sets bad records aside)" if self._checkpoint.lines and not self._rejects else ""
                return CommandError(self._with_status(text + hint, advice=f"fix the {self._reader.unit} and "))
        if error.unknown:
            maybe = f", and some of the next {count(error.unknown, 'message')} may be too"
            if self._checkpoint.file is not None:
                maybe += " (--resume does not publish them twice)"
        return CommandError(self._with_status(text, maybe), INTERRUPTED if self._has_signal else code_of(error))

    def _status(self, maybe: str = "") -> str:
        """Say what this run has published and rejected."""
        done = count(self._published, "message was", "messages were") if self._published else "nothing was"
        duplicates = f" (not counting {count(self._duplicates, 'duplicate')})" if self._duplicates else ""
        if self._rejects is not None and self._rejects.count:
            maybe += f"; {count(self._rejects.count, 'record is', 'records are')} in {self._rejects.path}"
        return f"{done} published{duplicates}{maybe}"

    def _with_status(self, text: str, maybe: str = "", advice: str = "") -> str:
        """Add to a text what was published, and how to continue."""
        lines = self._checkpoint.lines
        if not lines and text.endswith(PUBLISH_OUTPUT):
            return f"{text}; {self._status(maybe)}"
        how = f"continue with --skip {lines}" if lines else "start again"
        if self._checkpoint.file is not None:
            same = " with the same input from its start" if self._reader.source.is_pipe else ""
            how = f"run the same command again{same} to continue"
        elif lines and self._reader.source.is_pipe:
            # The next run may get new lines, which --skip would drop.
            how = f"continue with the input after {self._reader.unit} {lines}"
        return f"{text}; {self._status(maybe)}; {advice}{how}"


def _as_message(item: Any) -> Message:
    return item if isinstance(item, Message) else Message(*item)
