"""Check records without publishing them, for --dry-run and --reject."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from ...errors import InvalidMessage
from ...messages import PublishItem
from ...texts.text import count
from ...transport.sync import Transport
from ..common.console import print_result
from ..common.exit_codes import CommandError
from ..common.progress import Bar
from .checkpoint import Checkpoint
from .file_errors import reporting
from .reading.messages import MessageFormat
from .reading.reader import Reader
from .reading.records import Record
from .rejects import Rejects

MAX_CHUNK = 20_000


def check_records(
    transport: Transport[Any],
    reader: Reader,
    message_format: MessageFormat,
    checkpoint: Checkpoint,
    rejects: Rejects | None,
) -> int:
    """Check the records as publishing would, and return the number of the good ones."""
    checked = 0
    with Bar("Checking", reader.source.size) as bar:
        for _, records in checkpoint.remaining(reader, MAX_CHUNK):
            for record, outcome in with_outcomes(transport, message_format, records):
                if not isinstance(outcome, InvalidMessage):
                    checked += 1
                elif rejects is None:
                    raise CommandError(with_place(outcome, record, reader)) from outcome
                else:
                    rejects.add(record, cause_of(outcome))
            if rejects is not None:
                rejects.save()
            bar.show(checked, reader.position)
    return checked


def with_outcomes(
    transport: Transport[Any], message_format: MessageFormat, records: Sequence[Record]
) -> Iterator[tuple[Record, PublishItem | InvalidMessage]]:
    """Yield each record with its message, or with the error that publishing it would raise."""
    messages = message_format.messages(rest := iter(records))
    for record in records:
        try:
            item = next(messages)
            transport._operations.item(item, 0)
        except InvalidMessage as error:
            messages = message_format.messages(rest)
            yield record, error
        else:
            yield record, item


def print_checked(json: bool, checked: int, rejects: Rejects | None = None) -> None:
    """Print the result of a dry run."""
    text = f"Checked {count(checked, 'message')}. Nothing was published.{rejected_text(rejects)}"
    with reporting(f"checked {count(checked, 'message')}, and nothing was published"):
        print_result(json, {"published": 0, "checked": checked, "dry_run": True} | rejected_json(rejects), text)


def rejected_text(rejects: Rejects | None) -> str:
    return f" Rejected {count(rejects.count, 'record')}; see {rejects.path}." if rejects and rejects.count else ""


def rejected_json(rejects: Rejects | None) -> dict[str, int]:
    return {} if rejects is None else {"rejected": rejects.count}


def with_place(error: InvalidMessage, record: Record, reader: Reader) -> str:
    """Return the error with its place in the input."""
    number, _, line, _ = record
    place = f"line {line}, record {number}" if reader.unit == "record" else f"{reader.unit} {line}"
    return f"{place}: {cause_of(error)}"


def cause_of(error: InvalidMessage) -> str:
    """Return the text of an error without its position in the chunk."""
    return str(error).removeprefix(f"item {error.item}: ")
