"""At a distance, over TLS and behind reverse proxies, each message is stored once and in order."""

from __future__ import annotations

import asyncio
import json
import random
import re
import socket
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.sql import Statements
from tests.fault.reverse_proxies import OnPipelined, PipelineProxy, haproxy, nginx
from tests.security.certificates import Authority
from tests.support.cluster import Cluster, wait_until
from tests.support.databases import ClusterDatabase
from tests.support.link import Delays, Links
from tests.support.views import queue_name

pytestmark = pytest.mark.cluster

ROUND_TRIP_MS = 40
PROGRAMS = {
    "nginx": (nginx, ""),
    "nginx_keepalive_3": (nginx, "keepalive_requests 3;"),
    "haproxy": (haproxy, ""),
    "haproxy_httpclose": (haproxy, "option httpclose"),
}
ROUTES = ["tls", "nginx_tls", *PROGRAMS, *(reaction.value for reaction in OnPipelined)]

Rows = list[tuple[str, dict[str, Any]]]


@dataclass
class Route:
    """A way to a new queue. `proxy` is set if it leads through a `PipelineProxy`."""

    cluster: Cluster
    url: str
    options: dict[str, Any]
    proxy: PipelineProxy | None

    def stored(self) -> list[tuple[int, str, Any]]:
        """Read the seq, group and event of each message directly from the node."""
        table = Statements(self.options["queue"]).names["messages"]
        rows = self.cluster.query(f'SELECT seq, group_id, event FROM "{table}" ORDER BY seq')
        return [(seq, group, json.loads(event)) for seq, group, event in rows]


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("authority"))


@pytest.fixture(scope="module")
def tls_node(authority: Authority) -> Iterator[Cluster]:
    with Cluster(1, tls=authority.sign("node")) as cluster:
        yield cluster


@pytest.fixture(params=ROUTES)
def route(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Route]:
    """A link with a delay, then the proxy, then one node."""
    name, proxy = request.param, None
    cluster = request.getfixturevalue("tls_node" if name == "tls" else "one_node")
    port = cluster.nodes[0].http_port
    # Discovery would lead around the link and the proxy.
    options = {"queue": queue_name(), "discover": False}
    if name.endswith("tls"):
        authority = request.getfixturevalue("authority")
        options["ssl"] = authority.context()
    with ExitStack() as stack:
        stack.callback(ClusterDatabase(cluster).drop, options["queue"])
        if name == "tls":
            url = cluster.url
        elif name == "nginx_tls":
            url = stack.enter_context(nginx(tmp_path, port, tls=authority.sign("nginx")))
        elif name in PROGRAMS:
            program, settings = PROGRAMS[name]
            url = stack.enter_context(program(tmp_path, port, settings))
        else:
            proxy = stack.enter_context(PipelineProxy(port, OnPipelined(name)))
            url = proxy.url
        # Creating the queue over the link would only take longer.
        rqfast.connect(cluster.url, queue=options["queue"], ssl=options["ssl"] if name == "tls" else None).close()
        links = stack.enter_context(closing(Links(Delays(ROUND_TRIP_MS, 0))))
        yield Route(cluster, links.url(url), options, proxy)


def rows_of(count: int, groups: int, size: int = 40) -> Rows:
    dice = random.Random(0)
    return [(f"g{n % groups}", {"number": n, "text": dice.randbytes(size // 2).hex()}) for n in range(count)]


def assert_same(found: Sequence[tuple[int, str, Any]], rows: Rows, seqs: Sequence[int]) -> None:
    """Fail unless `found` has each row once, with its seq, and in the order of its group."""
    expected = [(seq, *row) for seq, row in zip(seqs, rows, strict=True)]
    assert len(found) == len(expected)
    # The sort keeps the order within a group. A diff of the whole lists would take minutes.
    by_group = (sorted(messages, key=lambda message: message[1]) for messages in (found, expected))
    for message, wanted in zip(*by_group, strict=True):
        assert message == wanted


@pytest.mark.parametrize("groups", [1, 1000])
def test_publish_many(route: Route, groups: int) -> None:
    rows = rows_of(25_000, groups)
    with rqfast.connect(route.url, **route.options) as queue:
        seqs = queue.publish_many(rows)
    assert_same(route.stored(), rows, seqs)


def test_an_import_of_large_events(route: Route) -> None:
    rows = rows_of(4000, 100, size=1000)
    with rqfast.connect(route.url, **route.options) as queue:
        seqs = queue.publish_many(rows, resume="orders")
        assert not queue.publish_many(rows, resume="orders")
    assert_same(route.stored(), rows, seqs)
    assert route.proxy is None or route.proxy.pipelined


def test_concurrent_publishes_then_claims_and_acks(route: Route) -> None:
    rows = rows_of(1200, 400, size=1000)
    handled = []

    async def consume(queue: rqfast.AsyncTransport[Any]) -> None:
        while lease := await queue.claim(visibility=600):
            handled.append((lease.seq, lease.group_id, lease.event))
            await queue.ack(lease)

    async def script() -> None:
        async with rqfast.connect_async(route.url, **route.options) as queue:
            calls = []
            for number, row in enumerate(rows):
                calls.append(queue.publish(*row))
                # Single calls and bursts begin while earlier requests are in flight.
                if number % 400 < 5:
                    await asyncio.sleep(0.004)
            seqs = await asyncio.gather(*calls)
            assert_same(route.stored(), rows, seqs)
            await asyncio.gather(*(consume(queue) for _ in range(400)))
            assert_same(handled, rows, seqs)

    asyncio.run(script())
    assert route.stored() == []


@pytest.mark.parametrize(
    ("reaction", "statuses", "delivered"),
    [
        (OnPipelined.SERVE, [200, 200, 200], "123"),
        (OnPipelined.DROP, [200, 200], "13"),
        (OnPipelined.CLOSE, [], "1"),
        (OnPipelined.REFUSE, [200, 400], "1"),
        (OnPipelined.REFUSE_EARLY, [400], "1"),
    ],
)
def test_the_proxy_notices_a_pipelined_request(
    one_node: Cluster, reaction: OnPipelined, statuses: list[int], delivered: str
) -> None:
    """The second request is pipelined. The third waits for the replies, and needs an open connection."""
    first, second, third = (b"GET /readyz?n=%d HTTP/1.1\r\nHost: node\r\n\r\n" % n for n in (1, 2, 3))
    with (
        PipelineProxy(one_node.nodes[0].http_port, reaction) as proxy,
        socket.create_connection(("127.0.0.1", proxy.port), timeout=30) as client,
        client.makefile("rb") as replies,
    ):
        client.sendall(first + second)
        if "3" in delivered:
            proxy.wait_seen(lambda exchange: exchange.answered, len(delivered) - 1)
            client.sendall(third)
            client.shutdown(socket.SHUT_WR)
        assert [int(status) for status in re.findall(rb"HTTP/1.1 (\d+)", replies.read())] == statuses
        seen = wait_until("the node to answer", lambda: proxy.seen(lambda exchange: exchange.status == 200))
        assert "".join(exchange.path[-1] for exchange in seen) == delivered
        assert proxy.pipelined == 1
