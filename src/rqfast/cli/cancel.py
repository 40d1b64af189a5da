"""`rqfast cancel`: delete the waiting messages with a key."""

from __future__ import annotations

from typing import Annotated

import typer

from ..texts.text import count
from .common.console import print_result
from .common.database import name_of, open_queue
from .common.options import Json, Queue, Url


def cancel(
    key: Annotated[str, typer.Argument(help="The key that the messages were published with.", show_default=False)],
    url: Url = None,
    queue: Queue = None,
    json: Json = False,
) -> None:
    """Delete all messages with a key permanently, except running ones and dead letters. `rqfast find` shows them."""
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        cancelled = transport.cancel(key)
    print_result(json, {"cancelled": cancelled, "queue": queue or ""}, f"Deleted {count(cancelled, 'message')}.")
