"""Opens a queue on rqlite: creates or checks its tables, registers lanes, reads the clock.

For an existing queue, that takes three round trips. They find a node, read the `Survey`, and register the lanes.
"""

import asyncio
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import orjson

from ...arguments.options import TransportOptions
from ...errors import SchemaError, StatementError
from ...sql import Statements, harel, registry
from ...sql.definitions import required_names
from ..base import Rows
from ..clock import (
    LAG_THRESHOLD,
    OBSERVE_SECONDS,
    SKEW_THRESHOLD,
    QueueClock,
    Reading,
    log_refused,
    may_be_ahead,
    needs_jump,
    needs_observation,
)
from ..upkeep import Upkeep
from .http.client import EXECUTE, READ_LINEARIZABLE, READ_WEAK, RqliteClient
from .http.concurrently import both
from .http.identity import DELAY

FOLLOW_READS = 40
FOLLOW_SECONDS = 0.05


class Survey(NamedTuple):
    """The facts that opening needs about an existing queue. `wall` is the server's clock, None if it is not known."""

    identity: str | None
    versions: dict[str, int]
    objects: list[str]
    has_statistics: bool
    harel_tables: list[harel.HarelTables]
    reading: Reading
    wall: float | None = None


@dataclass
class QueueSetup:
    """Opens one queue. Each step can be repeated, because every write is guarded or idempotent."""

    client: RqliteClient
    statements: Statements
    options: TransportOptions
    clock: QueueClock
    deadline: Callable[[], float]
    upkeep: Upkeep

    async def run(self, lanes: Sequence[str], *, is_open: bool = False) -> None:
        """Open the queue and register lanes. With `is_open`, the transport already has another connection.

        Raises:
            Unavailable: no leader in time. ConfigError: bad credentials. SchemaError, StatementError: bad tables.
        """
        survey = await self._identify()
        if survey is not None and survey.identity is not None and (self.options.queue or "") in survey.versions:
            registry.check_version(survey.versions, self.options.queue)
            registry.check_complete(self.statements, self.options.queue, survey.objects)
        elif not is_open:
            survey = None
            await self._create_tables()
            await self._check_tables()

        async def inspect() -> None:
            await self.forget_statistics(survey)
            if not is_open:
                await self._warn_of_harel(survey)

        async def write() -> None:
            await both(self._register(lanes, survey), inspect())

        await both(write(), self.client.leaders.use_advertised())

    async def prune(self, start: str) -> str | None:
        """Run one round of the upkeep. Return the start of the next one, or None."""
        await self._write(*self.upkeep.round(start))
        [[left]] = await self._read(self.upkeep.left(), reads=_first_cells)
        return None if left is None else str(left)

    async def forget_statistics(self, survey: Survey | None = None) -> None:
        """Remove the planner's statistics of the queue's tables. They lead to full table scans."""
        opening = self.statements.opening
        tables = orjson.dumps(required_names(self.statements)).decode()
        exist = survey.has_statistics if survey else await self._read([opening["statistics_there"]], reads=_first_cell)
        if exist and await self._read([opening["statistics_read"], tables], reads=_first_cell):
            await self._write([opening["statistics_delete"], tables])
            await self._write([opening["statistics_reload"]])

    async def _warn_of_harel(self, survey: Survey | None) -> None:
        """Warn if tables of harel hold messages, and are not those of this queue."""
        for one in harel.unserved(survey.harel_tables if survey else await self._harel_tables(), [self.options.queue]):
            if await self._read([one.in_use], reads=_first_cell):
                harel.warn_of_messages(one.prefix)

    async def _harel_tables(self) -> list[harel.HarelTables]:
        return await self._read([self.statements.opening["harel_there"]], reads=lambda rows: harel.parse(rows[0]))

    async def _survey(self) -> Survey | None:
        """Read the survey in one round trip. Return None if the database lacks a table or a column for it."""
        opening = self.statements.opening
        names = required_names(self.statements)

        async def read_tables() -> tuple[Survey, float]:
            survey = await self._read(
                [opening["identity_read"]],
                [opening["registry_read"]],
                [opening["objects"], orjson.dumps(names).decode()],
                [opening["statistics_there"]],
                [opening["harel_there"]],
                [opening["clock"]],
                reads=_parse_survey,
            )
            return survey, time.monotonic()

        async def read_wall() -> tuple[float | None, float]:
            return (await self._read_clock())[1] if self.clock.source is None else None, time.monotonic()

        try:
            (survey, survey_at), (wall, wall_at) = await both(read_tables(), read_wall())
        except SchemaError, StatementError:
            return None
        # If one reply was late, the clock in the other one is old.
        if wall is None or abs(survey_at - wall_at) > LAG_THRESHOLD:
            return survey
        return survey._replace(wall=wall + time.monotonic() - wall_at)

    async def _create_tables(self) -> None:
        """Create the queue unless it exists. Only `rqfast schema upgrade` changes tables that others may use."""
        queue = self.options.queue
        versions = await self._versions()
        if (queue or "") not in versions:
            found = await self._harel_tables()
            used = [one for one in found if await self._read([one.in_use], reads=_first_cell)]
            harel.check_new_queue(found, used, queue, self.options.create, bool(versions))
            if harel.must_take_over(found, queue):
                raise harel.not_taken_over(queue)
            if self.options.create:
                await self._give_identity()
                try:
                    await self._write(*registry.creating(self.statements, queue))
                except (StatementError, SchemaError) as error:
                    if not registry.lost_race(error):
                        raise
                versions = await self._versions()
        registry.check_version(versions, queue)
        await self._give_identity()

    async def _check_tables(self) -> None:
        names = orjson.dumps(required_names(self.statements)).decode()
        [objects] = await self._read([self.statements.opening["objects"], names], reads=_first_cells)
        registry.check_complete(self.statements, self.options.queue, objects)

    async def _identify(self) -> Survey | None:
        """Choose the database that most addresses belong to, and learn its identity if it has one.

        Return the survey that had the identity, None if there is none.
        """
        identity, cluster = self.client.identity, self.client.cluster
        while identity.id is None:
            expected = await identity.choose(self.deadline, self.options.queue or "")
            survey = await self._survey()
            found = await self._read_identity() if survey is None else survey.identity
            if expected in (None, found):
                identity.id = found
                return survey
            # The leader may have lost its disk a moment ago, or the others have not applied its last changes.
            if asyncio.get_running_loop().time() >= self.deadline():
                raise self.client.leaders.unavailable(f"{cluster.leader} has another database than the other nodes")
            cluster.leader = None
            await asyncio.sleep(DELAY)
        return None

    async def _give_identity(self) -> None:
        """Give the database an identity if it has none. If several clients do this at once, the first one wins."""
        identity = self.client.identity
        while identity.id is None:
            await self._write(*registry.identifying(self.statements))
            identity.id = await self._read_identity()

    async def _read_identity(self) -> str | None:
        try:
            [found] = await self._read([self.statements.opening["identity_read"]], reads=_first_cells)
        except SchemaError:
            return None
        return str(found[0]) if found else None

    async def _versions(self) -> dict[str, int]:
        opening = self.statements.opening
        if not await self._read([opening["registry_there"]], reads=_first_cell):
            return {}
        return await self._read([opening["registry_read"]], reads=lambda rows: _parse_versions(rows[0]))

    async def _register(self, lanes: Sequence[str], survey: Survey | None) -> None:
        """Start the clock and register the lanes."""
        if self.clock.source is None:
            reading, wall = (survey.reading, survey.wall) if survey and survey.wall else await self._read_clock()
            if needs_jump(reading, wall) or may_be_ahead(reading, wall):
                await self._register_with_jump(lanes, reading, wall)
                return
            self.clock.saw(max(reading.t, wall))
            if needs_observation(reading, wall):
                await self._follow_clock(reading.t)
        await self._write(*self._registering(lanes))

    async def _register_with_jump(self, lanes: Sequence[str], reading: Reading, wall: float) -> None:
        """Skip the idle time in the same request. If another client is moving the time, follow that one instead."""
        opening, at = self.statements.opening, time.monotonic()
        if reading.held:
            await asyncio.sleep(OBSERVE_SECONDS)
            wall, at = wall + OBSERVE_SECONDS, at + OBSERVE_SECONDS
        jump = [opening["clock_jump"], reading.t, wall, int(reading.held)]
        try:
            await self._write(jump, [opening["clock_jump_guard"], wall], *self._registering(lanes))
        except StatementError:
            # The second write raises any error that was not the guard's.
            now = (await self._read_clock())[0].t
            if wall - now > SKEW_THRESHOLD:
                log_refused(wall - now, self.client.cluster.leader or "the leader")
            else:
                self.clock.saw(wall, at)
            self.clock.saw(now)
            await self._write(*self._registering(lanes))
        else:
            self.clock.saw(wall, at)
            self.upkeep.postpone()

    def _registering(self, lanes: Sequence[str]) -> list[list[Any]]:
        opening = [self.statements.queue["lane_open"], orjson.dumps(list(lanes)).decode(), self.clock.now()]
        return [opening, *self.upkeep.at_opening(lanes[0])]

    async def _follow_clock(self, last: float) -> None:
        """Follow t from `last` on, until a write of another client confirms the estimate.

        Right after a stall, t comes from writes that waited. So the estimate must have been right for a while.
        """
        corrected = time.monotonic()
        for _ in range(FOLLOW_READS):
            await asyncio.sleep(FOLLOW_SECONDS)
            t = (await self._read_clock())[0].t
            if t - self.clock.now() > FOLLOW_SECONDS:
                corrected = time.monotonic()
            self.clock.saw(t)
            if t > last and time.monotonic() - corrected > OBSERVE_SECONDS / 2:
                return
            last = t

    async def _read_clock(self) -> tuple[Reading, float]:
        opening = self.statements.opening
        asked_at = time.time()
        # The leader answers weak reads itself, without writing to the log.
        reading, wall = await self.client.send_until_answered(
            READ_WEAK,
            [[opening["clock"]], [opening["server_wall"]]],
            _parse_clocks,
            names=["clock", "server_wall"],
            deadline=self.deadline,
        )
        self.clock.saw_server(wall, asked_at)
        return reading, wall

    async def _read[R](self, *statements: list[Any], reads: Callable[[list[Rows]], R]) -> R:
        return await self.client.send_until_answered(
            READ_LINEARIZABLE, statements, reads, names=["opening"] * len(statements), deadline=self.deadline
        )

    async def _write(self, *statements: Sequence[Any]) -> None:
        await self.client.send_until_answered(
            EXECUTE, statements, list, names=["opening"] * len(statements), deadline=self.deadline
        )


def _first_cell(rows: list[Rows]) -> int:
    return int(rows[0][0][0])


def _first_cells(rows: list[Rows]) -> list[list[Any]]:
    return [[row[0] for row in found] for found in rows]


def _parse_versions(rows: Rows) -> dict[str, int]:
    return {queue: int(version) for queue, version in rows}


def _parse_reading(rows: Rows) -> Reading:
    t, boot, boot_t, held = rows[0]
    return Reading(float(t), boot, boot_t, bool(held))


def _parse_survey(rows: list[Rows]) -> Survey:
    identity, _, objects, [statistics], _, _ = _first_cells(rows)
    versions, reading = _parse_versions(rows[1]), _parse_reading(rows[-1])
    found = str(identity[0]) if identity else None
    return Survey(found, versions, objects, bool(statistics), harel.parse(rows[4]), reading)


def _parse_clocks(rows: list[Rows]) -> tuple[Reading, float]:
    """The queue's and the server's clock."""
    clock, wall = rows
    told = wall[0][0] if wall else None
    return _parse_reading(clock), time.time() if told is None else float(told)
