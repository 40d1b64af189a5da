"""Runs your own SQL statements on the database of a transport."""

from operator import itemgetter
from typing import Any, overload

from .._core import Transaction
from ..backends.base import Query, Rows
from ..dispatch.claims.jobs import Job
from ..errors import InvalidMessage, StatementError
from ..sql.exact_rows import decoded, encoded_query, is_select, may_have_lost_bytes, right_width
from ..sql.user_statements import check_statements, name_statements, split_script
from .aio import AsyncTransport
from .sync import Transport

MAX_WIDTHS = 1024
# The number of columns that a query had last time, by the hash of its text. A wrong number only costs a request.
_widths: dict[int, int] = {}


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
        self = super().__new__(BlockingDatabase if isinstance(transport, Transport) else cls)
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
        """Run a read and return its rows. A value is None, int, float, str or bytes, whatever its column declares."""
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

    def _query(self, sql: str, parameters: tuple[Any, ...]) -> Query[Rows] | Job[Rows]:
        [checked] = check_statements([[sql, *parameters]], "query", written=False)
        queue = self._transport._operations.queue
        statement = queue.prepare_statement(checked)
        if queue.is_replicated and is_select(statement[0]):
            return _read_exactly(*statement)
        return Query(["query"], [statement], itemgetter(0), may_be_slow=True)


def _read_exactly(query: str, *parameters: Any) -> Job[Rows]:
    """Read from rqlite. Only the database knows how many columns a query has, so a new query can need two requests."""
    width, hex_texts = _widths.get(hash(query), 1), False
    while True:
        statement = [encoded_query(query, width, hex_texts), *parameters]
        try:
            rows: Rows = yield Query(["query"], [statement], _decoded_rows, may_be_slow=True)
        except StatementError as error:
            found = right_width(error.text)
            if found is None or found == width:
                raise
            if len(_widths) >= MAX_WIDTHS:
                _widths.clear()
            width = _widths[hash(query)] = found
        else:
            if hex_texts or not may_have_lost_bytes(rows):
                return rows
            hex_texts = True


def _decoded_rows(results: list[Rows]) -> Rows:
    try:
        return [list(map(decoded, row)) for row in results[0]]
    except UnicodeDecodeError:
        text = "a text in the result is not UTF-8"
        raise StatementError(f"{text} (query); select it with CAST(.. AS BLOB)", text, "query") from None


class BlockingDatabase(Database):
    """A `Database` for a sync transport."""

    def execute(self, sql: str, *parameters: Any) -> None:  # type: ignore[override]
        transaction = self._transaction(sql, parameters)
        self._transport._run(transaction, transaction)

    def query(self, sql: str, *parameters: Any) -> list[list[Any]]:  # type: ignore[override]
        rows: list[list[Any]] = self._transport._read(self._query(sql, parameters))
        return rows
