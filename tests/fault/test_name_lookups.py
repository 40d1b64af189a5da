"""Name lookups that fail, hang or change are no outage of a known node."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
import threading
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import urlsplit

import pytest

import rqfast
from tests.support.backends import ENGINES
from tests.support.ports import Port
from tests.support.proxy import Proxy
from tests.support.views import queue_name


class NameServer:
    """The system's lookup for one new name. It fails while `ip` is None, and hangs while `answers` is cleared."""

    def __init__(self) -> None:
        self.host = f"{uuid.uuid4().hex}.test"
        self.ip: str | None = "127.0.0.1"
        self.answers = threading.Event()
        self.answers.set()
        self._system = socket.getaddrinfo

    def __call__(self, host: Any, *others: Any, **options: Any) -> Any:
        if host != self.host:
            return self._system(host, *others, **options)
        self.answers.wait()
        if self.ip is None:
            raise socket.gaierror(socket.EAI_AGAIN, "the name server is down")
        return self._system(self.ip, *others, **options)


@pytest.fixture
def dns(monkeypatch: pytest.MonkeyPatch) -> Iterator[NameServer]:
    server = NameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server)
    yield server
    server.answers.set()


@pytest.fixture(params=["dev server", pytest.param("one node", marks=pytest.mark.cluster)])
def proxy(request: pytest.FixtureRequest, dns: NameServer) -> Iterator[Proxy]:
    """A node that advertises the name."""
    port = urlsplit(ENGINES[request.param](request).url).port
    with Proxy("127.0.0.1", port) as proxy:
        proxy.addresses = {f"127.0.0.1:{port}": f"{dns.host}:{proxy.port}"}
        yield proxy


@pytest.fixture
def url(proxy: Proxy, dns: NameServer) -> str:
    return f"http://{dns.host}:{proxy.port}"


@pytest.mark.parametrize("discover", [True, False])
@pytest.mark.parametrize("lookups", ["fail", "hang"])
def test_all_clients_use_the_last_answer(url: str, proxy: Proxy, dns: NameServer, lookups: str, discover: bool) -> None:
    name = queue_name()

    async def on_another_loop() -> int:
        async with rqfast.connect_async(url, queue=name, discover=discover) as queue:
            return await queue.publish("g", 2)

    with rqfast.connect(url, queue=name, discover=discover) as queue:
        dns.ip = None
        if lookups == "hang":
            dns.answers.clear()
        proxy.cut_all()
        assert [queue.publish("g", 1), asyncio.run(on_another_loop())] == [1, 2]


def test_a_lookup_needs_no_thread_of_the_loop(url: str) -> None:
    async def main() -> None:
        loop, finish = asyncio.get_running_loop(), threading.Event()
        loop.set_default_executor(ThreadPoolExecutor(1))
        loop.run_in_executor(None, finish.wait)
        try:
            async with rqfast.connect_async(url, queue=queue_name()) as queue:
                assert await queue.publish("g", 1) == 1
        finally:
            finish.set()

    asyncio.run(main())


@pytest.mark.parametrize("options", [{}, {"connect_retries": 2}], ids=["default", "short opening"])
def test_a_slow_first_lookup_is_awaited(
    url: str, dns: NameServer, monkeypatch: pytest.MonkeyPatch, options: dict[str, Any]
) -> None:
    rqfast.connect(url.replace(dns.host, "127.0.0.1"), queue=(name := queue_name()), discover=False).close()

    def slowly(host: Any, *others: Any, **options: Any) -> Any:
        threading.Event().wait(2.5 if host == dns.host else 0)
        return dns(host, *others, **options)

    monkeypatch.setattr(socket, "getaddrinfo", slowly)
    with rqfast.connect(url, queue=name, **options) as queue:
        assert queue.publish("g", 1) == 1


@pytest.mark.steady_clock
def test_an_unknown_name_is_reported(url: str, dns: NameServer) -> None:
    dns.ip = None
    with pytest.raises(rqfast.Unavailable, match="the name server is down"):
        rqfast.connect(url, connect_retries=1)


@pytest.mark.skipif(sys.platform != "linux", reason="needs a second loopback address")
@pytest.mark.parametrize("discover", [True, False])
def test_a_node_is_found_although_another_server_answers_at_its_old_address(
    url: str, proxy: Proxy, dns: NameServer, discover: bool
) -> None:
    moved = Proxy(*proxy.upstream, on=Port("127.0.0.2", proxy.port))
    with moved, rqfast.connect(url, queue=queue_name(), discover=discover) as queue:
        moved.addresses = proxy.addresses
        proxy.answer(404, match=lambda _: True, count=None)
        dns.ip = "127.0.0.2"
        assert queue.publish("g", 1) == 1


FORKS_AND_EXITS = """
import os, socket, sys, threading, rqfast

system, socket.getaddrinfo = socket.getaddrinfo, lambda *_, **__: threading.Event().wait()
try:
    rqfast.connect(sys.argv[1], timeout=0.1, connect_retries=0)
except rqfast.Unavailable:
    if os.fork() == 0:
        socket.getaddrinfo = lambda host, *others, **options: system("127.0.0.1", *others, **options)
        with rqfast.connect(sys.argv[1], queue=sys.argv[2]) as queue:
            print(queue.publish("g", 1))
    else:
        os.wait()
"""


@pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")
def test_a_hanging_lookup_stops_neither_a_child_nor_the_exit(url: str) -> None:
    line = [sys.executable, "-c", FORKS_AND_EXITS, url, queue_name()]
    assert subprocess.run(line, capture_output=True, text=True, timeout=60, check=True).stdout == "1\n"
