"""The table of effects. Handlers of runs add a row for each message, in the transaction of its ack.

Four rules of the checker also apply to these rows:

    lost   a message that was acknowledged with a statement has its row
    twice  a message has at most one row
    again  a message is not delivered again after its row was committed
    order  the rows of a group are in the order in which their messages were claimed
"""

from __future__ import annotations

import zlib
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

import orjson

from ..transport.sync import Transport
from ..transport.user_sql import Database
from .journal import DONE, EFFECTS, Call
from .plan import Plan
from .timelines import ObservedLease, QueueHistory

PAGE_ROWS = 10_000


class EffectTable:
    """A user table with the names of messages. It has no unique index, so a repeated effect shows as a second row."""

    def __init__(self, plan: Plan) -> None:
        self._name = f"soak_effects_{zlib.crc32(bytes(plan.folder)):08x}"

    def create(self, transport: Transport[Any]) -> None:
        Database(transport).execute(f"CREATE TABLE {self._name}(n INTEGER PRIMARY KEY, id TEXT)")

    def drop(self, transport: Transport[Any]) -> None:
        Database(transport).execute(f"DROP TABLE IF EXISTS {self._name}")

    def insert(self, events: Iterable[dict[str, Any] | None]) -> tuple[str, str]:
        """Return the statement that adds the rows of these events. The events of schedules are None and get no row."""
        names = orjson.dumps([event["id"] for event in events if event is not None]).decode()
        return f"INSERT INTO {self._name}(id) SELECT value FROM json_each(?) ORDER BY key", names

    def read(self, transport: Transport[Any]) -> list[str]:
        """Return the names in the order of their commits."""
        rows: list[list[Any]] = []
        select = f"SELECT n, id FROM {self._name} WHERE n > ? ORDER BY n LIMIT ?"
        while page := Database(transport).query(select, rows[-1][0] if rows else 0, PAGE_ROWS):
            rows += page
        return [name for _, name in rows]


def effect_violations(history: QueueHistory) -> Iterator[tuple[str, str, tuple[Call, ...]]]:
    """Check that each effect was committed once, with its ack and in order. Yield the rule, a text and the calls."""
    for table in history.calls_of(EFFECTS):
        if table.result == DONE:
            yield from _missing_effects(history, table)
            yield from _wrong_effects(history, table)


def _missing_effects(history: QueueHistory, table: Call) -> Iterator[tuple[str, str, tuple[Call, ...]]]:
    stored = set(table.effects)
    left = {held.id for call in history.calls_of("left", "dead") for held in call.held}
    for message in history.messages.values():
        if message.id in stored or message.id in left or message.is_run or not message.leases:
            continue
        # A message that is gone was removed by one of these acks, even if their results are unknown.
        acks = [one for one in message.leases[-1].settlements if one.kind == "ack" and one.may_be_applied]
        if acks and all(one.call.has_effects for one in acks):
            yield "lost", f"{message} was acknowledged without its effect", (acks[-1].call, table)


def _wrong_effects(history: QueueHistory, table: Call) -> Iterator[tuple[str, str, tuple[Call, ...]]]:
    latest: dict[str, ObservedLease] = {}
    for name, count in Counter(table.effects).items():
        message = history.messages.get(name)
        if message is None or not message.leases:
            yield "changed", f"{name} has an effect, but was never delivered", (table,)
            continue
        lease = message.leases[-1]
        if count > 1:
            yield "twice", f"{message} has {count} effects", (lease.call, table)
        if not any(one.call.has_effects and one.may_be_applied for one in lease.settlements):
            yield "again", f"{message} has an effect that was not committed with its last lease", (lease.call, table)
        before = latest.get(message.group)
        if before is not None and (lease.held.fence, lease.place) < (before.held.fence, before.place):
            text = f"group {message.group}: the effect of {before.held.id} was committed before that of {name}"
            yield "order", text, (before.call, lease.call, table)
        latest[message.group] = lease
