"""`rqfast find`: find messages by their key or id."""

from typing import Annotated, Any

import typer

from ..messages import FoundMessage
from ..texts.text import brief, escape_control_characters
from ..transport.operating.error_kinds import headline
from .common.console import Column
from .common.database import open_to_read
from .common.exit_codes import FAILED, InvalidUsage
from .common.messages import describe_state, print_messages
from .common.options import Json, Limit, Payload, Queue, Url

COLUMNS = (
    Column("id", lambda message: str(message.seq), right=True),
    Column("group", lambda message: message.group_id, narrow="fold"),
    Column("state", describe_state),
    Column("attempts", lambda message: str(message.attempts), right=True),
    Column("published (UTC)", lambda message: brief(message.published_at)),
    Column("worker or error", lambda message: _worker_or_error(message), narrow="cut"),
    Column("payload", lambda message: message.raw, narrow="fold"),
)


def find(
    key: Annotated[
        str | None, typer.Argument(help="The key that the message was published with.", show_default=False)
    ] = None,
    seq: Annotated[int | None, typer.Option("--id", help="The id of the message, instead of its key.")] = None,
    url: Url = None,
    queue: Queue = None,
    limit: Limit = 100,
    payload: Payload = False,
    json: Json = False,
) -> None:
    """Find the messages that were published with a key, and show the state of each. Those in the queue come first.

    "waiting" means that an earlier message of the group must be handled first. Handled messages are found if the
    history is on, see `rqfast history`. The exit code is 1 if no message is found.
    """
    if (key is None) == (seq is None):
        raise InvalidUsage("pass either KEY or --id")
    with open_to_read(url, queue) as transport:
        messages = sorted(transport.find(key, limit, seq=seq), key=lambda message: message.done_at is not None)
        is_off = not messages and transport.stats().history_seconds is None
    wanted = f"the id {seq}" if key is None else f"the key {escape_control_characters(key)}"
    reason = "or handled. The history is off." if is_off else "or handled before the history begins."
    empty = f"No message has {wanted}. It was never published, or it was deleted, expired {reason}"
    more = ("state", "worker_id", "reason", "claimed_at", "done_at", "limited_by", "sleeping", "traceback", "moved_to")
    print_messages(json, payload, messages, COLUMNS, more=more, empty=empty, limit=limit)
    if not messages:
        raise typer.Exit(FAILED)


def _worker_or_error(message: FoundMessage[Any]) -> str:
    if message.worker_id and message.state != "dead":
        return message.worker_id
    return headline(message.error or message.reason)
