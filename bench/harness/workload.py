"""Fill a queue with `Work`, and check that no message was lost, duplicated or out of order."""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Iterator
from contextlib import closing, contextmanager

from rqfast import connect
from rqfast.sql import Statements

from .events import Work
from .servers import Server

VISIBILITY = 600.0
# The default lease holder for hand-written clients.
HOLDER = "bench"


@contextmanager
def queue_on(server: Server) -> Iterator[str]:
    """Create a queue for one round and drop it afterwards."""
    name = "q" + uuid.uuid4().hex[:12]
    with connect(server.url, queue=name):
        pass
    yield name
    server.drop(name)


def fill(server: Server, queue: str | None, work: Work) -> None:
    """Put all messages into a queue."""
    with closing(connect(server.url, queue=queue)) as transport:
        transport.publish_many(work.rows())


def _messages_table(server: Server, queue: str | None) -> str:
    """Return the table of a queue's messages. The pure-Python transport and releases up to 0.5.0 have another name."""
    ours = Statements(queue).names["messages"]
    return ours if queue or server.query(f"SELECT 1 FROM sqlite_master WHERE name='{ours}'") else "messages"


def check_published(server: Server, queue: str | None, work: Work) -> None:
    """Fail unless the queue has each message once and in order."""
    table = _messages_table(server, queue)
    number = "event->>'number'"
    found = server.query(f'SELECT count(*), count(DISTINCT {number}), min({number}), max({number}) FROM "{table}"')[0]
    assert found == (work.messages, work.messages, 0, work.messages - 1), f"lost or doubled: {found} of {work}"
    inverted = server.query(
        f"SELECT count(*) FROM (SELECT {number} AS n, lag({number}) OVER (PARTITION BY group_id ORDER BY seq) AS p "
        f'FROM "{table}") WHERE n<=p'
    )[0]
    assert inverted == (0,), f"{inverted[0]} messages overtook another of their group"


def check_worked(
    server: Server, queue: str | None, work: Work, done: Iterable[tuple[str, int]], left: int | None = 0
) -> None:
    """Fail unless `done` has each message once, in the order of its group, and `left` remain, if that is given."""
    if left is not None:
        found = server.query(f'SELECT count(*) FROM "{_messages_table(server, queue)}"')
        assert found == [(left,)], f"{found[0][0]} messages were left, not {left}"
    of_group: dict[str, list[int]] = {}
    for group, number in done:
        of_group.setdefault(group, []).append(number)
    used = range(min(work.groups, work.messages))
    expected = {work.group(k): list(range(k, work.messages, work.groups)) for k in used}
    assert of_group == expected, "a message was lost, doubled or out of order"
