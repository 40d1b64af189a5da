"""`rqfast dead`: list, show, redrive or drop dead letters."""

from collections.abc import Collection, Iterator
from functools import partial
from itertools import islice
from typing import Annotated, Any, TypeAlias

import typer

from ...messages import DeadLetter
from ...texts.text import count, describe_queue, timestamp
from ...transport.operating.error_kinds import ErrorKind, group_by_error, kind_of
from ...transport.operating.operator_api import OperatorApi
from ...transport.sync import Transport
from ..common.console import Column, json_line, print_error, print_facts, print_list, print_result, print_text
from ..common.database import name_of, open_queue, open_to_read
from ..common.dead_letters import COLUMNS, redriven
from ..common.exit_codes import CommandError, InvalidUsage
from ..common.messages import fields
from ..common.options import Json, Limit, MessageId, Payload, Prefix, Queue, Url, Yes, is_given, mark_default
from ..common.progress import Bar, progress_of
from ..common.text import all_of, confirm_or_exit, describe_target, suggest_command
from .export import write_lines

PAYLOAD = Column("payload", lambda letter: letter.raw, narrow="fold")
ERROR_COLUMNS = (
    Column("dead letters", lambda kind: f"{kind.count:,}", right=True),
    Column("groups", lambda kind: f"{len(kind.groups):,}", right=True),
    Column("newest id", lambda kind: str(kind.seq), right=True),
    Column("error", lambda kind: kind.text if kind.varies else kind.example, narrow="fold"),
)
# The names of fields where those for people and for JSON differ.
TITLES = {
    "seq": "id", "group_id": "group", "raw": "payload", "header_names": "headers",
    "steps": "finished steps", "died_at": "died (UTC)", "published_at": "published (UTC)", "due_at": "due (UTC)",
}  # fmt: skip
# How many dead letters are read or deleted at a time.
PAGE = 1000
# An error lists at most this many ids.
MAX_LISTED = 20

Ids: TypeAlias = Annotated[
    list[int] | None, typer.Argument(help="Ids of the dead letters.", metavar="ID", show_default=False)
]
OfGroup: TypeAlias = Annotated[str | None, typer.Option("--group", help="Only dead letters of this group.")]
Like: TypeAlias = Annotated[
    int | None, typer.Option("--like", min=1, help="Only dead letters with the same error as this one.", metavar="ID")
]
All: TypeAlias = Annotated[bool, typer.Option("--all", help="All dead letters of the queue.")]

dead = typer.Typer(name="dead", help="List, show, redrive or drop dead letters.", no_args_is_help=True)


@dead.command("list")
def list_dead(
    context: typer.Context,
    url: Url = None,
    queue: Queue = None,
    group: OfGroup = None,
    like: Like = None,
    limit: Annotated[
        int, typer.Option(min=1, callback=mark_default, help="Maximum number of rows. Without it, --export writes all.")
    ] = 100,
    after: Annotated[int, typer.Option(help="List in the order of the ids, and start after this id.")] = 0,
    json: Json = False,
    prefix: Prefix = None,
    newest: Annotated[bool, typer.Option("--newest", help="List the newest first, also with --json.")] = False,
    before: Annotated[
        int | None, typer.Option(min=1, help="List those that died before this one.", metavar="ID")
    ] = None,
    payload: Payload = False,
    export: Annotated[
        bool, typer.Option("--export", help="Write them with their payloads, for `rqfast publish --file`.")
    ] = False,
) -> None:
    """List dead letters with the time and the reason, the newest first.

    With --json, --export or --after, they come in the order of their ids. --export refuses dead letters with finished
    steps, because a published copy would run them again.
    """
    _check_groups(group, prefix)
    newest = newest or before is not None
    if newest and is_given(context, "after"):
        raise InvalidUsage("--after cannot be combined with --newest or --before")
    newest = newest or not (json or export or is_given(context, "after"))
    most = None if export and not is_given(context, "limit") else limit
    with open_to_read(url, queue) as transport:
        kind = _kind(transport, like)
        last = None if before is None else _letter(transport, before)
        size = min(PAGE, most) if most and kind is None else PAGE
        read = _read(transport, after, last, newest, group_id=group, prefix=prefix, limit=size)
        found = islice((letter for letter in read if kind is None or kind_of(letter) == kind), most)
        if export:
            write_lines(found, name_of(transport))
            return
        letters = list(found)
    more = f"{'--before' if newest else '--after'} {letters[-1].seq} or --limit" if letters else ""
    columns = (*COLUMNS, PAYLOAD) if payload else COLUMNS
    as_json = partial(as_fields, payload=payload)
    print_list(json, letters, as_json, columns, empty="No dead letters.", limit=limit, more=more)


def _read(
    transport: Transport[Any], after: int, before: DeadLetter[Any] | None, newest: bool, **options: Any
) -> Iterator[DeadLetter[Any]]:
    while page := transport.dead_letters(after=after, before=before, newest_first=newest, **options):
        yield from page
        after, before = (0, page[-1]) if newest else (page[-1].seq, None)


@dead.command("errors")
def list_errors(
    url: Url = None,
    queue: Queue = None,
    group: OfGroup = None,
    limit: Limit = 100,
    json: Json = False,
    prefix: Prefix = None,
) -> None:
    """Count the dead letters by error, the most frequent one first.

    To list, redrive or drop the dead letters of a row, pass its id to --like.
    """
    _check_groups(group, prefix)
    with open_to_read(url, queue) as transport:
        kinds = group_by_error(OperatorApi(transport).summaries(group, prefix))
    print_list(json, kinds[:limit], _error_fields, ERROR_COLUMNS, empty="No dead letters.", limit=limit, more="--limit")


def _error_fields(kind: ErrorKind) -> dict[str, Any]:
    newest = {"seq": kind.seq, "died_at": kind.last_at, "example": kind.example}
    return {"error": kind.text, "count": kind.count, "groups": len(kind.groups)} | newest


@dead.command("show")
def show_dead(
    seq: MessageId,
    url: Url = None,
    queue: Queue = None,
    payload: Payload = False,
    json: Json = False,
) -> None:
    """Show all details of a dead letter, including the traceback of its handler."""
    with open_to_read(url, queue) as transport:
        values = as_fields(_letter(transport, seq), payload)
    if json:
        json_line(values)
        return
    rows = values | {name: timestamp(values[name]) for name in ("published_at", "due_at", "died_at")}
    error, traceback = rows.pop("error"), rows.pop("traceback")
    rows["steps"] = ", ".join(values["steps"])
    rows.pop("headers", None)
    headers = [f"{name}: {value}" for name, value in values.get("headers", {}).items()]
    rows["header_names"] = ", ".join(headers if payload else values["header_names"])
    print_facts({TITLES.get(name, name): str(value) for name, value in rows.items() if value not in ("", None)})
    for text in filter(None, (error, traceback)):
        print_text(f"\n{text}")


@dead.command("redrive")
def redrive_dead(
    seqs: Ids = None,
    url: Url = None,
    queue: Queue = None,
    group: OfGroup = None,
    like: Like = None,
    everything: All = False,
    limit: Annotated[int | None, typer.Option(min=1, help="Maximum number, lowest ids first.")] = None,
    json: Json = False,
    prefix: Prefix = None,
) -> None:
    """Move dead letters back to the queue. They return to their old places and start again with 0 attempts."""
    _require_selection(seqs, group, prefix, like, everything)
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        found = _existing(transport, seqs or (), group)
        chosen = _matching(transport, group, prefix, _kind(transport, like)) if like or prefix else seqs or None
        with progress_of(transport, "Redriving", "dead letter", lambda: transport.stats().dead, "left"):
            if like is None or chosen is None:
                done = transport.redrive(group, seqs=chosen, limit=limit)
            else:
                done = sum(transport.redrive(seqs=part) for part in _example_last(transport, like, chosen[:limit]))
    print_result(json, {"redriven": done, "queue": queue or ""}, redriven(done))
    _require_all(seqs, found)


@dead.command("drop")
def drop_dead(
    seqs: Ids = None,
    url: Url = None,
    queue: Queue = None,
    group: OfGroup = None,
    like: Like = None,
    everything: All = False,
    yes: Yes = False,
    json: Json = False,
    prefix: Prefix = None,
) -> None:
    """Delete dead letters permanently. Asks for confirmation."""
    _require_selection(seqs, group, prefix, like, everything)
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        found = _existing(transport, seqs or (), group)
        kind = _kind(transport, like)
        # Only these are deleted, even if more arrive before the answer.
        chosen = sorted(found) if seqs else _matching(transport, group, prefix, kind)
        # The example goes last, so that an interrupted command can be repeated.
        chosen.sort(key=lambda seq: seq == like)
        number = (count if seqs or kind else all_of)(len(chosen), "dead letter")
        where = describe_target(group, queue) + (f" in the groups {prefix}*" if prefix else "")
        question = f"Permanently delete {number} of {where}" + (f' with the error "{kind}"?' if kind else "?")
        done = _drop(transport, chosen) if confirm_or_exit(lambda: question if chosen else "", yes) else 0
    print_result(json, {"dropped": done, "queue": queue or ""}, f"Deleted {count(done, 'dead letter')}.")
    _require_all(seqs, found)


def as_fields(letter: DeadLetter[Any], payload: bool = False) -> dict[str, Any]:
    """Return a dead letter for JSON."""
    first = {name: getattr(letter, name) for name in ("seq", "group_id", "reason", "died_at", "error")}
    return first | fields(letter, payload) | {"traceback": letter.traceback}


def _check_groups(group: str | None, prefix: str | None) -> None:
    if group is not None and prefix is not None:
        raise InvalidUsage("pass either --group or --prefix")


def _require_selection(
    seqs: list[int] | None, group: str | None, prefix: str | None, like: int | None, everything: bool
) -> None:
    _check_groups(group, prefix)
    if prefix is not None and (seqs or everything):
        raise InvalidUsage("--prefix cannot be combined with ids or --all")
    if like is not None and (seqs or everything):
        raise InvalidUsage("--like cannot be combined with ids or --all")
    if like is None and everything + bool(seqs or prefix or group is not None) != 1:
        raise InvalidUsage("pass ids, --group or --all")


def _require_all(seqs: list[int] | None, found: set[int]) -> None:
    """Raise an error if some of the ids that the user passed are not dead letters."""
    missing = sorted(set(seqs or ()) - found)
    if missing:
        ids = ", ".join(map(str, missing[:MAX_LISTED])) + (", …" if len(missing) > MAX_LISTED else "")
        raise CommandError(f"{count(len(missing), 'dead letter does', 'dead letters do')} not exist: {ids}")


def _existing(transport: Transport[Any], seqs: Collection[int], group: str | None) -> set[int]:
    """Return the ids that are dead letters, and belong to the group if there is one."""
    left, found = sorted(set(seqs)), set[int]()
    while left:
        letters = transport.dead_letters(group, limit=min(len(left), PAGE), after=left[0] - 1)
        found.update(letter.seq for letter in letters)
        left = [seq for seq in left if seq > letters[-1].seq] if letters else []
    return found.intersection(seqs)


def _letter(transport: Transport[Any], seq: int) -> DeadLetter[Any]:
    letters = transport.dead_letters(limit=1, after=seq - 1)
    if not letters or letters[0].seq != seq:
        queue = name_of(transport)
        command = suggest_command(queue, "dead", "list")
        raise CommandError(f"{describe_queue(queue)} has no dead letter {seq}. To list them: {command}")
    return letters[0]


def _kind(transport: Transport[Any], like: int | None) -> str | None:
    return None if like is None else kind_of(_letter(transport, like))


def _matching(transport: Transport[Any], group: str | None, prefix: str | None, kind: str | None) -> list[int]:
    return sorted(letter.seq for letter in OperatorApi(transport).summaries(group, prefix, kind))


def _example_last(transport: Transport[Any], like: int, seqs: list[int]) -> tuple[list[int], list[int]]:
    """Split ids into those of other groups, and those of the example's group. A repeated command needs the example."""
    own = set(_matching(transport, _letter(transport, like).group_id, None, None))
    return [seq for seq in seqs if seq not in own], [seq for seq in seqs if seq in own]


def _drop(transport: Transport[Any], seqs: list[int]) -> int:
    done = 0
    with Bar("Deleting", len(seqs), "dead letters") as bar:
        try:
            for start in range(0, len(seqs), PAGE):
                done += transport.drop_dead_letters(seqs[start : start + PAGE])
                bar.show(done)
        except KeyboardInterrupt:
            print_error(f"interrupted; {count(done, 'dead letter was', 'dead letters were')} deleted")
            raise
    return done
