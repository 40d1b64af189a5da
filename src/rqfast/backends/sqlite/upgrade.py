"""Upgrades a SQLite file when a program opens it."""

import logging
from collections.abc import Sequence
from functools import partial

from ...errors import SchemaError
from ...migrations.upgrade import Upgrade
from ...sql.catalog import Rows, Statement, Tables
from ...texts.text import describe_queue
from .writer import SqliteWriter

log: logging.Logger = logging.getLogger("rqfast")


async def upgrade_file(writer: SqliteWriter, path: str, queue: str | None, others: Sequence[str | None]) -> None:
    """Upgrade `queue` last, so that the next program continues after an interruption. This needs no event loop."""

    async def read(statement: Statement) -> Rows:
        return writer.read(*statement)

    async def write(statements: Sequence[Statement]) -> None:
        writer.transaction(list(map(list, statements)))

    for one in (*others, queue):
        upgrade = Upgrade(Tables(read, write), one)
        await upgrade.check_space(path)
        try:
            await upgrade.run(partial(log.warning, "%s"))
        except SchemaError as error:
            if one == queue:
                raise
            log.warning("could not upgrade %s: %s", describe_queue(one), error)
