"""Stores the crashes of rows in a table of the queue, because a user table has no columns for them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any
from weakref import WeakKeyDictionary

import orjson

from ...inbox.row import Row
from ...transport.worker_api import WorkerApi
from ..delivery import Past

# The state of a row: it has had an outcome, it went back as a suspect, or a handler has it.
CLEAR, SUSPECT, STARTED = range(3)


class RowCrashes:
    """The crashes of the rows of one table. The statements that it returns must commit with a settlement."""

    def __init__(self, api: WorkerApi) -> None:
        self._api = api
        self._sql = api.statements.operate
        self._pasts: WeakKeyDictionary[Row, Past] = WeakKeyDictionary()

    async def pasts(self, rows: Sequence[Row]) -> dict[Any, Past]:
        """See `MessageSource.pasts`."""
        statement = [self._sql["row_pasts"], orjson.dumps(list(map(_name, rows))).decode()]
        [found] = await self._api.read(["row_pasts"], [statement])
        stored = {name: orjson.loads(text) for name, text in found if text}
        pasts = {row: _past(row, stored.get(_name(row))) for row in rows}
        self._pasts.update({row: past for row, past in pasts.items() if past.crashes})
        return {row.id: past for row, past in pasts.items()}

    def started(self, rows: Sequence[Row]) -> list[list[str]]:
        return self._save(rows, STARTED)

    def retried(self, row: Row, count: bool) -> list[list[str]]:
        return self._save([row], CLEAR, count) if row in self._pasts else []

    def unclaimed(self, row: Row) -> list[list[str]]:
        return self._save([row], SUSPECT if self._pasts[row].is_suspect else CLEAR) if row in self._pasts else []

    def finished(self, row: Row) -> list[list[str]]:
        if not self._pasts or row not in self._pasts:
            return []
        return [[self._sql["row_past_delete"], orjson.dumps([_name(row)]).decode()]]

    def _save(self, rows: Sequence[Row], state: int, failures: int = 0) -> list[list[str]]:
        values = [(_name(row), self._pasts[row].failures + failures, self._pasts[row].crashes, state) for row in rows]
        return [[self._sql["row_pasts_save"], orjson.dumps(values).decode()]]


def _name(row: Row) -> str:
    return f"{row.inbox.table}/{row.id!r}"


def _past(row: Row, stored: list[int] | None) -> Past:
    # With more attempts than the row has had, the record belongs to an earlier row with this id.
    if stored is None or (row.inbox.has("attempt") and sum(stored[:2]) >= row.attempts):
        # A table does not store which of the attempts before a first crash were failures.
        return Past(0, 1) if row.was_interrupted else Past(row.attempts - 1)
    failures, crashes, state = stored
    has_crashed = state == STARTED and row.was_interrupted
    return Past(failures, crashes + has_crashed, has_crashed or state == SUSPECT)
