"""Publishes rows into user tables."""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable
from dataclasses import dataclass
from datetime import UTC, date, datetime
from typing import Any

import orjson

from .._core import MAX_EVENT_SIZE, Transaction, make_publish
from ..arguments import validation
from ..backends.base import QueueInfo
from ..errors import ConfigError, InvalidMessage
from ..sql.user_statements import name_statements
from .statements import insert
from .table import Address, Inbox, as_address

_SCALARS = (str, int, float, bool, type(None))


@dataclass(frozen=True, slots=True)
class PreparedRow:
    """A row that can be sent.

    Attributes:
        transaction: the transaction that inserts it.
        is_timed: whether it contains a time from the queue's clock.
    """

    transaction: Transaction
    is_timed: bool


def prepare_row(
    queue: QueueInfo,
    encode: Callable[[Any], str | bytes] | None,
    target: Any,
    value: Any,
    priority: Any,
    retry_after: Any,
    headers: Any,
) -> PreparedRow:
    """See `Transport.publish_to`. `encode` is the option of the transport."""
    address = as_address(target)
    inbox = address.inbox
    group = _group_of(address)
    _check_publishable(inbox)
    due: float | None = None
    queue_time: str | None = None
    if retry_after is not None:
        due = queue.now() + validation.seconds(retry_after, "retry_after")
    elif (column := _writable_column(inbox, "retry_at")) in inbox.not_null:
        # A row that is due at once has no retry time. A column that cannot be NULL gets the time of the commit.
        if column in inbox.iso_text:
            due = queue.now()
        else:
            queue_time = column
    row = _values(inbox, group, priority, due, headers)
    payload = _payload(value, encode)
    is_big = isinstance(payload, str) and _is_big_integer(payload)
    text = insert(inbox, queue.statements, list(row), inbox.roles["payload"], queue_time, is_big)
    values = orjson.dumps(list(row.values())).decode()
    statement = [text, values, payload]
    if is_big:
        statement.append(orjson.dumps([inbox.table, inbox.roles["payload"]]).decode())
    named = name_statements([statement], queue.prepare_statement, "publish_to")
    transaction = Transaction([], [], named, notifies=[table_key(queue.key, inbox.table)])
    return PreparedRow(transaction, due is not None)


def _group_of(address: Address) -> str | None:
    if not address.inbox.has("group"):
        return None
    groups = address.selection.groups
    if groups is None or len(groups) != 1:
        raise ConfigError(f"publishing needs a single group, got {address}; use inbox.group(name)")
    return groups[0]


def _check_publishable(inbox: Inbox) -> None:
    identity = inbox.roles["id"]
    if identity not in inbox.generated:
        raise ConfigError(
            f"table {inbox.table}: publishing needs an id that the database generates; declare column {identity} with "
            "Id(generated=True), or insert the row with your own SQL"
        )
    for role in ("payload", "group"):
        if inbox.roles.get(role) in inbox.generated:
            raise ConfigError(f"table {inbox.table}: column {inbox.roles[role]} ({role}) cannot be generated")


def _writable_column(inbox: Inbox, role: str) -> str | None:
    """Return the column of this role, unless the database fills it."""
    column = inbox.roles.get(role)
    return None if column in inbox.generated else column


def _values(inbox: Inbox, group: str | None, priority: Any, due: float | None, headers: Any) -> dict[str, Any]:
    row = {column: _as_scalar(inbox, column, value) for column, value in inbox.defaults.items()}
    if group is not None:
        row[inbox.roles["group"]] = group
    for role in ("priority", "attempt"):
        if (column := _writable_column(inbox, role)) is not None:
            row[column] = 0
    if priority is not None:
        row[_column(inbox, "priority", "priority")] = validation.integer(priority, "priority")
    if due is not None:
        column = _column(inbox, "retry_at", "retry_after")
        row[column] = stored_time(inbox, "retry_at", due)
    return row | _headers(inbox, headers)


def _column(inbox: Inbox, role: str, argument: str) -> str:
    column = inbox.roles.get(role)
    if column is None:
        raise InvalidMessage(f"{argument}= needs a column with the role {role} in table {inbox.table}", argument)
    return column


def _headers(inbox: Inbox, headers: Any) -> dict[str, Any]:
    if (text := validation.headers(headers)) is None:
        return {}
    headers = orjson.loads(text)  # This has no enums, which orjson cannot read safely.
    own = inbox.header_columns
    row = {own[name]: value for name, value in headers.items() if name in own}
    rest = {name: value for name, value in headers.items() if name not in own}
    if rest:
        if not inbox.has("headers"):
            name = next(iter(rest))
            raise InvalidMessage(
                f"header {name!r} needs its own column or a column with the role headers in table {inbox.table}",
                "headers",
            )
        row[inbox.roles["headers"]] = orjson.dumps(rest).decode()
    return row


def _as_scalar(inbox: Inbox, column: str, value: Any) -> Any:
    if isinstance(value, datetime | date):
        return value.isoformat()
    if not isinstance(value, _SCALARS):
        raise ConfigError(
            f"table {inbox.table}: the default of column {column} must be a type that SQLite can store, got "
            f"{type(value).__name__}"
        )
    if isinstance(value, float) and not math.isfinite(value):
        raise ConfigError(f"table {inbox.table}: the default of column {column} must be a finite number or None")
    return value


def _payload(value: Any, encode: Callable[[Any], str | bytes] | None) -> str | bytes:
    if isinstance(value, bytes | bytearray | memoryview):
        if (size := memoryview(value).nbytes) > MAX_EVENT_SIZE:
            raise InvalidMessage(f"value must have at most {MAX_EVENT_SIZE:,} bytes, got {size:,}", "value")
        return bytes(value)
    return make_publish("-", value, encode=encode).text


def _is_big_integer(text: str) -> bool:
    return text.removeprefix("-").isdigit() and not -validation.INT64 <= int(text) < validation.INT64


def to_iso8601(time: float) -> str:
    """Convert a time to ISO 8601 UTC text of a fixed length, so that texts sort like times."""
    return datetime.fromtimestamp(time, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")


def stored_time(inbox: Inbox, role: str, time: float) -> float | str:
    """Convert a time to the value for the column of this role."""
    return to_iso8601(time) if inbox.roles[role] in inbox.iso_text else time


def table_key(key: Any, table: str) -> Hashable:
    """Return the key of a user table within this process. `key` is that of a queue in the same database."""
    return ("table", *key[:2], table.lower())
