"""`rqfast publish`: publish one message, or many from a file or stdin."""

import os
import re
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager, nullcontext
from json import JSONDecodeError
from pathlib import Path
from typing import Annotated, Any, Literal

import typer

from ..._core import load_json
from ...messages import Header, Message
from ...texts.units import parse_rate
from ...transport.connect import connect
from ...transport.sync import Transport
from ..common.console import print_result
from ..common.database import IN_MEMORY, describe_target, open_queue
from ..common.exit_codes import CommandError, InvalidUsage
from ..common.options import Create, Json, Queue, Url, duration_option
from ..common.text import quote
from .checking import check_records, print_checked
from .checkpoint import Checkpoint
from .file_errors import FileError, reporting
from .lock import only_run
from .position import Position
from .reading.messages import MessageFormat, describe_json_error
from .reading.reader import Format, Reader
from .reading.records import MAX_RECORD, TOO_LARGE
from .reading.source import Source
from .reading.table_records import BytesAs
from .records import RecordPublisher
from .rejects import Rejects

# How long deduplication ids are kept with --resume, in seconds.
RESUME_DEDUP_WINDOW = 86400
DELIMITER_NAMES = {"tab": "\t", "\\t": "\t", "comma": ",", "semicolon": ";", "pipe": "|", "space": " "}
STDIN = "-"


def _notice_files(context: typer.Context, group: str | None) -> str | None:
    """Let `publish` refuse the files that a shell has made of *.csv. The parser's error would not mention --file."""
    context.allow_extra_args = group is not None and os.path.isfile(group)
    return group


def publish(
    context: typer.Context,
    group: Annotated[
        str | None, typer.Argument(help="Group of the message.", metavar="GROUP", callback=_notice_files)
    ] = None,
    event: Annotated[
        str | None, typer.Argument(help="Payload as JSON. Use - to read it from stdin.", metavar="PAYLOAD")
    ] = None,
    url: Url = None,
    queue: Queue = None,
    create: Create = False,
    file: Annotated[
        Path | None,
        typer.Option(
            help="JSON Lines, a JSON array, CSV, TSV, Parquet or Feather, also gzipped. The default is stdin."
        ),
    ] = None,
    file_format: Annotated[Format | None, typer.Option("--format", help="Format, if it is not recognized.")] = None,
    encoding: Annotated[
        str | None, typer.Option(help="Encoding, such as cp1252. UTF-8 and UTF-16 are recognized.", metavar="NAME")
    ] = None,
    delimiter: Annotated[
        str | None, typer.Option(help="Delimiter of CSV: one character, or tab.", metavar="CHAR")
    ] = None,
    quoting: Annotated[
        bool | None,
        typer.Option("--quoting/--no-quoting", help="Whether quotes enclose cells of CSV and TSV, or are plain text."),
    ] = None,
    group_field: Annotated[
        str | None,
        typer.Option(
            help="Each record is only a payload, and this field or column contains its group.", metavar="FIELD"
        ),
    ] = None,
    group_prefix: Annotated[str, typer.Option(help="Put this before the name of each group.", metavar="PREFIX")] = "",
    key_field: Annotated[
        str | None, typer.Option(help="This field of the payload contains its key.", metavar="FIELD")
    ] = None,
    dedup_field: Annotated[
        str | None, typer.Option(help="This field of the payload contains its deduplication id.", metavar="FIELD")
    ] = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Only check the input. This needs no database.")] = False,
    skip: Annotated[int, typer.Option(min=0, help="Number of lines to skip, or of records in other formats.")] = 0,
    resume: Annotated[
        Path | None,
        typer.Option(help="Save the progress in this file, and continue from it next time.", metavar="FILE"),
    ] = None,
    rate: Annotated[
        str | None, typer.Option(help="Maximum messages per second, or a rate such as 100/m.", metavar="N[/TIME]")
    ] = None,
    priority: Annotated[int, typer.Option(help="Priority of the group, 0 to 4. Workers can ask for a minimum.")] = 0,
    rank: Annotated[int, typer.Option(help="Order within the group. Smaller ranks go first.")] = 0,
    delay: Annotated[float, duration_option(help="Time until the message can be claimed, such as 90 or 5m.")] = 0,
    header: Annotated[
        list[str] | None, typer.Option(help="Header of the message. Can be repeated.", metavar="NAME=VALUE")
    ] = None,
    dedup_id: Annotated[
        str | None, typer.Option(help="Deduplication id. A second message with this id is not published.")
    ] = None,
    key: Annotated[str | None, typer.Option(help="A name by which `rqfast find` finds the message.")] = None,
    if_waiting: Annotated[
        Literal["skip", "replace"] | None,
        typer.Option(help="If a message with this group and key waits, publish nothing, or give it the new payload."),
    ] = None,
    expires: Annotated[
        float | None, duration_option(help="Time after which the message becomes a dead letter unless it was claimed.")
    ] = None,
    json: Json = False,
    compress: Annotated[
        bool, typer.Option("--compress", help="Store large payloads compressed. Upgrade the workers first.")
    ] = False,
    reject: Annotated[
        Path | None,
        typer.Option(help="Write bad records to this file, with their line and cause, and continue.", metavar="FILE"),
    ] = None,
    bytes_as: Annotated[
        BytesAs | None,
        typer.Option("--bytes", help="Store the bytes in Parquet and Feather as UTF-8 text, or as Base64."),
    ] = None,
    as_is: Annotated[
        bool, typer.Option("--as-is", help="Also publish rows of CSV that look wrong, such as totals or the id 7.0.")
    ] = False,
) -> None:
    """Publish one message and print its id. Without GROUP, publish one message per record of --file or stdin.

    A record is an object such as {"group_id": "customer-7", "event": {"total": 3}}. It can also have priority, rank,
    delay, headers, dedup_id, key, if_waiting and expires. With --group-field, a record is only the payload. CSV,
    Parquet and Feather need --group-field. The cells of CSV stay text. A FIELD can be a path, such as repo.name.

    Within a group, messages with a smaller rank go first. The first message of a group sets the priority of the whole
    group. It orders the groups that wait for a limit, and workers can claim only groups of a minimum priority.

    If the command is interrupted, it prints how to continue. With --resume FILE, run the same command again, even
    after a crash. Each line is stored once, or the command stops and says why. The input may grow in the meantime. It
    is refused if lines that were published have changed. While the command reads a pipe, it waits through an outage of
    the database.
    """
    options: dict[str, Any] = {
        "priority": priority,
        "rank": rank,
        "delay": delay,
        "headers": _headers(header),
        "expires": expires,
        "if_waiting": if_waiting,
    }
    _check_encoding(encoding)
    if group is not None:
        reading: dict[str, object] = {
            "--group-field": group_field,
            "--key-field": key_field,
            "--dedup-field": dedup_field,
            "--format": file_format,
            "--delimiter": delimiter,
            "--quoting" if quoting else "--no-quoting": quoting,
            "--bytes": bytes_as,
            "--skip": skip or None,
            "--resume": resume,
            "--reject": reject,
            "--as-is": as_is or None,
        }
        _check_single(group, event, file is not None or bool(context.args), reading)
        if if_waiting is not None and key is None:
            raise InvalidUsage("--if-waiting needs --key")
        payload = _payload(group, event, encoding)
        with _open(url, queue, create, dry_run, compress) as transport:
            seq = transport.publish(group and group_prefix + group, payload, dedup_id=dedup_id, key=key, **options)
        if dry_run:
            print_checked(json, 1)
        else:
            with reporting(f"the message was published with the id {seq}, so do not publish it again"):
                print_result(json, {"seq": seq}, str(seq))
        return
    _check_record_options(key, key_field, dedup_id, dedup_field, if_waiting)
    if file is None and sys.stdin is not None and sys.stdin.isatty():
        raise InvalidUsage("nothing to publish: pass GROUP and PAYLOAD, use --file, or pipe lines to stdin")
    max_rate = None if rate is None else _per_second(rate)
    if delimiter is not None:
        delimiter = _delimiter(delimiter, file_format)
    if quoting is not None and file_format not in (None, "csv", "tsv"):
        raise InvalidUsage(f"--quoting and --no-quoting are for CSV; omit them with --format {file_format}")
    defaults = {name: value for name, value in options.items() if value != Message.__dataclass_fields__[name].default}
    with (
        _before_publishing(),
        nullcontext() if resume is None or dry_run else only_run(resume),
        Source(None if str(file) == STDIN else file, encoding) as source,
        nullcontext() if reject is None else Rejects(reject, (file, resume, Path(url or ""))) as rejects,
    ):
        checkpoint = Checkpoint.load(resume, source.name)
        if resume is not None and skip > max(checkpoint.sent, checkpoint.lines):
            raise InvalidUsage("--resume already knows which lines to skip; omit --skip")
        checkpoint.skip, checkpoint.is_read_only = skip, dry_run
        above = skip if resume is None else 0
        reader = Reader(
            source, file_format, delimiter, group_field, quoting, key_field, dedup_field, above, bytes_as, as_is
        )
        message_format = MessageFormat(reader, group_prefix, defaults)
        window = {} if resume is None else {"dedup_window": RESUME_DEDUP_WINDOW}
        with _open(url, queue, create, dry_run, compress, **window) as transport, closing(message_format):
            if dry_run:
                print_checked(json, check_records(transport, reader, message_format, checkpoint, rejects), rejects)
            else:
                checkpoint.set_target(describe_target(url, transport))
                checkpoint.position = None if resume is None else Position(transport, checkpoint.run)
                RecordPublisher(transport, reader, message_format, checkpoint, max_rate, rejects).run(json)


@contextmanager
def _before_publishing() -> Iterator[None]:
    """Complete the error of a file. Once messages may be published, `RecordPublisher` does that."""
    try:
        yield
    except FileError as error:
        raise CommandError(f"{error}; nothing was published; {error.advice}run the command again") from error


def _open(
    url: str | None, queue: str | None, create: bool, dry_run: bool, compress: bool, **options: Any
) -> Transport[Any]:
    if dry_run:
        return connect(IN_MEMORY, compress=compress)
    return open_queue(url, queue, create=create, compress=compress, **options)


def _check_single(group: str, payload: str | None, has_files: bool, reading: dict[str, object]) -> None:
    """Refuse files and the options for records next to GROUP."""
    if has_files:
        raise InvalidUsage(
            "GROUP publishes a single message, and --file one file; to publish files, omit GROUP and PAYLOAD, and run "
            "the command with --file once for each"
        )
    for name, value in reading.items():
        if value is not None:
            raise InvalidUsage(
                f"GROUP publishes a single message, so {name} does not apply; {_use_file(group, payload)}"
            )


def _check_record_options(
    key: str | None, key_field: str | None, dedup_id: str | None, dedup_field: str | None, if_waiting: str | None
) -> None:
    if key is not None:
        raise InvalidUsage("--key is for a single message; for lines use --key-field")
    if dedup_id is not None:
        raise InvalidUsage("--dedup-id is for a single message; for lines use --dedup-field")
    if if_waiting is not None and key_field is None:
        raise InvalidUsage("--if-waiting is for a single message, or needs --key-field")
    if if_waiting is not None and dedup_field is not None:
        raise InvalidUsage("pass either --if-waiting or --dedup-field, not both")


def _check_encoding(name: str | None) -> None:
    try:
        "a".encode(name or "utf-8")
    except LookupError, ValueError:
        raise InvalidUsage(f"--encoding must be a name such as utf-8, utf-16 or cp1252, got {name}") from None


def _delimiter(text: str, file_format: Format | None) -> str:
    if file_format not in (None, "csv", "tsv"):
        raise InvalidUsage(f"--delimiter is for CSV; omit it with --format {file_format}")
    delimiter = DELIMITER_NAMES.get(text.lower(), text)
    if len(delimiter) != 1 or delimiter in '"\r\n':
        raise InvalidUsage(f"--delimiter must be tab, or one character other than a quote or a line end, got {text!r}")
    return delimiter


def _per_second(text: str) -> float:
    try:
        messages, seconds = parse_rate(text) if "/" in text else (float(text), 1.0)
    except ValueError:
        raise typer.BadParameter("must be a number; a rate such as 100/m also works", param_hint="'--rate'") from None
    if not messages >= 0.01:
        raise typer.BadParameter("must be at least 0.01", param_hint="'--rate'")
    return messages / seconds


def _use_file(group: str, payload: str | None) -> str:
    """Return advice for a user who may have passed a file as an argument."""
    name = next((quote(one) for one in (payload, group) if one and os.path.isfile(one)), "FILE")
    return f"to publish the records of a file, pass --file {name} instead of GROUP{' and PAYLOAD' * bool(payload)}"


def _payload(group: str, text: str | None, encoding: str | None) -> bytes:
    """Return the payload as it was given, after a check that it is JSON."""
    if text is None:
        raise InvalidUsage(f"PAYLOAD is missing after GROUP; {_use_file(group, text)}")
    raw = _read_stdin(encoding) if text == STDIN else text.encode(errors="surrogateescape")
    try:
        load_json(raw)
    except ValueError as error:
        cause = f"a text needs double quotes inside, as in '\"hello\"'; {_use_file(group, text)}"
        if os.path.isfile(text):
            cause = f"{_use_file(group, text)}; to publish it as one message, pass - < {quote(text)} as PAYLOAD"
        elif isinstance(error, JSONDecodeError) and raw.lstrip().startswith((b"{", b"[", b'"', b"NaN")):
            cause = describe_json_error(error, raw, 1)
            if text == STDIN and "after document" in error.msg:
                cause += f"; {_use_file(group, text)}"
        raise InvalidUsage(f"the payload must be JSON; {cause}") from None
    return raw.strip()


def _read_stdin(encoding: str | None) -> bytes:
    data = bytearray()
    for block in Source(None, encoding).blocks():
        data += block
        if len(data) > MAX_RECORD:
            raise CommandError(f"{TOO_LARGE}; to publish many, omit GROUP and PAYLOAD")
    return bytes(data)


def _headers(options: list[str] | None) -> dict[str, Header] | None:
    headers: dict[str, Header] = {}
    for option in options or ():
        name, equals, value = option.partition("=")
        if not equals or not name:
            start = re.sub(r"[^\w-].*", " (the rest is hidden)", option, flags=re.DOTALL)  # The rest can be a secret.
            raise InvalidUsage(f"--header must be NAME=VALUE, got {start}")
        headers[name] = value
    return headers or None
