"""Runs batches on SQLite. Each batch is one `BEGIN IMMEDIATE .. COMMIT` transaction.

It owns the connection, the lane's number and the queue's clock. It is not thread-safe. `BlockingSqliteDispatcher` calls
it under a lock, and `SqliteBackend` from a single thread.
"""

from __future__ import annotations

import logging
import math
import os
import sqlite3
import time
import uuid
import weakref
from collections.abc import Hashable
from contextlib import suppress
from functools import partial
from itertools import count
from operator import call
from typing import Any

import orjson

from ..._core import Batch, Program, Reply, ReplySummary, Request, SingleProgram, StatementTexts, merge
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
from ...options import TransportOptions, default_worker_id
from ...sql import Statements, migrations
from ...sql.names import harel_prefix
from ..base import Query
from ..clock import (
    IDLE_THRESHOLD,
    JUMP_THRESHOLD,
    OBSERVE_SECONDS,
    QueueClock,
    Reading,
    boot_clock,
    log_refused,
    needs_jump,
    time_from_boot,
)
from ..other_queues import other_queues
from ..upkeep import Upkeep
from .connection import Connection
from .errors import check_writable, is_busy, is_full, is_missing, translate_error
from .files import warn_of_links
from .reader import SqliteReader, read_snapshot
from .reserve import FOLLOW_UP, NEW, NO_LOAD, Load, Reserve, Steps
from .shrink import Shrinker
from .space import INCREMENTAL, MB, empty_log, pragma

log: logging.Logger = logging.getLogger("rqfast")

SYNCHRONOUS = ("OFF", "NORMAL", "FULL", "EXTRA")
# The bytes of messages in one transaction. It needs up to 25 times as much memory, if Python stores text with emoji.
MAX_BATCH_SIZE = 2 << 20
# How long a repeated batch or one of streams waits for a lock at once, in seconds. Ctrl-C cannot end the wait.
SHORT_BUSY_TIMEOUT = 0.1
# The same for the upkeep. The next batch tries it again.
UPKEEP_BUSY_TIMEOUT = 0.05
# SQLite cuts a larger write-ahead log to this size when it starts again at its beginning.
MAX_LOG = 64 * MB


def _checkpoint_pages(synchronous: str) -> int:
    """Return after how many pages SQLite copies the write-ahead log into the file."""
    # With NORMAL, it waits for the disk only then. Its default of 1,000 pages is reached after about 150 claims.
    return 4000 if synchronous == "NORMAL" else 1000


def _prepare(is_file: bool, synchronous: str, busy_timeout: float, db: sqlite3.Connection) -> None:
    """Set up a connection for writes."""
    # Switching to WAL needs an exclusive lock, and SQLite does not wait for it.
    give_up = time.monotonic() + busy_timeout
    while True:
        try:
            if is_file and not pragma(db, "page_count"):
                # Only a new file gets this setting. Any other may belong to the user's application.
                db.execute(f"PRAGMA auto_vacuum={INCREMENTAL}")
            db.execute("PRAGMA journal_mode=WAL").fetchall()
            break
        except sqlite3.Error as error:
            if not is_busy(error) or time.monotonic() > give_up:
                raise
            time.sleep(0.01)
    db.execute(f"PRAGMA synchronous={synchronous}")
    db.execute(f"PRAGMA wal_autocheckpoint={_checkpoint_pages(synchronous)}").fetchall()
    db.execute(f"PRAGMA journal_size_limit={MAX_LOG}").fetchall()
    if pragma(db, "auto_vacuum") == INCREMENTAL and pragma(db, "secure_delete"):
        # Some builds of SQLite overwrite free pages. In such a file, that makes claims of large events a fifth slower.
        db.execute("PRAGMA secure_delete=FAST").fetchall()
    # Keep temporary data in memory, so that a killed process leaves no files behind.
    db.execute("PRAGMA temp_store=MEMORY")


def _drop(connections: list[Connection], shrinker: Shrinker) -> None:
    for connection in connections:
        connection.drop()
    # If two connections close at the same moment, neither removes the log.
    shrinker.stop_soon()


def _commit(db: sqlite3.Connection, rows: list[Any]) -> None:
    # No signal can interrupt this C code. So after a Ctrl-C, the None shows that the commit took effect.
    rows.extend(map(call, (db.commit,)))


def _load(adds: Batch | Load) -> Load:
    """Return what a transaction adds."""
    if isinstance(adds, Load):
        return adds
    share = NEW if adds.new_rows else FOLLOW_UP if adds.adds_messages else 0.0
    return Load(share, adds.size, adds.rows, adds.new_rows == adds.rows)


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
        self._writer = Connection(path, busy_timeout, partial(_prepare, self.is_file, synchronous, busy_timeout))
        # A database in memory has one connection.
        # Else slow reads have their own, so that the reads of claims never wait for them.
        self._readers = [] if path == ":memory:" else [SqliteReader(path, busy_timeout) for _ in ("quick", "slow")]
        self._files = [*(reader.connection for reader in self._readers), self._writer] if self._readers else []
        self.reserve: Reserve = Reserve(path, self.statements)
        # The log ends with a whole transaction, so it gets a little longer than SQLite's limit.
        self._shrinker = Shrinker(path, _checkpoint_pages(synchronous) * 5000)
        self._has_freed = False
        self._locked_since = math.inf
        self._finalizer = weakref.finalize(self, _drop, self._files, self._shrinker)
        self._finalizer.atexit = False
        self.closed: bool = False
        # The process that has opened the queue.
        self._pid = 0
        self._statement_index = -1
        self._phase = "begin"
        self._lane = ""
        self._request_number = 0
        # The names and numbers of single calls are only in the tokens of their claims.
        self._singles = count(1)
        # The last batch, its program and the rows of the statements so far, until its callers have their results.
        self._sent: tuple[Batch, Program | SingleProgram, list[Any]] | None = None
        self._upkeep = Upkeep(self.statements, self.clock)
        self._prune_start = ""

    # -- opening ------------------------------------------------------------------------------------------

    def open(self) -> None:
        """Connect, create or check the tables, start the clock, open a lane."""
        if not self._create and self.path != ":memory:" and is_missing(self.path):
            raise QueueMissing(f"there is no file {self.path}")
        check_writable(self.path)
        self._worker_id = default_worker_id()
        is_first = self._writer.may_create = not self._lane
        try:
            self.closed, self._pid = False, os.getpid()
            self._open_queue()
        except BaseException as error:
            self._pid = 0
            if is_first:
                self._shrinker.stop()
                self._writer.close()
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
        # A short command that only reads or publishes must not take the pages that the workers use again and again.
        must_shrink = self._has_freed and self.is_file and not self.closed and self._pid == os.getpid()
        self.closed = True
        for reader in self._readers:
            reader.close()
        try:
            self._shrinker.stop()
            if must_shrink:
                self._shrinker.finish(self._writer)
        finally:
            self._writer.close()
        # Once the queue is closed, freeing it must run no Python code.
        self._finalizer.detach()

    def drop(self) -> None:
        """Close the files from a finalizer."""
        _drop(self._files, self._shrinker)

    def _open_queue(self) -> None:
        while True:
            version = migrations.stored_version(self._registry(), self.queue, self._create)
            if not migrations.needs_upgrade(version):
                break
            existing = [row[0] for row in self.read(*migrations.existing_query(self.statements))]
            try:
                self._transaction(
                    migrations.upgrade_statements(
                        self.statements, self.queue, version, existing, beside_old=self._has_old_workers(), in_file=True
                    ),
                    adds=NO_LOAD if self.statements.names["messages"] in existing else Load(NEW, is_queue=True),
                )
            except sqlite3.DatabaseError as error:
                if not migrations.lost_race(str(error)):
                    raise
        opening = self.statements.opening
        if not self.read(opening["objects"], '["rqfast_database"]'):
            # The identity is only used if the file is loaded into a cluster.
            self._transaction(migrations.identifying(self.statements))
        objects = self.read(opening["objects"], orjson.dumps(migrations.expected(self.statements)).decode())
        columns = self.read(opening["columns"])
        migrations.check_complete(self.statements, self.queue, (r[0] for r in objects), (r[0] for r in columns))
        self._start_clock()
        self._lane, self._request_number = self._new_lane(), 0
        self._forget_statistics()

    def _create_other_queues(self, batch: Batch) -> None:
        """Create the queues that a batch publishes into. No other transport could do that in memory."""
        for queue in other_queues(batch):
            version = migrations.stored_version(self._registry(), queue, True)
            if migrations.needs_upgrade(version):
                statements = Statements(queue)
                existing = [row[0] for row in self.read(*migrations.existing_query(statements))]
                self._transaction(
                    migrations.upgrade_statements(statements, queue, version, existing, beside_old=False, in_file=True)
                )

    def _has_old_workers(self) -> bool:
        """Return True if legacy workers may use the queue. Its tables are older than rqfast or belong to harel."""
        names = orjson.dumps([self.statements.names["messages"]]).decode()
        return harel_prefix(self.queue) is not None or bool(self.read(self.statements.opening["objects"], names))

    def _forget_statistics(self) -> None:
        """Remove the planner statistics of the queue's tables. They can cause full table scans."""
        opening = self.statements.opening
        tables = orjson.dumps(migrations.expected(self.statements)).decode()
        if self.read(opening["statistics_there"])[0][0] and self.read(opening["statistics_read"], tables)[0][0]:
            self._transaction([[opening["statistics_delete"], tables]])
            self.read(opening["statistics_reload"])

    def _registry(self) -> list[list[Any]]:
        opening = self.statements.opening
        there = self.read(opening["registry_there"])[0][0]
        registry = self.read(opening["registry_versions"]) if there else []
        if migrations.is_missing(registry, self.queue):
            prefixes = [row[0] for row in self.read(opening["harel_there"])]
            used = [one for one in prefixes if self.read(migrations.harel_in_use(one))[0][0]]
            migrations.check_harel(prefixes, used, self.queue, self._create)
        return registry

    def _start_clock(self) -> None:
        if self.clock.source is not None:
            return
        reading, wall, boot = self._read_clock(), time.time(), boot_clock()
        start = time_from_boot(reading, boot) or 0.0
        # If the wall clock was wrong at boot and was corrected later, an idle queue follows it.
        is_idle = reading.t > 0.0 and start - reading.t > IDLE_THRESHOLD
        # Without any anchor, clients may be running that set none. After a reboot, no client is left.
        if reading.boot is None or (is_idle and wall - start > JUMP_THRESHOLD):
            start, boot = max(start, self._advance_clock(reading, wall)), boot_clock()
        elif not start:
            start = max(reading.t, wall)
        self._transaction([[self.statements.opening["boot_anchor"], boot[0], start - boot[1], reading.boot_t]])
        self.clock.saw(time_from_boot(self._read_clock(), boot_clock()) or start)

    def _advance_clock(self, reading: Reading, wall: float) -> float:
        """Move t past the time without clients. Return the time to start from."""
        if not needs_jump(reading, wall):
            return max(reading.t, wall)
        if reading.held:
            time.sleep(OBSERVE_SECONDS)
            wall += OBSERVE_SECONDS
        self._transaction([[self.statements.opening["clock_jump"], reading.t, wall, int(reading.held)]])
        now = self._read_clock().t
        if wall - now > JUMP_THRESHOLD:
            log_refused(wall - now, "this machine")
        return now

    def _read_clock(self) -> Reading:
        t, boot, boot_t, held = self.read(self.statements.opening["clock"])[0]
        return Reading(float(t), boot, boot_t, bool(held))

    def _new_lane(self) -> str:
        name = uuid.uuid4().hex[:16]
        self._transaction([self.lane_statements(name)[0], *self._upkeep.at_opening(name)])
        return name

    # -- running ------------------------------------------------------------------------------------------

    def run(self, batch: Batch) -> Reply:
        """Run a batch as one transaction. Return its reply, for `resolve`.

        Raises:
            Locked: the database stayed locked. Nothing was applied.
            StatementError, SchemaError: SQLite refused. Nothing was applied.
        """
        self._connection()
        self._keep_up()
        if self.path == ":memory:":
            self._create_other_queues(batch)
        since, self._locked_since = min(batch.since, self._locked_since), math.inf
        # Calls that have waited already may have little time left.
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
                self._transaction(program.statements(self.clock.now()), rows, timeouts, batch)
            except sqlite3.Error as error:
                name = program.names[self._statement_index] if self._statement_index >= 0 else self._phase
                if attempt == 1 and self._statement_index == 0 and "NOT NULL" in str(error):
                    # The lane was pruned after a day of silence, and nothing was applied.
                    self._lane, self._request_number = self.add_lane(), 0
                    continue
                if had_line_objects and not self._texts.has_line_objects and str(error).startswith("no such"):
                    # A restore has removed them. The next program creates them again.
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
        return self._committed(program, rows)

    def _lock_timeouts(self, since: float, is_short: bool) -> tuple[float, float]:
        """Return how long a batch may still wait for its turn, and for SQLite's lock."""
        short = min(self.busy_timeout, SHORT_BUSY_TIMEOUT)
        left = max(short, since + self.busy_timeout - time.monotonic())
        return left, short if is_short else left

    def _committed(self, program: Program | SingleProgram, rows: list[Any]) -> Reply:
        """Return the reply to a transaction."""
        if isinstance(program, Program):
            self._request_number = program.requests[0].number
        return self.reply_of(program, rows[:-1])

    def reply_of(self, program: Program | SingleProgram, slots: list[Any]) -> Reply:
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
            self._connection().run(sqlite3.Connection.rollback)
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
            self._transaction(empty, timeouts=timeouts)
            return None
        except sqlite3.IntegrityError:
            # An earlier call of this method may have taken the number.
            with suppress(NoResults):
                return self._reread_results(merge(self._texts, [request]))
            return None
        except sqlite3.Error as error:
            raise Undecided(
                f"{self.path}: {error}; the hub did not answer, so this call may have taken effect"
            ) from error

    def run_together(self, requests: list[Request]) -> list[Reply]:
        """Run the requests of several lanes as one transaction. See `Backend`."""
        self._keep_up()
        program = merge(self._texts, requests)
        # A refused request goes back to its client, which can tell new messages from follow-ups.
        adds = Load(NEW if any(request.publish_count or request.after_claims for request in requests) else 0.0)
        self._has_freed = True
        try:
            replies = program.replies(self._transaction(program.statements(self.clock.now()), adds=adds))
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
        """Run one round of the hourly upkeep if it is due. It stays due while old rows are left."""
        if not self._upkeep.is_due:
            return
        left = None
        try:
            self._transaction(self._upkeep.round(self._prune_start), timeouts=(UPKEEP_BUSY_TIMEOUT,) * 2)
            self._forget_statistics()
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

    def look(self, min_priority: int, only: tuple[str, str] | None = None) -> tuple[bool, float | None]:
        """Return whether a claim (of these groups only) would find work, and when the next blocked group is ready."""
        name, text, parameters = self.statements.look(min_priority, only)
        work, ready_at, t = self._checked_read(name, text, self.clock.now(), *parameters)[0]
        self.clock.saw(t)
        return bool(work), ready_at

    def version(self) -> object:
        """Return a value that changes when another connection commits. It also changes if it cannot be read."""
        try:
            # Each opening, as after a fork, counts from the start.
            return self.read(self.statements.opening["data_version"]), self._writer.openings
        except (sqlite3.Error, Closed):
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
            return self._connection().run(lambda db: read_snapshot(db, query.statements))
        except sqlite3.Error as error:
            raise self.as_error(error, query.names[0]) from error

    def _checked_read(self, name: str, text: str, *parameters: object) -> list[list[Any]]:
        """Run one read. Raise the error for the caller if it fails."""
        try:
            return self.read(text, *parameters)
        except sqlite3.Error as error:
            raise self.as_error(error, name) from error

    def read(self, text: str, *parameters: object) -> list[list[Any]]:
        return self._connection().run(lambda db: list(map(list, db.execute(text, parameters))))

    def _connection(self) -> Connection:
        if self.closed:
            raise Closed("this transport was closed")
        if self._pid != os.getpid():
            # A child needs its own lane and worker id.
            self.open()
        return self._writer

    def _transaction(
        self,
        program: list[list[Any]],
        rows: list[Any] | None = None,
        timeouts: tuple[float, float] | None = None,
        adds: Batch | Load = NO_LOAD,
    ) -> list[list[Any]]:
        """Run statements. Add the rows of each to `rows`, and None after the commit."""
        # `run` has checked the connection for the transactions of batches.
        connection = self._connection() if rows is None else self._writer
        self._statement_index, self._phase = -1, "begin"
        return connection.run(partial(self._write, program, [] if rows is None else rows, timeouts, adds))

    def _write(
        self,
        program: list[list[Any]],
        rows: list[Any],
        timeouts: tuple[float, float] | None,
        adds: Batch | Load,
        db: sqlite3.Connection,
    ) -> list[list[Any]]:
        # This runs again if a signal handler forks.
        rows.clear()
        lock = self._writer.write_lock()
        try:
            for_turn, for_lock = timeouts or (self.busy_timeout, self.busy_timeout)
            lock.acquire(for_turn)
            must_measure = not self.reserve.is_trusted(adds.size)
            is_tight = must_measure and self.reserve.is_tight(adds.size)
            if not is_tight:
                try:
                    self._writer.begin(for_lock)
                    self._execute(db, program, rows)
                    _commit(db, rows)
                except sqlite3.Error as error:
                    is_tight = is_full(error) and self.is_file
                    if not is_tight:
                        raise
                    empty_log(db)
            if is_tight:
                begin = partial(self._writer.begin, for_lock)
                execute = partial(self._execute, db, self._leasing_at_once(program), rows)
                self.reserve.write(db, _load(adds), Steps(begin, execute, partial(_commit, db, rows)))
        except BaseException:
            self._writer.roll_back()
            raise
        finally:
            lock.release()
        if must_measure and self.is_file:
            self.reserve.note_event(adds.size // adds.rows)
            self._shrinker.watch(db)
        return rows[:-1]

    def _leasing_at_once(self, program: list[list[Any]]) -> list[list[Any]]:
        """Let claims lease all messages of their runs. A claim can take fewer if that does not fit, a nack cannot."""
        leases = self.statements.queue["run_claim_leases"]
        return [[*statement[:2], True] if statement[0] == leases else statement for statement in program]

    def _execute(self, db: sqlite3.Connection, program: list[list[Any]], rows: list[Any]) -> None:
        rows.clear()
        for self._statement_index, statement in enumerate(program):
            rows.append(list(map(list, db.execute(statement[0], statement[1:]))))
        self._statement_index, self._phase = -1, "commit"

    def as_error(self, error: sqlite3.Error, doing: str) -> RqfastError:
        """Translate a SQLite error for the caller."""
        if is_busy(error):
            return Unavailable(
                f"{self.path}: locked by another program for {self.busy_timeout:g} s; nothing was applied, "
                "try again or raise busy_timeout="
            )
        return translate_error(error, self.path, doing)
