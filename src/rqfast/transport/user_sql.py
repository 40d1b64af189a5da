"""Runs your own SQL statements on the database of a transport."""

from __future__ import annotations

from typing import Any, overload

from .._core import Transaction
from ..backends.base import Query, Rows
from ..errors import InvalidMessage
from ..old_forms import is_real
from ..sql.user_statements import check_statements, name_statements, split_script
from .aio import AsyncTransport
from .sync import Transport


class Database:
    """Runs your own SQL statements on the database of a transport. `on_startup` hooks get one.

    With a sync transport, the methods need no `await`.

    Example:
        >>> with connect("queue.db") as queue:
        ...     Database(queue).execute("CREATE TABLE IF NOT EXISTS orders(number INTEGER PRIMARY KEY)")
    """

    _transport: Any

    @overload
    def __new__(cls, transport: Transport[Any]) -> BlockingDatabase: ...
    @overload
    def __new__(cls, transport: AsyncTransport[Any]) -> Database: ...
    def __new__(cls, transport: Any) -> Database:
        self = super().__new__(BlockingDatabase if is_real(transport, Transport) else cls)
        self._transport = transport
        return self

    async def execute(self, sql: str, *parameters: Any) -> None:
        """Run statements once, in one transaction.

        On a cluster, each node runs them for itself. So a statement must not use the clock or random numbers there,
        not even in a DEFAULT or in a trigger.

        Args:
            sql: a statement. Without parameters, it can be several statements separated by semicolons.
            parameters: the values for the placeholders, which are written `?`.

        Raises:
            StatementError, SchemaError: a statement failed, and nothing was changed.
            TypeError, InvalidMessage: the arguments are wrong.
        """
        transaction = self._transaction(sql, parameters)
        await self._transport._dispatcher.submit(transaction, transaction)

    async def query(self, sql: str, *parameters: Any) -> list[list[Any]]:
        """Run a read and return its rows. On rqlite, select a computed blob with `hex()`, or the server damages it."""
        rows: list[list[Any]] = await self._transport._read(self._query(sql, parameters))
        return rows

    def _transaction(self, sql: str, parameters: tuple[Any, ...]) -> Transaction:
        statements = split_script(sql)
        if not statements:
            raise InvalidMessage("sql must contain a statement", "sql")
        if parameters and len(statements) > 1:
            raise InvalidMessage("parameters need a single statement, got several", "sql")
        queue = self._transport._operations.queue
        checked = check_statements(
            [[one, *parameters] for one in statements], written=queue.is_replicated, triggers=True
        )
        return Transaction([], [], name_statements(checked, queue.prepare_statement))

    def _query(self, sql: str, parameters: tuple[Any, ...]) -> Query[list[list[Any]]]:
        [checked] = check_statements([[sql, *parameters]], "query", written=False)
        statement = self._transport._operations.queue.prepare_statement(checked)
        return Query(["query"], [statement], _with_bytes, has_blobs=True, may_be_slow=True)


def _with_bytes(results: list[Rows]) -> Rows:
    return [[bytes(value) if type(value) is list else value for value in row] for row in results[0]]


class BlockingDatabase(Database):
    """A `Database` for a sync transport."""

    def execute(self, sql: str, *parameters: Any) -> None:  # type: ignore[override]
        transaction = self._transaction(sql, parameters)
        self._transport._run(transaction, transaction)

    def query(self, sql: str, *parameters: Any) -> list[list[Any]]:  # type: ignore[override]
        rows: list[list[Any]] = self._transport._read(self._query(sql, parameters))
        return rows
