"""Sends requests to the leader, over the kept-alive connections of one aiohttp session."""

from __future__ import annotations

import asyncio
import base64
import math
import ssl as ssl_module
from collections.abc import Callable, Sequence
from contextlib import closing
from typing import Any, TypeVar

import aiohttp
import orjson

from ....call_future import cancel_on_any_loop
from ....errors import ConfigError, MalformedReply, RqfastError, SchemaError, StatementError, Unavailable
from ...base import Rows
from .aiohttp_check import check_aiohttp
from .cluster import Cluster
from .connector import CONNECT_TIMEOUT, Connector
from .copies import SLOW_LINK
from .downloads import SlowDownloads
from .identity import FOREIGN, NAME, Identity
from .leader import LeaderFinder
from .post import Endpoint, Post, check_encoding, http_reply
from .repeatable import FIRST_PATIENCE, TOO_SLOW, Patience, Repeatable
from .replies import REFUSED, HttpReply, ReplyKind, SendResult, classify_exception, classify_reply, too_large
from .timeouts import SharedTimeouts

R = TypeVar("R")

# Writes avoid /db/request. It prepares each statement three times, and if one does not prepare, it still commits the
# others (rqlite v10.2.7: `Store.RORWCount` in store/store.go, `DB.RequestWithContext` in db/db.go).
# Without `norwtime`, rqlite parses a user's statement with a function such as date(), and prints it again with errors.
# It swaps the numbers of `LIMIT 1, 2`, and takes a column `now` for the time (`Process` in command/sql/processor.go).
EXECUTE = "/db/execute?transaction&norwtime"
READ_WEAK = "/db/query?level=weak"
READ_LINEARIZABLE = "/db/query?level=linearizable"
# All statements read the same state of the database.
READ_SNAPSHOT = "/db/query?level=linearizable&transaction"
# A strong read adds an entry to the Raft log, but needs only the permission to read.
READ_STRONG = "/db/query?level=strong"

REQUEST_TIMEOUT = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT)
# The timeout of the trivial reads that check whether a node is up, or whether an address leads to the leader.
QUESTION_TIMEOUT = aiohttp.ClientTimeout(total=0.75, connect=0.5)
# The rate at which a node is expected to read and apply a request.
BYTES_A_SECOND = 4 << 20
# Seconds between a failed attempt and the next one. The time doubles with each.
FIRST_PAUSE, LONGEST_PAUSE = 0.02, 0.5
# A pause lasts for at most this share of `timeout`. Otherwise, a call could time out in it after the outage has ended.
PAUSE_SHARE = 0.2
MAX_ENDPOINTS = 256


def _parse(rows: list[list[Any] | None], names: list[str], path: str, reads: Callable[[list[Rows]], R]) -> R:
    """Return what `reads` makes of the rows, without those of the statement that `Identity.bind` has added."""
    # A reply that lacks the rows of a statement must not pass for an empty result. When the client reads the results of
    # a request after a lost reply, an applied request would look as if it was not applied.
    if len(rows) == len(names) and (not path.startswith("/db/query") or None not in rows):
        try:
            return reads([found or [] for found, name in zip(rows, names, strict=True) if name != NAME])
        except RqfastError:
            raise
        except TypeError, ValueError, LookupError, AttributeError, ArithmeticError:
            pass
    raise MalformedReply("a reply without the rows that were asked for")


def deadline_in(seconds: float) -> Callable[[], float]:
    """Return a deadline for `send_until_answered`, this many seconds from now."""
    until = asyncio.get_running_loop().time() + seconds
    return lambda: until


class RqliteClient:
    """Talks to the nodes of one cluster. Belongs to one event loop."""

    def __init__(
        self,
        cluster: Cluster,
        *,
        auth: tuple[str, str] | None,
        ssl: ssl_module.SSLContext | None,
        lane_table: str,
        timeout: float = math.inf,
    ) -> None:
        check_aiohttp()
        self.cluster = cluster
        self._auth = auth
        self._ssl = ssl
        self.lane_table = lane_table
        self.timeout = timeout
        self._longest_pause = max(FIRST_PAUSE, PAUSE_SHARE * timeout)
        self._session: aiohttp.ClientSession | None = None
        self._connector: Connector | None = None
        self._endpoints: dict[tuple[str, str], Endpoint] = {}
        self._probes: dict[str, asyncio.Task[tuple[Post, SendResult]]] = {}
        self._timeouts = SharedTimeouts()
        self.patience = Patience()
        self.downloads = SlowDownloads()
        # How long the last write of `send_until_answered` took, in seconds. It is the first measure of the round trip.
        self.write_seconds: float = 0.0
        # When the bytes of a slow read last moved, on the loop's clock.
        self.read_moved_at: float = -math.inf
        # Gets the size of each write that a node has answered.
        self.on_write: Callable[[int], None] | None = None
        self.identity = Identity(self)
        self.leaders = LeaderFinder(self)

    @property
    def is_open(self) -> bool:
        return self._session is not None

    @property
    def session(self) -> aiohttp.ClientSession:
        """The open session, for bodies that are too large for memory. It sends the credentials with each request."""
        assert self._session is not None
        return self._session

    def open(self) -> None:
        """Create the session. Nothing is sent."""
        headers = {"Content-Type": "application/json", "Accept-Encoding": "identity"}
        if self._auth is not None:
            # A password in the URL would appear in errors and logs.
            token = base64.b64encode(f"{self._auth[0]}:{self._auth[1]}".encode()).decode()
            headers["Authorization"] = f"Basic {token}"
        self._connector = Connector(self._ssl, lambda: self.identity.id is not None)
        self._session = aiohttp.ClientSession(
            connector=self._connector,
            headers=headers,
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=REQUEST_TIMEOUT,
            raise_for_status=False,
            auto_decompress=False,
        )

    async def close(self) -> None:
        """End the lookups, and close all connections. The loop may stop right afterwards."""
        lookups = cancel_on_any_loop(*self.leaders.stop(), *self._probes.values())
        try:
            # The session does not know a socket that is still connecting. Only its task can close it.
            await asyncio.gather(*lookups, return_exceptions=True)
        finally:
            self._timeouts.close()
            self._endpoints.clear()
            if self._session is not None:
                await self._session.close()

    def new_post(self, node: str, path: str, body: bytes, timeout: aiohttp.ClientTimeout = REQUEST_TIMEOUT) -> Post:
        return Post(node, path if self.cluster.forwards else path + "&redirect", body, timeout)

    def endpoint(self, post: Post) -> Endpoint:
        key = post.node, post.path
        if key not in self._endpoints:
            if len(self._endpoints) >= MAX_ENDPOINTS:
                self._endpoints.clear()
            self._endpoints[key] = Endpoint(self.session, *key)
        return self._endpoints[key]

    async def post(self, node: str, path: str, body: bytes) -> HttpReply:
        """Send one request to one node. Raises aiohttp's errors."""
        with closing(self.new_post(node, path, body)) as post:
            return await post.reply(self.endpoint(post))

    async def get(self, node: str, path: str) -> HttpReply:
        """Send a GET request to one node. Raises aiohttp's errors."""
        assert self._session is not None
        async with self._session.get(node + path, allow_redirects=False) as reply:
            check_encoding(reply.headers)
            return http_reply(node, reply.status, reply.headers, await reply.read())

    async def attempt(self, post: Post, names: list[str], quiet: float) -> SendResult | asyncio.Task[SendResult]:
        """Send one request to one node and return its outcome. After `quiet` seconds, return a task for it."""
        task, timeout = None, asyncio.Timeout(None)
        try:
            async with timeout:
                self._timeouts.add(timeout, quiet)
                return await self._outcome(post, names)
        except TimeoutError:
            task = self.start_attempt(post, names)
            return task
        finally:
            self._timeouts.discard(timeout)
            if task is None:
                post.close()

    def start_attempt(self, post: Post, names: list[str]) -> asyncio.Task[SendResult]:
        """Send one request to one node, in a task that returns its outcome."""
        task = asyncio.create_task(self._outcome(post, names), name="rqfast: request")
        task.add_done_callback(lambda _: post.close())
        return task

    async def _outcome(self, post: Post, names: list[str]) -> SendResult:
        result = await self.identity.check(post.node, await self._classified(post, names), names)
        result.names = names
        self._update_cluster(post.node, result)
        if self.on_write is not None and post.is_answered and post.path.startswith(EXECUTE):
            self.on_write(post.size)
        if result.text == FOREIGN or not post.is_answered:
            self.distrust(post.node, post.peer)
        return result

    def distrust(self, node: str, peer: str | None) -> None:
        """Note that a node has not answered, unless there was no connection to a `peer`. See `Connector.distrust`."""
        if self._connector is not None and peer is not None:
            self._connector.distrust(node, peer)

    async def _ping(self, node: str, path: str, timeout: aiohttp.ClientTimeout) -> tuple[Post, SendResult]:
        try:
            with closing(self.new_post(node, path, b'["SELECT 1"]', timeout)) as post:
                async with asyncio.timeout(timeout.total):
                    return post, await self._classified(post, [])
        except TimeoutError as error:
            self.distrust(node, post.peer)
            return post, classify_exception(error, node)

    async def _classified(self, post: Post, names: list[str]) -> SendResult:
        node = post.node
        try:
            reply = await post.reply(self.endpoint(post))
            result = classify_reply(reply, names, self.lane_table, forwards=not post.path.endswith("&redirect"))
            self.downloads.on_reply(len(reply.body), reply.seconds)
            result.unreachable = result.kind is ReplyKind.UNKNOWN and not (reply.by_rqlite or result.is_too_large)
        except asyncio.CancelledError:
            raise
        except Exception as error:
            result = classify_exception(error, node, is_written=post.peer is not None)
        if isinstance(result.error, ConfigError) and node not in self.cluster.seeds:
            # The client has discovered this address itself. A problem with TLS or the credentials there must not fail
            # the call, because the addresses in the user's URL may work.
            return SendResult(ReplyKind.NOT_APPLIED, result.text, unreachable=True)
        return result

    def _update_cluster(self, node: str, result: SendResult) -> None:
        if result.is_too_large:
            return
        if self._connector is not None:
            self._connector.is_working = result.kind is ReplyKind.APPLIED
        if result.leader:
            self.cluster.lost(node)
            # Follow a redirect only to an address in the user's URL. Any other address may lead to another database, so
            # a lookup of the leader must check it first.
            if self.identity.is_named(self.cluster.address(result.leader)):
                self.cluster.redirected(result.leader)
            self.leaders.pointed_away()
        elif result.kind in (ReplyKind.NOT_APPLIED, ReplyKind.UNKNOWN):
            self.cluster.lost(node)
            if result.text == REFUSED:
                self.leaders.refused(node)
        else:
            self.cluster.answered(node)
            if result.error is None:
                self.leaders.answered(node)

    async def ask_leader(self, node: str) -> SendResult:
        """Send a node a query that only the leader answers."""
        return (await self._ping(node, f"{READ_WEAK}&redirect", QUESTION_TIMEOUT))[1]

    async def send_for_hub(self, node: str, path: str, body: bytes, names: list[str]) -> SendResult:
        """Send a numbered request. If no reply comes, also send it to a new leader, and return after some seconds."""
        deadline = deadline_in(2 * FIRST_PATIENCE + len(body) / BYTES_A_SECOND)
        return await Repeatable(self, path, body, names, deadline, again_after=math.inf).send(node)

    # -- requests that may be sent twice ------------------------------------------------------------------

    async def send_until_answered(
        self,
        path: str,
        statements: Sequence[Sequence[Any]],
        reads: Callable[[list[Rows]], R],
        *,
        names: list[str],
        deadline: Callable[[], float],
        may_be_slow: bool = False,
    ) -> R:
        """Send a request that is safe to repeat (a read, a registration) until a node answers it.

        Args:
            reads: turns the rows of all statements into the result. If it cannot, the request is sent again.
            may_be_slow: silence is no sign of a lost reply, and a second copy would double the node's work.

        Raises:
            Unavailable: no reply by `deadline`, which returns a time on the loop's clock.
        """
        bound, names = self.identity.bind(path, statements, names)
        body = orjson.dumps(bound)
        loop = asyncio.get_running_loop()
        pause, text = FIRST_PAUSE, "none was found"
        while True:
            node = await self.leaders.current()
            if node is not None:
                again_after = self.patience.again_after(deadline() - loop.time(), may_be_slow)
                result = await Repeatable(self, path, body, names, deadline, again_after, may_be_slow).send(node)
                if result.kind is ReplyKind.APPLIED:
                    try:
                        return _parse(result.rows, names, path, reads)
                    except MalformedReply as error:
                        result = SendResult(ReplyKind.UNKNOWN, str(error))
                if path == READ_WEAK and isinstance(result.error, SchemaError | StatementError):
                    # A weak read can miss a table, because a new leader may not have applied its whole log yet. A
                    # linearizable read waits for that (rqlite v10.2.7, store/store.go,
                    # `Store.waitForLinearizableRead`).
                    path = READ_LINEARIZABLE
                    continue
                if result.error is not None or result.is_too_large:
                    raise result.error or too_large(node, len(body))
                text = f"{node}: {result.text}"
                if result.text in (TOO_SLOW, SLOW_LINK):
                    raise Unavailable(text, self.cluster.nodes)
            if loop.time() >= deadline():
                raise self.leaders.unavailable(text)
            if not (node is not None and result.leader and self.cluster.leader):
                pause = await self.back_off(pause)

    async def back_off(self, pause: float) -> float:
        """Sleep before the next attempt, and return the next pause. A short `timeout` shortens the sleep."""
        await asyncio.sleep(min(pause, self._longest_pause))
        return min(2 * pause, LONGEST_PAUSE)

    async def probe(self, node: str) -> tuple[Post, SendResult]:
        """Send a node a trivial read. Concurrent callers share it, or their connections would fill a slow link."""
        if node not in self._probes or self._probes[node].done():
            self._probes[node] = asyncio.create_task(self._ping(node, READ_WEAK, QUESTION_TIMEOUT))
        return await asyncio.shield(self._probes[node])

    async def is_answering(self, node: str) -> bool:
        """Return whether a node answers a trivial read at once."""
        return (await self.probe(node))[1].kind is ReplyKind.APPLIED

    async def add_log_entry(self, node: str) -> None:
        """Add an entry to the Raft log, which needs only the permission to read."""
        await self._ping(node, READ_STRONG, REQUEST_TIMEOUT)
