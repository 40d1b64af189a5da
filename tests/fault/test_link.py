"""A client copes with a slow or faulty link on real sockets. `tests/model/test_link.py` has many more cases."""

from __future__ import annotations

import socket
import sys
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing
from functools import partial
from urllib.parse import urlsplit

import pytest

import rqfast
from tests.support.ports import HOST, Port
from tests.support.proxy import Proxy
from tests.support.relay import Relay
from tests.support.views import queue_name

pytestmark = [pytest.mark.slow, pytest.mark.steady_clock]


@pytest.fixture
def proxy(dev_server):
    with Proxy(HOST, urlsplit(dev_server.url).port) as proxy:
        yield proxy


@pytest.fixture
def relay_to(dev_server, proxy):
    """Return a function that starts a relay in front of the proxy, or of another relay."""

    def relay_to(target, **options):
        relay = stack.enter_context(closing(Relay((HOST, target.port), **options)))
        proxy.addresses = {urlsplit(dev_server.url).netloc: urlsplit(relay.url).netloc}
        return relay

    with ExitStack() as stack:
        yield relay_to


@pytest.fixture
def connect():
    return partial(rqfast.connect, queue=queue_name(), discover=False, hub=False)


@pytest.fixture
def direct(dev_server, connect):
    """The same queue without the link. It creates the tables."""
    with connect(dev_server.url, timeout=60) as queue:
        yield queue


def events(queue):
    return [message.event for message in queue.peek("g")]


def test_a_slow_claim_crosses_the_link_once(proxy, relay_to, connect, direct):
    relay, event = relay_to(proxy, down=50_000), "x" * 200_000
    direct.publish("g", event)
    with connect(relay.url, timeout=60) as queue:
        before = relay.down.carried
        assert queue.claim().event == event
        assert 1 < (relay.down.carried - before) / len(event) < 1.1


@pytest.mark.parametrize(("call", "groups"), [("claim_many", "abc"), ("claim_run", "aaa")])
def test_a_claim_that_times_out_returns_its_messages_without_their_events(
    proxy, relay_to, connect, direct, call, groups
):
    relay, event = relay_to(proxy, down=50_000), "x" * 400_000
    direct.publish_many((group, event) for group in groups)
    with connect(relay.url, timeout=4) as queue:
        with pytest.raises(rqfast.OutcomeUnknown, match="the link is too slow"):
            getattr(queue, call)(limit=3, visibility=600)
        leases = getattr(direct, call)(limit=3, wait=60)
    assert [(lease.event, lease.attempts) for lease in leases] == [(event, 1)] * 3
    assert sum(len(exchange.reply) > len(event) for exchange in proxy.exchanges) == 1


@pytest.mark.skipif(sys.platform != "linux", reason="relies on the socket buffers of Linux")
def test_an_upload_that_moves_only_in_the_kernel_crosses_the_link_once(proxy, relay_to, connect, direct, monkeypatch):
    relay, event, taken = relay_to(proxy, up=20_000), "x" * 120_000, []

    def send(sock, data, real=socket.socket.send):
        if len(data) < len(event) or sock.getpeername()[1] != relay.port:
            return real(sock, data)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        taken.append(real(sock, data))
        return taken[-1]

    monkeypatch.setattr(socket.socket, "send", send)
    with connect(relay.url, timeout=60) as queue:
        queue.publish("g", event)
    assert taken[0] > len(event), "the kernel must take the whole request at once"
    assert len(taken) == 1
    assert events(direct) == [event]


def test_an_upload_that_a_tunnel_hides_crosses_the_link_once(proxy, relay_to, connect, direct):
    tunnel, event = relay_to(relay_to(proxy, up=200_000)), "x" * 600_000
    with connect(tunnel.url, timeout=60) as queue:
        queue.publish("g", event)
    assert 1 < tunnel.up.carried / len(event) < 1.1
    assert events(direct) == [event]


def test_a_copy_does_not_take_another_forgotten_connection(proxy, relay_to, connect, direct):
    relay = relay_to(proxy)
    with connect(relay.url) as queue, ThreadPoolExecutor(17) as threads:
        held = proxy.delay(match=lambda exchange: b"idle-" in exchange.body, count=17)
        reads = threads.map(queue.peek, [f"idle-{n}" for n in range(17)])
        held.wait(17)
        held.release()
        assert not any(reads)
        assert relay.forget() >= 17
        before, event = relay.up.carried, "x" * 20_000
        queue.publish("g", event)
        assert (relay.up.carried - before) // len(event) == 2
    assert events(direct) == [event]


def test_a_slow_read_leaves_its_only_connection_in_time_for_a_long_reply(proxy, relay_to, connect, direct):
    """The node answers on a new connection, so the read looks slow and not lost."""
    relay, event = relay_to(proxy, down=100_000), "x" * 150_000
    with connect(relay.url, timeout=20) as queue:
        relay.forget()
        queue.publish("g", event)
        relay.forget()
        assert events(queue) == [event]


@pytest.mark.skipif(sys.platform == "darwin", reason="macOS has only one loopback address")
def test_a_client_follows_a_name_whose_old_address_stays_silent(proxy, relay_to, connect, direct, monkeypatch):
    name, address, look_up = f"{uuid.uuid4().hex}.test", HOST, socket.getaddrinfo
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda host, *more, **flags: look_up(address if host == name else host, *more, **flags)
    )
    old = relay_to(proxy)
    with closing(Port("127.0.0.2", old.port)) as port:
        relay_to(proxy, on=port.bind())
        proxy.addresses = dict.fromkeys(proxy.addresses, f"{name}:{old.port}")
        with connect(f"http://{name}:{old.port}") as queue:
            queue.publish("g", 1)
            old.is_silent, address = True, port.host
            old.forget()
            before, event = old.up.carried, "x" * 20_000
            queue.publish("g", event)
            assert (old.up.carried - before) // len(event) == 1
    assert events(direct) == [1, event]


def test_the_second_answer_of_a_follower_proves_nothing(proxy, relay_to, connect, direct):
    with connect(relay_to(proxy).url, timeout=3) as queue:
        queue.publish("g", 1)
        proxy.repeat_as_follower("not leader")
        with pytest.raises(rqfast.OutcomeUnknown):
            queue.publish("g", 2)
        proxy.clear()
        queue.publish("g", 3)
    assert events(direct) == [1, 2, 3]
