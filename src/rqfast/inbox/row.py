"""A claimed row of a user table."""

from __future__ import annotations

import threading
from codecs import BOM_UTF8
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from typing import Any

from .._core import load_json
from ..messages import Header
from .publish import stored_time
from .table import Inbox

_extension_lock = threading.Lock()


class Row:
    """A claimed row.

    Args:
        first_attempt: what the attempt column contains before the first claim.

    Attributes:
        group_id: the row's group as text (str).  "" if the table has no groups.
        group: the group as it is stored.
        attempts: how often the row was claimed (int). Always 1 if the table does not count.
        token: proves that the lease is valid. Without a token column, this is the end of the lease.
        expires_at: when the lease ends (float), in seconds on the queue's clock.
        raw: the payload as it is stored (str, bytes, or another type of SQLite).
        row: an instance of the declared class, or a dict from column to value.
        fence: a number that grows with every claim (int).
        was_interrupted: whether its previous lease has expired without a settlement.
        settled: whether the lease was already used for a settlement.
        extending: whether an extension of the lease is under way.
    """

    def __init__(
        self,
        inbox: Inbox,
        columns: Mapping[str, Any],
        token: Any,
        expires_at: float,
        fence: int,
        now: Callable[[], float],
        first_attempt: int = 0,
    ) -> None:
        roles = inbox.roles
        self.inbox: Inbox = inbox
        self._columns = columns
        self._now = now
        self.id: Any = columns[roles["id"]]
        self.group: Any = columns[roles["group"]] if inbox.has("group") else None
        self.group_id: str = "" if self.group is None else str(self.group)
        attempts = columns[roles["attempt"]] if inbox.has("attempt") else 1
        self.attempts: int = attempts - first_attempt if isinstance(attempts, int) else 1
        self.token: Any = token
        self.expires_at: float = expires_at
        self.fence: int = fence
        self.raw: Any = columns[roles["payload"]]
        self.row: Any = _build_row(inbox, columns)
        self.was_interrupted: bool = False
        self.settled: bool = False
        self.extending: bool = False

    @property
    def seq(self) -> Any:
        return self.id

    @property
    def headers(self) -> dict[str, Header]:
        found: dict[str, Header] = {}
        column = self.inbox.roles.get("headers")
        text = self._columns[column] if column is not None else None
        if text:
            try:
                parsed = load_json(text)
            except ValueError, TypeError:
                parsed = None
            if isinstance(parsed, dict):
                found.update(parsed)
        for name, own in self.inbox.header_columns.items():
            if self._columns[own] is not None:
                found[name] = self._columns[own]
        return found

    def remaining(self) -> float:
        """Return the seconds left of the lease, at least 0."""
        return max(0.0, self.expires_at - self._now())

    def start_extension(self) -> bool:
        """Start an extension of the lease. Return False if another one is under way, in any thread.

        With two at once, the end of the lease would be unknown.
        """
        with _extension_lock:
            if self.extending:
                return False
            self.extending = True
            return True

    def extend_to(self, end: float) -> None:
        self.expires_at = end
        if not self.inbox.has("token"):
            self.token = stored_time(self.inbox, "locked_until", end)

    def __repr__(self) -> str:
        return f"<Row {self.id!r} of table {self.inbox.table}, group {self.group_id!r}, attempt {self.attempts}>"


def _build_row(inbox: Inbox, columns: Mapping[str, Any]) -> Any:
    if inbox.row_class is None:
        return dict(columns)
    row: Any = object.__new__(inbox.row_class)
    for attribute, column in inbox.attributes.items():
        value = columns[column]
        if column in inbox.iso_text and isinstance(value, str):
            value = _parse_time(value)
        # This also works for frozen classes.
        object.__setattr__(row, attribute, value)
    return row


def _parse_time(text: str) -> Any:
    """Parse a time. Return other text unchanged."""
    try:
        time = datetime.fromisoformat(text)
    except ValueError:
        return text
    return time if time.tzinfo is not None else time.replace(tzinfo=UTC)


def parse_quoted(text: str | None) -> Any:
    """Parse the result of SQLite's quote(). A text follows a "t", or its hex digits follow an "h".

    A text that is not UTF-8 becomes bytes.
    """
    if text is None or text == "NULL":
        return None
    if text.startswith("t"):
        return text[1:]
    if text.startswith("'"):
        return text[1:-1].replace("''", "'")
    if text.startswith("h"):
        data = bytes.fromhex(text[1:])
        try:
            return data.decode("utf-8-sig" if data.startswith(BOM_UTF8) else "utf-16")
        except UnicodeDecodeError:
            return data.removeprefix(BOM_UTF8)
    if text.startswith(("X'", "x'")):
        return bytes.fromhex(text[2:-1])
    try:
        return int(text)
    except ValueError:
        return float(text)
