"""Creates, upgrades and checks the tables of a queue in SQLite."""

from __future__ import annotations

import sqlite3
from typing import Any

import orjson

from ..._core import Batch
from ...sql import Statements, harel, migrations
from ...sql.names import harel_prefix
from ..other_queues import other_queues
from .reserve import NEW, NO_LOAD, Load
from .writer import SqliteWriter


class SqliteSchema:
    """The tables of one queue."""

    def __init__(self, writer: SqliteWriter, statements: Statements, queue: str | None, create: bool) -> None:
        self._writer = writer
        self._statements = statements
        self._queue = queue
        self._create = create

    def prepare(self) -> None:
        """Create or upgrade the tables, and check that they are complete."""
        while True:
            version = migrations.stored_version(self._registry(), self._queue, self._create)
            if not migrations.needs_upgrade(version):
                break
            existing = [row[0] for row in self._writer.read(*migrations.existing_query(self._statements))]
            try:
                self._writer.transaction(
                    migrations.upgrade_statements(
                        self._statements,
                        self._queue,
                        version,
                        existing,
                        beside_old=self._has_old_workers(),
                        in_file=True,
                    ),
                    adds=NO_LOAD if self._statements.names["messages"] in existing else Load(NEW, is_queue=True),
                )
            except sqlite3.DatabaseError as error:
                if not migrations.lost_race(str(error)):
                    raise
        opening = self._statements.opening
        if not self._writer.read(opening["objects"], '["rqfast_database"]'):
            # The identity is only used if the file is loaded into a cluster.
            self._writer.transaction(migrations.identifying(self._statements))
        objects = self._writer.read(opening["objects"], orjson.dumps(migrations.expected(self._statements)).decode())
        columns = self._writer.read(opening["columns"])
        migrations.check_complete(self._statements, self._queue, (r[0] for r in objects), (r[0] for r in columns))

    def warn_of_harel(self) -> None:
        """Warn if tables of harel hold messages, and are not those of this queue."""
        prefixes = [row[0] for row in self._writer.read(self._statements.opening["harel_there"])]
        for prefix in harel.unserved(prefixes, [self._queue]):
            if self._writer.read(harel.in_use(prefix))[0][0]:
                harel.warn_of_messages(prefix)

    def create_other_queues(self, batch: Batch) -> None:
        """Create the queues that a batch publishes into. No other transport could do that in memory."""
        for queue in other_queues(batch):
            version = migrations.stored_version(self._registry(), queue, True)
            if migrations.needs_upgrade(version):
                statements = Statements(queue)
                existing = [row[0] for row in self._writer.read(*migrations.existing_query(statements))]
                self._writer.transaction(
                    migrations.upgrade_statements(statements, queue, version, existing, beside_old=False, in_file=True)
                )

    def _has_old_workers(self) -> bool:
        """Return True if legacy workers may use the queue. Its tables are older than rqfast or belong to harel."""
        names = orjson.dumps([self._statements.names["messages"]]).decode()
        return harel_prefix(self._queue) is not None or bool(
            self._writer.read(self._statements.opening["objects"], names)
        )

    def forget_statistics(self) -> None:
        """Remove the planner statistics of the queue's tables. They can cause full table scans."""
        opening = self._statements.opening
        tables = orjson.dumps(migrations.expected(self._statements)).decode()
        if (
            self._writer.read(opening["statistics_there"])[0][0]
            and self._writer.read(opening["statistics_read"], tables)[0][0]
        ):
            self._writer.transaction([[opening["statistics_delete"], tables]])
            self._writer.read(opening["statistics_reload"])

    def _registry(self) -> list[list[Any]]:
        opening = self._statements.opening
        there = self._writer.read(opening["registry_there"])[0][0]
        registry = self._writer.read(opening["registry_versions"]) if there else []
        if migrations.is_missing(registry, self._queue):
            prefixes = [row[0] for row in self._writer.read(opening["harel_there"])]
            used = [one for one in prefixes if self._writer.read(harel.in_use(one))[0][0]]
            harel.check_new_queue(prefixes, used, self._queue, self._create, bool(registry))
        return registry
