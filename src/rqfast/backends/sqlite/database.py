"""Runs batches on SQLite. Each batch is one `BEGIN IMMEDIATE .. COMMIT` transaction.

It owns the connection, the lane's number and the queue's clock. It is not thread-safe. `BlockingSqliteDispatcher` calls
it under a lock, and `SqliteBackend` from a single thread.
"""

import logging
import math
import os
import sqlite3
import time
import uuid
import weakref
from collections.abc import Hashable
from contextlib import suppress
from copy import copy
from itertools import count
from typing import Any

import orjson

from ..._core import Batch, ClaimOptions, Program, Reply, ReplySummary, Request, SingleProgram, StatementTexts, merge
from ...arguments.options import TransportOptions, default_worker_id
from ...errors import (
    Closed,
    ConfigError,
    DuplicateMessage,
    Locked,
    NoResults,
    QueueMissing,
    RqfastError,
    SchemaError,
    TransactionRefused,
    Unavailable,
    Undecided,
)
from ...sql import Statements
from ..base import Query
from ..clock import QueueClock
from ..upkeep import Upkeep
from .checkpoint import copy_commits
from .clock import start_clock
from .connection import Connection
from .errors import check_writable, is_busy, is_missing, translate_error
from .files import warn_of_links
from .reader import SqliteReader, read_snapshot
from .reserve import NEW, Load, Reserve
from .schema import SqliteSchema
from .shrink import Shrinker
from .writer import SqliteWriter

log: logging.Logger = logging.getLogger("rqfast")

SYNCHRONOUS = ("OFF", "NORMAL", "FULL", "EXTRA")
# The most bytes of messages in one transaction. The transaction needs up to 25 times as much memory if they contain
# emoji, because Python then stores four bytes for each character.
MAX_BATCH_SIZE = 2 << 20
# Seconds that a batch waits for SQLite's lock in one attempt, if it has waited before or has only calls of producer
# streams. It is short, because Ctrl-C cannot interrupt that wait.
SHORT_BUSY_TIMEOUT = 0.1
# Seconds that the hourly upkeep waits for a lock. If it gets none, the next batch tries the upkeep again.
UPKEEP_BUSY_TIMEOUT = 0.05


def _drop(connections: list[Connection], shrinker: Shrinker) -> None:
    for connection in connections:
        connection.drop()
    # Stop the shrinker last, because its thread then closes a connection too. SQLite removes the write-ahead log only
    # if a closing connection is the only one (SQLite 3.50, src/wal.c, `sqlite3WalClose`). If two close at the same
    # moment, the log stays.
    shrinker.stop_soon()


class SqliteDatabase:
    """A queue in a SQLite file or in memory."""

    def __init__(self, path: str, options: TransportOptions, synchronous: str, busy_timeout: float) -> None:
        if sqlite3.sqlite_version_info < (3, 38):
            raise ConfigError(f"SQLite 3.38 or newer is needed, this Python has {sqlite3.sqlite_version}")
        self.path = path
        self.queue: str | None = options.queue
        # Identifies the queue within this process.
        self.key: Hashable = ("sqlite", object() if path == ":memory:" else path, options.queue)
        self.clock: QueueClock = QueueClock(options.clock)
        self.statements: Statements = Statements(options.queue)
        self._create = options.create
        self.busy_timeout: float = busy_timeout
        self._window = options.dedup_window
        self._decode = options.decoder
        self._worker_id = ""
        self._texts = StatementTexts(self.statements.queue, False, self.statements.operate, self.statements.operations)
        self._writer = SqliteWriter(path, self.statements, synchronous, busy_timeout)
        self._schema = SqliteSchema(self._writer, self.path, self.statements, options.queue, options.create)
        self.reserve: Reserve = self._writer.reserve
        # A database in memory has only the writer's connection. A file has one more for quick reads and one for slow
        # reads, so that the reads of claims never wait for a slow one.
        self._readers = [] if path == ":memory:" else [SqliteReader(path, busy_timeout) for _ in ("quick", "slow")]
        self._files = [one.connection for one in self._readers] + [self._writer.connection] if self._readers else []
        self._has_freed = False
        self._locked_since = math.inf
        self._finalizer = weakref.finalize(self, _drop, self._files, self._writer.shrinker)
        self._finalizer.atexit = False
        self.closed: bool = False
        # The process that has opened the queue.
        self._pid = 0
        self._lane = ""
        self._request_number = 0
        # Numbers the batches that run as a `SingleProgram`. These numbers appear only in the tokens of their claims.
        self._singles = count(1)
        # The last batch, its program and the rows of the statements so far, until its callers have their results.
        self._sent: tuple[Batch, Program | SingleProgram, list[Any]] | None = None
        self._upkeep = Upkeep(self.statements, self.clock)
        self._prune_start = ""
        self._options, self._synchronous = options, synchronous

    def again(self) -> SqliteDatabase:
        """Return the same queue with other connections, not yet open. It does not create a queue that was dropped."""
        options = copy(self._options)
        options.create = False
        return SqliteDatabase(self.path, options, self._synchronous, self.busy_timeout)

    # -- opening ------------------------------------------------------------------------------------------

    def open(self) -> None:
        """Connect, create or check the tables, start the clock, open a lane."""
        if not self._create and self.path != ":memory:" and is_missing(self.path):
            raise QueueMissing(f"there is no file {self.path}")
        check_writable(self.path)
        self._worker_id = default_worker_id()
        is_first = self._writer.connection.may_create = not self._lane
        try:
            self.closed, self._pid = False, os.getpid()
            self._schema.prepare()
            if is_first:
                self._schema.warn_of_harel()
            start_clock(self._writer, self.statements, self.clock)
            self._lane, self._request_number = self._new_lane(), 0
            self._schema.forget_statistics()
        except BaseException as error:
            self._pid = 0
            if is_first:
                self._writer.shrinker.stop()
                self._writer.connection.close()
            if isinstance(error, sqlite3.Error):
                raise self.as_error(error, "open") from error
            raise
        if is_first:
            warn_of_links(self.path)

    def refuse_nested(self) -> None:
        """Raise RqfastError if this thread is inside a read, which needs its connection."""
        for reader in self._readers:
            reader.refuse_nested()

    def close(self) -> None:
        """Close the connection for good."""
        # Shrink the file only if this client has claimed or settled. A short command that only reads or publishes would
        # otherwise remove the free pages that the workers use again and again.
        must_shrink = self._has_freed and self.is_file and not self.closed and self._pid == os.getpid()
        self.closed = True
        for reader in self._readers:
            reader.close()
        try:
            self._writer.shrinker.stop()
            if must_shrink:
                self._writer.shrinker.finish(self._writer.connection)
        finally:
            self._writer.connection.close()
        # Without the finalizer, freeing a closed queue runs no Python code. Python would ignore a KeyboardInterrupt
        # that arrives in such code. tests/contract/test_closing.py checks this.
        self._finalizer.detach()

    def drop(self) -> None:
        """Close the files from a finalizer."""
        _drop(self._files, self._writer.shrinker)

    def _new_lane(self) -> str:
        name = uuid.uuid4().hex[:16]
        self._open_writer().transaction([self.lane_statements(name)[0], *self._upkeep.at_opening(name)])
        return name

    # -- running ------------------------------------------------------------------------------------------

    def run(self, batch: Batch) -> Reply:
        """Run a batch as one transaction. Return its reply, for `resolve`.

        Raises:
            Locked: the database stayed locked. Nothing was applied.
            StatementError, SchemaError: SQLite refused. Nothing was applied.
        """
        self._open_writer()
        if self._upkeep.is_due:
            self._keep_up()
        if self.path == ":memory:":
            self._schema.create_other_queues(batch)
        since = self._locked_since if self._locked_since < batch.since else batch.since
        self._locked_since = math.inf
        # Calls that have already waited for the lock may have little time left, so they do not get all of
        # `busy_timeout` again.
        is_short = batch.stream_calls == batch.rows or time.monotonic() - since > SHORT_BUSY_TIMEOUT
        timeouts = self._lock_timeouts(since, is_short) if is_short else None
        had_line_objects = self._texts.has_line_objects
        for attempt in (1, 2, 3):
            program = batch.single(self._texts, f"{self._lane}s", next(self._singles), self._worker_id) or self.program(
                batch, self._lane, self._request_number + 1
            )
            rows: list[Any] = []
            self._sent = batch, program, rows
            try:
                self._writer.transaction(program.statements(self.clock.now()), rows, timeouts, batch)
            except sqlite3.Error as error:
                index = self._writer.statement_index
                name = program.names[index] if index >= 0 else self._writer.phase
                if attempt == 1 and index == 0 and "NOT NULL" in str(error):
                    # The lane was pruned after a day of silence, and nothing was applied.
                    self._lane, self._request_number = self.add_lane(), 0
                    continue
                if had_line_objects and not self._texts.has_line_objects and str(error).startswith("no such"):
                    # A restore has removed the objects of sql/queue/lines.sql. The next attempt creates them again.
                    had_line_objects = False
                    continue
                if is_busy(error):
                    self._locked_since = since
                    raise Locked(str(self.as_error(error, name)), since) from error
                refusal = "NOT NULL" in str(error)
                if refusal and name == "guard" and isinstance(program, Program):
                    raise TransactionRefused(self._lost_acks(program)) from None
                if refusal and name == "dedup_guard":
                    raise DuplicateMessage(self._known(batch)) from None
                raise self.as_error(error, name) from error
            break
        self._has_freed = self._has_freed or batch.new_rows < batch.rows
        copy_commits(self._writer.connection)
        return self._committed(program, rows)

    def _lock_timeouts(self, since: float, is_short: bool) -> tuple[float, float]:
        """Return how long a batch may still wait for its turn, and for SQLite's lock."""
        short = min(self.busy_timeout, SHORT_BUSY_TIMEOUT)
        left = max(short, since + self.busy_timeout - time.monotonic())
        return left, short if is_short else left

    def _committed(self, program: Program | SingleProgram, rows: list[Any]) -> Reply:
        """Return the reply to a transaction."""
        if isinstance(program, SingleProgram):
            return program.replies(rows[:-1])[0]
        self._request_number = program.requests[0].number
        return self.reply_of(program, rows[:-1])

    def reply_of(self, program: Program, slots: list[Any]) -> Reply:
        """Return the reply to the only request of a program, from the rows of its statements."""
        replies = program.replies(slots)
        if replies is None:
            raise SchemaError(f"{self.path}: the lane's row disappeared during a transaction; the database is corrupt")
        return replies[0]

    def request(self, batch: Batch, lane: str, number: int) -> Request:
        return batch.request(self._texts, lane, number, self._window, self._worker_id)

    def program(self, batch: Batch, lane: str, number: int) -> Program:
        """Return a batch's statements for this request."""
        return merge(self._texts, [self.request(batch, lane, number)])

    def lane_statements(self, lane: str) -> tuple[list[Any], list[Any]]:
        """Return the statements that open a lane and read its number."""
        queue = self.statements.queue
        opening = [queue["lane_open"], orjson.dumps([lane]).decode(), self.clock.now()]
        return opening, [self.statements.opening["lane_numbers"], opening[1]]

    def recover(self, batch: Batch) -> Reply | None:
        """Return the reply to an interrupted batch, or None if it was not applied and can run again."""
        try:
            self._open_writer().connection.run(sqlite3.Connection.rollback)
        except sqlite3.Error as error:
            raise self.as_error(error, "rollback") from error
        if self._sent is None or self._sent[0] is not batch:
            return None
        _, program, rows = self._sent
        return self._committed(program, rows) if rows[-1:] == [None] else None

    def _reread_results(self, program: Program) -> Reply | None:
        """Return the reply to a request, or None if it was not applied."""
        slots: list[list[Any] | None] = [[] for _ in program.names]
        for slot, statement in program.reread_statements():
            slots[slot] = self.read(*statement)
        replies = program.replies(slots, again=True)
        return None if replies is None else replies[0]

    # -- hubs ---------------------------------------------------------------------------------------------

    def add_lane(self) -> str:
        """Register a lane and return its name."""
        try:
            return self._new_lane()
        except sqlite3.Error as error:
            raise self.as_error(error, "lane_open") from error

    def decide(self, request: Request, waiting: Batch | None = None) -> Reply | None:
        """Return the reply to a request that a hub may have applied. None: it was not applied and never will be.

        An empty request takes its number, unless it was used. It waits for the lock as long as `waiting` may.

        Raises:
            Undecided: the database does not answer.
        """
        empty = merge(self._texts, [Request(request.lane, request.number)]).statements(self.clock.now())
        timeouts = None if waiting is None else self._lock_timeouts(waiting.since, waiting.stream_calls == waiting.rows)
        try:
            self._open_writer().transaction(empty, timeouts=timeouts)
            return None
        except sqlite3.IntegrityError:
            # The number is used. If the hub's copy took it, the lane's row has the results. If the empty request of an
            # earlier `decide` took it, there are none.
            with suppress(NoResults):
                return self._reread_results(merge(self._texts, [request]))
            return None
        except sqlite3.Error as error:
            raise Undecided(
                f"{self.path}: {error}; the hub did not answer, so this call may have taken effect"
            ) from error

    def run_together(self, requests: list[Request]) -> list[Reply]:
        """Run the requests of several lanes as one transaction. See `Backend`."""
        if self._upkeep.is_due:
            self._keep_up()
        program = merge(self._texts, requests)
        # On a nearly full volume, the follow-ups of an ack may use room that new messages may not. The hub counts all
        # as new. If that is refused, the client sends the request itself, and it can tell them apart.
        adds = Load(NEW if any(request.publish_count or request.after_claims for request in requests) else 0.0)
        self._has_freed = True
        try:
            replies = program.replies(self._open_writer().transaction(program.statements(self.clock.now()), adds=adds))
        except sqlite3.Error as error:
            raise self.as_error(error, "shared transaction") from error
        assert replies is not None
        self.clock.saw(replies[0].time)
        return replies

    def lane_numbers(self, lanes: list[str]) -> dict[str, int]:
        return dict(
            self._checked_read("lane_numbers", self.statements.opening["lane_numbers"], orjson.dumps(lanes).decode())
        )

    def _lost_acks(self, program: Program) -> set[int]:
        """Return the lost acks of a transaction."""
        rows = self._checked_read("ack_lost", self.statements.queue["ack_lost"], program.requests[0].acks)
        return set(orjson.loads(rows[0][0]))

    def _known(self, batch: Batch) -> dict[str, int]:
        """Return the known dedup ids of messages with user statements, and the seqs of their first messages."""
        rows = self._checked_read(
            "dedup_known", self.statements.queue["dedup_known"], orjson.dumps(batch.new_ids()).decode()
        )
        if not rows:
            raise Unavailable(f"{self.path}: a dedup_id expired during this call; nothing was applied, try again")
        return dict(rows)

    def _keep_up(self) -> None:
        """Run one round of the hourly upkeep. It stays due while old rows are left."""
        left = None
        try:
            self._open_writer().transaction(self._upkeep.round(self._prune_start), timeouts=(UPKEEP_BUSY_TIMEOUT,) * 2)
            self._schema.forget_statistics()
            [[left]] = self.read(*self._upkeep.left())
        except sqlite3.Error as error:
            if is_busy(error):
                return
            log.warning("%s: the hourly upkeep failed, and claims may be slow until it succeeds: %s", self.path, error)
        self._prune_start = left or ""
        if left is None:
            self._upkeep.postpone()

    def resolve(self, batch: Batch, reply: Reply) -> ReplySummary:
        outcome = batch.resolve(reply, self.clock.now(), self._decode, self.clock.now)
        self._sent = None
        self.clock.saw(outcome.t)
        return outcome

    def look(self, options: ClaimOptions) -> tuple[bool, float | None]:
        """Return whether a claim with these options would find work, and when the next blocked group is ready."""
        name, text, parameters = self.statements.look(options)
        work, ready_at, t = self._checked_read(name, text, self.clock.now(), *parameters)[0]
        self.clock.saw(t)
        return bool(work), ready_at

    def version(self) -> object:
        """Return a value that changes when another connection commits. It also changes if it cannot be read."""
        try:
            # `data_version` starts again when the connection is reopened, as after a fork. Without the count of
            # openings, an equal value could hide a commit.
            return self.read(self.statements.opening["data_version"]), self._writer.connection.openings
        except sqlite3.Error, Closed:
            # The poll that follows reports the error to the callers.
            return object()

    @property
    def is_file(self) -> bool:
        """Whether other connections can reach the database."""
        return self.path != ":memory:"

    @property
    def reads_apart(self) -> bool:
        """Whether `ask` has its own connection, so that its caller needs no lock."""
        return bool(self._readers)

    def ask(self, query: Query[Any]) -> list[list[list[Any]]]:
        """Read one state of the database. Return the rows of each statement."""
        try:
            if self._readers:
                self.refuse_nested()
                return self._readers[query.may_be_slow].ask(query.statements)
            return self._open_writer().connection.run(lambda db: read_snapshot(db, query.statements))
        except sqlite3.Error as error:
            raise self.as_error(error, query.names[0]) from error

    def _checked_read(self, name: str, text: str, *parameters: object) -> list[list[Any]]:
        """Run one read. Raise the error for the caller if it fails."""
        try:
            return self.read(text, *parameters)
        except sqlite3.Error as error:
            raise self.as_error(error, name) from error

    def read(self, text: str, *parameters: object) -> list[list[Any]]:
        return self._open_writer().read(text, *parameters)

    def _open_writer(self) -> SqliteWriter:
        if self.closed:
            raise Closed("this transport was closed")
        if self._pid != os.getpid():
            # A forked child needs its own lane and worker id, or its requests would collide with those of its parent.
            self.open()
        return self._writer

    def as_error(self, error: sqlite3.Error, doing: str) -> RqfastError:
        """Translate a SQLite error for the caller."""
        if is_busy(error):
            return Unavailable(
                f"{self.path}: locked by another program for {self.busy_timeout:g} s; nothing was applied, "
                "try again, or raise timeout= or busy_timeout="
            )
        return translate_error(error, self.path, doing)
