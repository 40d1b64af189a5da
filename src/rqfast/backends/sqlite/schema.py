"""Creates, upgrades and checks the tables of a queue in SQLite."""

import sqlite3
from contextlib import suppress
from dataclasses import dataclass

import orjson

from ..._core import Batch
from ...sql import Statements, harel, registry
from ...sql.definitions import required_names
from ..other_queues import other_queues
from .reserve import NEW, Load
from .writer import SqliteWriter


@dataclass
class SqliteSchema:
    """The tables of one queue."""

    writer: SqliteWriter
    path: str
    statements: Statements
    queue: str | None
    create: bool

    def prepare(self) -> None:
        """Create or upgrade the tables, and check that they are complete."""
        opening, name = self.statements.opening, self.queue or ""
        versions, found = self._versions(), self._harel_tables()
        if name not in versions:
            used = [one for one in found if self.writer.read(one.in_use)[0][0]]
            harel.check_new_queue(found, used, self.queue, self.create, bool(versions))
        old = [queue or None for queue, version in versions.items() if registry.needs_upgrade(version)]
        if self.queue in old or (self.create and harel.must_take_over(found, self.queue)):
            from .upgrade import upgrade_file

            others = [queue for queue in old if queue != self.queue] if self.queue in old else []
            with suppress(StopIteration):
                upgrade_file(self.writer, self.path, self.queue, others).send(None)
            versions = self._versions()
        elif name not in versions and self.create:
            self._create_tables(self.statements, self.queue)
            versions = self._versions()
        registry.check_version(versions, self.queue)
        if not self.writer.read(opening["objects"], '["rqfast_database"]'):
            # The identity is only used if the file is loaded into a cluster.
            self.writer.transaction(registry.identifying(self.statements))
        objects = self.writer.read(opening["objects"], orjson.dumps(required_names(self.statements)).decode())
        registry.check_complete(self.statements, self.queue, (row[0] for row in objects))

    def warn_of_harel(self) -> None:
        """Warn if tables of harel hold messages, and are not those of this queue."""
        for one in harel.unserved(self._harel_tables(), [self.queue]):
            if self.writer.read(one.in_use)[0][0]:
                harel.warn_of_messages(one.prefix)

    def create_other_queues(self, batch: Batch) -> None:
        """Create the queues that a batch publishes into. No other transport could do that in memory."""
        for queue in other_queues(batch):
            if (queue or "") not in self._versions():
                self._create_tables(Statements(queue), queue)

    def _create_tables(self, statements: Statements, queue: str | None) -> None:
        try:
            made = registry.creating(statements, queue)
            self.writer.transaction(list(map(list, made)), adds=Load(NEW, is_queue=True))
        except sqlite3.DatabaseError as error:
            if not registry.lost_race(error):
                raise

    def forget_statistics(self) -> None:
        """Remove the planner statistics of the queue's tables. They can cause full table scans."""
        opening = self.statements.opening
        tables = orjson.dumps(required_names(self.statements)).decode()
        if (
            self.writer.read(opening["statistics_there"])[0][0]
            and self.writer.read(opening["statistics_read"], tables)[0][0]
        ):
            self.writer.transaction([[opening["statistics_delete"], tables]])
            self.writer.read(opening["statistics_reload"])

    def _harel_tables(self) -> list[harel.HarelTables]:
        return harel.parse(self.writer.read(self.statements.opening["harel_there"]))

    def _versions(self) -> dict[str, int]:
        opening = self.statements.opening
        there = self.writer.read(opening["registry_there"])[0][0]
        return {row[0]: row[1] for row in self.writer.read(opening["registry_read"])} if there else {}
