"""`rqfast delete`: delete one message."""

from __future__ import annotations

from ..texts.text import describe_queue
from .common.console import print_result
from .common.database import name_of, open_queue
from .common.exit_codes import CommandError
from .common.options import Json, MessageId, Queue, Url
from .common.text import suggest_command


def delete(seq: MessageId, url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Delete a message permanently, unless it is running. `rqfast peek` shows the ids."""
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        deleted = transport.delete(seq)
    if json or deleted:
        print_result(json, {"deleted": deleted, "seq": seq, "queue": queue or ""}, f"Deleted message {seq}.")
    if not deleted:
        raise CommandError(
            f"message {seq} of {describe_queue(queue)} is running or does not exist, nothing was deleted. "
            f"To end its lease: {suggest_command(queue, 'release', group='GROUP')}. "
            f"To delete a dead letter: {suggest_command(queue, 'dead', 'drop', str(seq))}"
        )
