"""The rqlite backend: it opens the queue, sends batches through a window of requests, and reads from the cluster."""

from __future__ import annotations

import contextlib
import ssl as ssl_module
import time
from collections.abc import Callable, Hashable, Sequence
from typing import Any, TypeVar

from ..._core import Batch, ClaimOptions, Publish, Reply, ReplySummary, Request, StatementTexts, encode_program, merge
from ...arguments.options import TransportOptions
from ...errors import InvalidMessage, OutcomeUnknown, TransactionRefused, Unavailable
from ...sql import Statements
from ...sql.user_statements import to_rqlite
from ..base import Backend, Query, Rows, WorkFound
from ..clock import QueueClock
from ..hub.address import chosen_hub
from ..hub.client import HubClient
from ..upkeep import Upkeep
from .http.client import EXECUTE, READ_SNAPSHOT, READ_WEAK, RqliteClient, deadline_in
from .http.cluster import Cluster
from .http.connector import wait_for_address
from .http.replies import ReplyKind, too_large
from .log_trimmer import LogTrimmer
from .requests.exchange import Exchange
from .requests.lane import Lane
from .requests.lane_reads import read_lane_numbers
from .requests.link import MAX_IN_FLIGHT
from .requests.loan import Lender, Loan
from .requests.request_size import RequestSize
from .requests.window import Window
from .setup import QueueSetup

R = TypeVar("R")


class RqliteBackend(Backend):
    """One queue on an rqlite cluster.

    Args:
        nodes: the addresses that the user gave.
        discover: whether other nodes of the cluster may be used too.
        auth: user and password.
        timeout: how long a call may take, in seconds.
        open_timeout: how long `open` waits for a leader, in seconds.
        trim_log: whether to ask the nodes to cut large logs.
    """

    is_replicated = True
    overlaps = True
    prepare_statement = staticmethod(to_rqlite)

    def __init__(
        self,
        options: TransportOptions,
        nodes: list[str],
        discover: bool,
        auth: tuple[str, str] | None,
        ssl: ssl_module.SSLContext | None,
        timeout: float,
        open_timeout: float,
        trim_log: bool = True,
    ) -> None:
        self._arguments = (options, nodes, discover, auth, ssl, timeout, open_timeout, trim_log)
        self._options = options
        self._open_timeout = open_timeout
        self._was_opened = False
        self.key: Hashable = ("rqlite", frozenset(nodes), options.queue)
        self.location: str = ",".join(nodes)
        self.timeout: float = timeout
        self.outage_timeout: float = timeout
        self._size = RequestSize(timeout)
        self.statements: Statements = Statements(options.queue)
        self._clock = QueueClock(options.clock)
        self.clock: QueueClock = self._clock
        self.now: Callable[[], float] = self._clock.now
        self._upkeep = Upkeep(self.statements, self._clock)
        self._client = RqliteClient(
            Cluster(nodes, discover), auth=auth, ssl=ssl, lane_table=self.statements.names["lane"], timeout=timeout
        )
        self._texts = StatementTexts(self.statements.queue, True, self.statements.operate, self.statements.operations)
        self.hub: HubClient = HubClient(chosen_hub(options), options.queue, self.statements, trim_log)
        self._window = Window()
        self.lanes: Sequence[Lane] = [
            Lane(self._client, self.statements, self._texts, self._clock, options.dedup_window)
            for _ in range(MAX_IN_FLIGHT)
        ]
        self._trimmer = LogTrimmer(self._client, self.statements, self.now, trim_log)
        self._lender = Lender(self.lanes[0], self._upkeep, self._trimmer.traffic)

    def lend(self) -> Loan | None:
        return self._lender.lend() if self.hub.path is None else None

    def pause(self) -> float:
        return self._window.pause(time.monotonic())

    def begin(self, batch: Batch, on_sent: Callable[[], None]) -> Exchange:
        lane = next(lane for lane in self.lanes if lane.is_free)
        return Exchange(batch, lane, self._window, self._size, self.hub, on_sent)

    @property
    def max_request_size(self) -> int:
        return self._size.max_size

    def download_since(self, moment: float) -> float:
        return self._client.downloads.longest_since(moment)

    @property
    def opening_status(self) -> str:
        errors = self._client.leaders.trouble
        return f"a leader at {self.location}" + (f" ({errors})" if errors else "")

    def unavailable(self, reason: str) -> Unavailable:
        return self._client.leaders.unavailable(reason)

    def resolve(self, batch: Batch, reply: Reply) -> ReplySummary:
        if reply.base is not None and (rows := batch.new_rows):
            self._window.link.on_stored(reply.base, rows, time.monotonic())
            self._trimmer.traffic.on_stored(reply.base, rows, batch.size)
        summary = batch.resolve(reply, self._clock.now(), self._options.decoder, self._clock.now)
        self._clock.saw(summary.t)
        return summary

    async def recover(self, lane: object, batch: Batch) -> Reply | None:
        assert isinstance(lane, Exchange)
        return await lane.recover(batch, self._client)

    def publish_on(self, connection: Any, operation: Publish) -> int:
        """Raise InvalidMessage, because only a SQLite file has connections."""
        raise InvalidMessage(
            "connection= works with a SQLite file only; use with_statements= on a cluster", "connection"
        )

    def clone(self) -> RqliteBackend:
        """Return a clone with its own connections."""
        clone = RqliteBackend(*self._arguments)
        clone._client.identity.id = self._client.identity.id
        clone._was_opened = self._was_opened
        return clone

    async def open(self) -> None:
        if not self._client.is_open:
            self._client.open()
        # Look up the host names before `open_timeout` starts. A CLI command waits only a few seconds for a leader, and
        # a slow name server would use them up.
        await wait_for_address(self._client.cluster.seeds, self.timeout)
        await self._setup(self._open_timeout).run([lane.name for lane in self.lanes], is_open=self._was_opened)
        self._was_opened = True
        for lane in self.lanes:
            lane.record(0)
        self._window.link.trip = self._client.write_seconds
        await self.hub.open(self.database_id)

    def _setup(self, timeout: float) -> QueueSetup:
        return QueueSetup(self._client, self.statements, self._options, self._clock, deadline_in(timeout), self._upkeep)

    async def find_work(self, filters: list[ClaimOptions]) -> list[WorkFound]:
        """Poll with a weak read. If a former leader answers with old rows, waiting claims are only delayed."""
        now = self._clock.now()
        looks = [self.statements.look(options) for options in filters]
        found = await self._client.send_until_answered(
            READ_WEAK,
            [[text, now, *parameters] for _, text, parameters in looks],
            lambda rows: [_parse_work_found(one) for one in rows],
            names=[name for name, _, _ in looks],
            deadline=deadline_in(self.timeout),
        )
        self._clock.saw(max(t for _, _, t in found))
        return [(is_work, ready_at) for is_work, ready_at, _ in found]

    async def query(self, query: Query[R]) -> R:
        path = READ_WEAK if query.is_weak else READ_SNAPSHOT
        return await self._client.send_until_answered(
            path,
            query.statements,
            query.answer,
            names=query.names,
            deadline=deadline_in(self.timeout),
            may_be_slow=query.may_be_slow,
        )

    @property
    def database_id(self) -> str:
        return str(self._client.identity.id)

    async def run_together(self, requests: list[Request]) -> list[Reply]:
        program = merge(self._texts, requests)
        node = await self._client.leaders.current()
        if node is None:
            raise self.unavailable("no node answered")
        body = encode_program(program.statements(self._clock.now()))
        result = await self._client.send_for_hub(node, EXECUTE, body, program.names)
        if result.was_repeated and result.kind is not ReplyKind.APPLIED:
            raise OutcomeUnknown(f"{result.text}; another copy may still be applied")
        if result.kind is ReplyKind.NUMBER_REFUSED:
            raise TransactionRefused
        if result.error is not None or result.is_too_large:
            raise result.error or too_large(node, len(body))
        replies = program.replies(result.rows) if result.kind is ReplyKind.APPLIED else None
        if replies is None:
            raise OutcomeUnknown(result.text)
        self._clock.saw(replies[0].time)
        return replies

    async def lane_numbers(self, lanes: list[str]) -> dict[str, int]:
        return await read_lane_numbers(self._client, self.statements, lanes, self.timeout)

    def keep_log(self, is_kept: bool) -> None:
        self._trimmer.is_held = is_kept

    def begin_upkeep(self) -> bool:
        if is_due := self._upkeep.is_due:
            self._upkeep.postpone()
        return is_due

    async def maintain(self) -> None:
        """Remove planner statistics, which would make claims slow, and old rows."""
        await self._setup(self.timeout).forget_statistics()
        start: str | None = ""
        while start is not None:
            start = await self._setup(self.timeout).prune(start)

    async def close(self) -> None:
        await self._lender.close()
        await self.hub.close()
        await self._trimmer.close(self._window.link.trip)
        with contextlib.suppress(Unavailable):
            await self._client.close()


def _parse_work_found(rows: Rows) -> tuple[bool, float | None, float]:
    """Return whether there is work, when the next group becomes ready, and the queue's time."""
    is_work, ready_at, t = rows[0]
    return bool(is_work), None if ready_at is None else float(ready_at), float(t)
