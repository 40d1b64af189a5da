"""Node addresses that a client cannot use. Another configured node forwards, and one warning names the address."""

from __future__ import annotations

import logging
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager
from typing import Any
from urllib.parse import urlsplit

import pytest

from tests.fault.calls import GROUP, rows, take
from tests.fault.queues import FaultyQueue
from tests.security.strangers import Answer, Stranger, refuses
from tests.support.cluster import wait_until
from tests.support.ports import Port, closed_port
from tests.support.proxy import Proxy
from tests.support.views import View


@contextmanager
def refusing() -> Iterator[int]:
    """A port where nobody listens."""
    yield closed_port()


@contextmanager
def swallowing() -> Iterator[int]:
    """A port that answers no packet."""
    with Proxy("127.0.0.1", closed_port()) as proxy:
        proxy.vanish()
        yield proxy.port


@contextmanager
def another_server() -> Iterator[int]:
    with Stranger(lambda path: Answer(404, b"not here")) as server:
        yield server.port


@contextmanager
def another_password() -> Iterator[int]:
    with Stranger(refuses) as server:
        yield server.port


pytestmark = pytest.mark.cluster

BAD = [refusing, swallowing, another_server, another_password]


def works(view: View, event: str) -> None:
    """Pass a message through the queue."""
    view.publish(GROUP, event)
    lease = take(view)
    assert lease.event == event
    view.ack(lease)


def warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if "cannot use the address" in record.getMessage()]


@pytest.mark.parametrize("bad", BAD, ids=lambda bad: str(bad.__name__))
def test_an_advertised_address_that_cannot_be_used(
    one: FaultyQueue, bad: Callable[[], AbstractContextManager[int]], caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.WARNING, "rqfast")
    with bad() as port:
        one.proxy.addresses = {f"127.0.0.1:{one.cluster.nodes[0].http_port}": f"127.0.0.1:{port}"}
        view = one.open(timeout=5, connect_retries=5)
        works(view, "first")
        works(view, "second")
    [warning] = warnings(caplog)
    assert f"127.0.0.1:{port}" in warning


def test_a_leader_is_used_soon_after_its_address_works(one: FaultyQueue) -> None:
    """Nodes may move one after another. A client that learned an address too early must not keep it for long."""
    server = one.cluster.nodes[0].http_port
    with Proxy("127.0.0.1", server) as leader:
        leader.down()
        one.proxy.addresses = {f"127.0.0.1:{server}": f"127.0.0.1:{leader.port}"}
        view = one.open(timeout=5, connect_retries=5)
        works(view, "forwarded")
        leader.up()

        def reaches_leader() -> bool:
            works(view, "again")
            return bool(leader.seen())

        wait_until("the client to send requests to the leader itself", reaches_leader, 15, every=0.2)


def refuses_connections(proxy: Proxy) -> None:
    proxy.down()


def vanishes(proxy: Proxy) -> None:
    proxy.vanish()


@pytest.mark.parametrize("colour", ["sync", "async"])
@pytest.mark.parametrize("end", [refuses_connections, vanishes])
def test_a_leader_that_only_its_followers_reach(
    three_nodes_q: FaultyQueue,
    end: Callable[[Proxy], None],
    colour: str,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Old and new clients call through a follower, and the leader again once it can be reached."""
    caplog.set_level(logging.WARNING, "rqfast")
    monkeypatch.setattr("rqfast.backends.rqlite.http.leader.ADDRESS_TTL", 0.2)
    q = three_nodes_q
    q.colour = colour
    before = q.open(timeout=10)
    works(before, "direct")
    leader = q.proxy
    end(leader)
    works(before, "through a follower")
    works(q.open(timeout=10, connect_retries=5), "from a new client")
    assert len(warnings(caplog)) == 2 and all(urlsplit(leader.url).netloc in text for text in warnings(caplog))
    leader.clear()
    leader.up()
    seen = len(leader.seen())

    def reaches_leader() -> bool:
        works(before, "again")
        return len(leader.seen()) > seen

    wait_until("the client to send requests to the leader itself", reaches_leader, every=0.1)
    assert rows(q) == []


@pytest.mark.skipif(sys.platform == "darwin", reason="needs a second loopback address")
def test_a_name_that_leads_to_another_address_now(one: FaultyQueue, monkeypatch: pytest.MonkeyPatch) -> None:
    """A pod moved. Its name was updated after the first connection was refused."""
    resolve = socket.getaddrinfo
    asked: list[str] = []

    def moved(host: Any, *others: Any, **options: Any) -> Any:
        if host != "node.test":
            return resolve(host, *others, **options)
        asked.append(host)
        return resolve("127.0.0.2" if len(asked) == 1 else "127.0.0.1", *others, **options)

    monkeypatch.setattr(socket, "getaddrinfo", moved)
    one.url = f"http://node.test:{one.proxy.port}"
    with closing(Port("127.0.0.2", one.proxy.port)):
        works(one.open(connect_retries=5, discover=False), "at the new address")
    assert len(asked) > 1
