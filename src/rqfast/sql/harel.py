"""Recognizes the tables of harel, and has the statements that let its publishers reach a queue (harel.sql).

Messages in tables that a connection does not use would wait without anybody seeing them. So these cause a warning.
"""

import logging
from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from ..errors import NotTakenOver, QueueMissing, SchemaError
from .catalog import Rows, Statement
from .names import harel_prefix, queue_of, quote, table_names
from .statements import Statements

log: logging.Logger = logging.getLogger("rqfast")

# The triggers that pass harel's publishes on.
BRIDGE = ("harel_publish", "harel_group")
# The statements that add the messages of harel's tables to a queue that exists.
APPEND = ("append_locks", "append_messages", "append_heads")


class HarelTables(NamedTuple):
    """A row of the statement `harel_there`."""

    prefix: str
    is_plain: bool
    is_stub: bool

    @property
    def in_use(self) -> str:
        """A query that gives 1 if their queue holds a message."""
        table = table_names(queue_of(None, self.prefix))["messages"] if self.is_stub else tables_of(self.prefix)[0]
        return f"SELECT EXISTS(SELECT 1 FROM {quote(table)})"


def parse(rows: Rows) -> list[HarelTables]:
    """Return the result of `harel_there`."""
    return [HarelTables(str(prefix), bool(is_plain), bool(is_stub)) for prefix, is_plain, is_stub in rows]


def tables_of(prefix: str) -> tuple[str, str]:
    """Return harel's names for its messages and its groups."""
    return (f"{prefix}_transport_messages", f"{prefix}_transport_groups") if prefix else ("messages", "groups")


def prefix_of(queue: str | None) -> str | None:
    """Return the prefix of the tables that become this queue. A named queue has none."""
    return "" if queue is None else harel_prefix(queue)


def must_take_over(found: Iterable[HarelTables], queue: str | None) -> bool:
    """Return True if harel still has the tables that belong to this queue."""
    return any(one.is_plain and one.prefix == prefix_of(queue) for one in found)


def upgrade_command(prefix: str) -> str:
    """Return the command that takes over the tables with this prefix."""
    return "`rqfast schema upgrade" + (f" --queue prefix:{_shown(prefix)}`" if prefix else "`")


def unserved(found: Iterable[HarelTables], queues: Collection[str | None]) -> list[HarelTables]:
    """Return the tables whose messages reach none of these queues."""
    served = {prefix_of(queue or None) for queue in queues} - {None}
    # The tables without a prefix do not matter to the user of a named queue.
    return [one for one in found if (one.is_plain or one.prefix not in served) and (one.prefix or served)]


def warn_of_messages(prefix: str) -> None:
    """Log that these tables hold messages."""
    remedy = _how_to_use(prefix) if prefix else f"To use that queue, run {upgrade_command('')} and omit prefix="
    log.warning(
        "messages wait in %r, a table of the pure-Python transport or harel, and this connection does not serve them. "
        "%s", tables_of(prefix)[0], remedy,
    )  # fmt: skip


def check_new_queue(
    found: Sequence[HarelTables], used: Sequence[HarelTables], queue: str | None, create: bool, has_queues: bool
) -> None:
    """Check a queue that does not exist yet against harel's tables in the same database.

    Args:
        used: the tables that hold messages. Empty tables cause only a warning.
        has_queues: whether the database has other queues. The user probably means one of them, so the error for a
            missing queue must list them instead of pointing to harel's.

    Raises:
        SchemaError: harel's workers use another queue, so this would be a second one.
    """
    prefixes = [one.prefix for one in (*used, *found) if one.prefix]
    if queue is None and prefixes and (create or not has_queues):
        advice = (
            f"this database has no default queue of rqfast, but the queue of harel in {tables_of(prefixes[0])[0]!r}. "
            f'{_how_to_use(prefixes[0])}. For a queue of its own, pass a name such as queue="orders"'
        )
        if not create:
            raise QueueMissing(advice)
        if any(one.prefix for one in used):
            raise SchemaError(advice)
        log.warning("%s. The tables of harel are empty, so the default queue is created next to them", advice)
    wanted = harel_prefix(queue)
    if must_take_over(found, queue) and not create:
        raise not_taken_over(queue)
    if wanted is not None and wanted not in prefixes:
        # SQLite ignores the case of table names, but our comparisons do not.
        for prefix in prefixes:
            if prefix.lower() == wanted.lower():
                raise SchemaError(f'the tables of harel in this database begin with {prefix}: pass prefix="{prefix}"')


def not_taken_over(queue: str | None) -> NotTakenOver:
    """Return the error for a queue that is still harel's."""
    prefix = prefix_of(queue) or ""
    return NotTakenOver(
        f"the queue in {tables_of(prefix)[0]!r} belongs to the pure-Python transport or harel: stop its workers, and "
        f"run {upgrade_command(prefix)}"
    )


def trigger_name(queue: str | None, name: str = BRIDGE[0]) -> str:
    """Return the real name of a trigger of harel.sql. The first one exists while harel's publishers are allowed."""
    return table_names(queue)["state"].removesuffix("state") + name


def statements(queue: str | None, *names: str) -> list[Statement]:
    """Return these statements of harel.sql."""
    messages, groups = tables_of(prefix_of(queue) or "")
    real = {name: trigger_name(queue, name) for name in (*BRIDGE, "harel_claim")}
    real |= {"harel_messages": messages, "harel_groups": groups}
    texts = Statements(queue).render("harel.sql", real)
    return [[texts[name]] for name in names]


def stubs(queue: str | None, has_publishers: bool) -> list[Statement]:
    """Return the statements that create what remains of harel's tables."""
    return statements(queue, "messages_stub", "groups_stub", *(BRIDGE if has_publishers else ()))


def _shown(prefix: str) -> str:
    return repr(prefix)[1:-1]  # The name of a table can contain control characters.


def _how_to_use(prefix: str) -> str:
    return f'To use that queue, pass prefix="{_shown(prefix)}" (--queue prefix:{_shown(prefix)} on the command line)'
