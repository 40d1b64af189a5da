"""`rqfast peek`: show the first messages of a group."""

from ..texts.text import brief, escape_control_characters
from .common.console import Column
from .common.database import open_to_read
from .common.messages import print_messages
from .common.options import Group, Json, Limit, Payload, Queue, Url

COLUMNS = (
    Column("id", lambda message: str(message.seq), right=True),
    Column("attempts", lambda message: str(message.attempts), right=True),
    Column("rank", lambda message: str(message.rank), right=True),
    Column("published (UTC)", lambda message: brief(message.published_at)),
    Column("due (UTC)", lambda message: brief(message.due_at), narrow="drop"),
    Column("bytes", lambda message: f"{len(message.raw.encode()):,}", right=True, narrow="drop"),
    Column("payload", lambda message: message.raw, narrow="fold"),
)


def peek(
    group: Group,
    url: Url = None,
    queue: Queue = None,
    limit: Limit = 10,
    payload: Payload = False,
    json: Json = False,
) -> None:
    """Show the first messages of a group in the order in which workers get them. This does not claim them.

    Messages with a smaller rank go first. Messages of equal rank are in the order of their due times. The priority of
    the group does not change this order.
    """
    with open_to_read(url, queue) as transport:
        messages = transport.peek(group, limit)
    empty = f"Group {escape_control_characters(group)} has no messages."
    print_messages(json, payload, messages, COLUMNS, empty=empty, limit=limit)
