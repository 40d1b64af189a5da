"""A proxy that is down refuses connections and one that has vanished ignores them, on each system."""

import asyncio
import socket
import sys

import pytest

from tests.support.other_sockets import SYSTEMS
from tests.support.ports import CLOSED_PORT, HOST, refuses_at_once
from tests.support.proxy import Proxy


@pytest.fixture(params=["this system", *(SYSTEMS if sys.platform == "linux" else ())])
def proxy(request, monkeypatch):
    refuses_at_once()  # Its answer is kept for later tests, so it must not see the imitation.
    if request.param in SYSTEMS:
        SYSTEMS[request.param](monkeypatch)
    with Proxy(HOST, CLOSED_PORT) as proxy:
        yield proxy


async def connect(port):
    _, writer = await asyncio.wait_for(asyncio.open_connection(HOST, port), 30)
    writer.close()
    await writer.wait_closed()


def test_down(proxy):
    proxy.down()
    with pytest.raises(ConnectionRefusedError):
        asyncio.run(connect(proxy.port))
    proxy.up()
    asyncio.run(connect(proxy.port))


def test_vanished(proxy):
    proxy.vanish()
    with pytest.raises(TimeoutError):
        socket.create_connection((HOST, proxy.port), 0.3)
    proxy.up()
    asyncio.run(connect(proxy.port))


@pytest.mark.skipif(sys.platform == "win32", reason="Windows lets a socket bind next to an open connection")
def test_a_closed_port_is_reserved():
    with socket.socket() as other, pytest.raises(OSError, match="in use"):
        other.bind((HOST, CLOSED_PORT))
