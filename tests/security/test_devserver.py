"""The dev server limits the memory and time for bad input, and serves other clients meanwhile."""

from __future__ import annotations

import asyncio
import contextlib
import gzip
import http.client
import json
import os
import random
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from rqfast.devserver import DevServer, guard, intake
from tests.support.cluster import wait_until
from tests.support.devserver import DevDatabase, ask

HOST = b"Host: 127.0.0.1\r\n"


@pytest.fixture
def server() -> Iterator[DevServer]:
    with DevServer() as running:
        yield running


@pytest.fixture
def strict(monkeypatch: pytest.MonkeyPatch) -> Iterator[DevServer]:
    """A server with short timeouts."""
    for name, seconds in (("HEAD_SECONDS", 1.0), ("IDLE_SECONDS", 1.0), ("WRITE_SECONDS", 1.0)):
        monkeypatch.setattr(guard, name, seconds)
    monkeypatch.setattr(intake, "BODY_SECONDS", 1.0)
    with DevServer() as running:
        yield running


def reach(server: DevServer) -> socket.socket:
    return socket.create_connection((server.host, server.port), timeout=60)


def ended(connection: socket.socket) -> bytes:
    """Read until the server closes the connection."""
    got = b""
    with contextlib.suppress(ConnectionError):
        while piece := connection.recv(1 << 16):
            got += piece
    return got


def is_ended(connection: socket.socket) -> bool:
    """Return True if the server has closed the connection. Read nothing."""
    try:
        return connection.send(b"x") == 0
    except ConnectionError:
        return True


def serves(server: DevServer) -> None:
    """Check that another client gets an answer."""
    assert DevDatabase(server).query("SELECT 1") == [(1,)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "sent", [b"", b"G", b"POST /db/execute HTTP/1.1\r\n" + HOST, b"GET / HTTP/1.1\r\nX: " + b"y" * 4000], ids=len
)
def test_a_head_that_does_not_come_ends_the_connection(strict: DevServer, sent: bytes) -> None:
    with closing(reach(strict)) as connection:
        connection.sendall(sent)
        serves(strict)
        ended(connection)
    serves(strict)


@pytest.mark.slow
def test_a_head_that_comes_drop_by_drop_too(strict: DevServer) -> None:
    with closing(reach(strict)) as connection:
        connection.settimeout(0.05)
        end = time.monotonic() + 60
        with contextlib.suppress(ConnectionError):
            connection.sendall(b"GET /readyz HTTP/1.1\r\n")
            while time.monotonic() < end:
                connection.sendall(b"X: y\r\n")
                with contextlib.suppress(TimeoutError):
                    if connection.recv(1000) == b"":
                        break
        assert time.monotonic() < end, "each drop let it live on"
    serves(strict)


@pytest.mark.slow
@pytest.mark.parametrize("framing", [b"Content-Length: 100\r\n\r\n", b"Transfer-Encoding: chunked\r\n\r\n5\r\n[\r\n"])
def test_a_body_that_does_not_come_is_408(strict: DevServer, framing: bytes) -> None:
    with closing(reach(strict)) as connection:
        connection.sendall(b"POST /db/query HTTP/1.1\r\n" + HOST + framing + b"[")
        serves(strict)
        got = ended(connection)
    assert got.startswith(b"HTTP/1.1 408") and b"must arrive within" in got


@pytest.mark.slow
def test_an_idle_connection_is_ended_and_one_in_use_is_not(strict: DevServer) -> None:
    with closing(reach(strict)) as connection:
        for _ in range(3):
            connection.sendall(b"GET /readyz HTTP/1.1\r\n" + HOST + b"\r\n")
            reply = http.client.HTTPResponse(connection)
            reply.begin()
            assert (reply.status, reply.read()[:10]) == (200, b"[+]node ok")
        assert ended(connection) == b""


@pytest.mark.slow
def test_a_statement_may_take_longer_than_a_head(strict: DevServer) -> None:
    slow = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c) SELECT count(*) FROM c"
    reply = DevDatabase(strict).ask("POST", "/db/query?db_timeout=1500ms", [slow])
    assert json.loads(reply.body)["results"] == [{"error": "query timeout"}]


@pytest.mark.slow
def test_a_client_that_does_not_read_its_reply_is_ended(strict: DevServer) -> None:
    with closing(reach(strict)) as connection:
        body = json.dumps(["SELECT hex(zeroblob(8000000))"]).encode()
        length = f"Content-Length: {len(body)}\r\n\r\n".encode()
        connection.sendall(b"POST /db/query HTTP/1.1\r\n" + HOST + length + body)
        wait_until("the reply to begin", lambda: connection.recv(1, socket.MSG_PEEK))
        serves(strict)
        wait_until("the server to end the connection", lambda: is_ended(connection))
    serves(strict)


def test_many_connections_that_say_nothing_keep_nobody_out(server: DevServer, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(guard, "MAX_CONNECTIONS", 50)
    with ExitStack() as stack:
        silent = []
        for number in range(120):
            silent.append(stack.enter_context(closing(reach(server))))
            silent[-1].sendall(b"POST /db/execute HTTP/1.1\r\n")
            if number % 20 == 0:
                serves(server)
        serves(server)
        assert ended(silent[0]) == b"", "the one that had waited longest made room"
        with closing(http.client.HTTPConnection(server.host, server.port, timeout=60)) as kept:
            for _ in range(3):
                kept.request("GET", "/readyz")
                assert kept.getresponse().read()


@pytest.mark.parametrize(
    "head",
    [
        b"GET /" + b"a" * 20_000 + b" HTTP/1.1\r\n" + HOST,
        b"GET / HTTP/1.1\r\nX: " + b"a" * 100_000 + b"\r\n" + HOST,
        b"GET / HTTP/1.1\r\n" + HOST + b"".join(b"X-%d: %s\r\n" % (n, b"y" * 1000) for n in range(2000)),
        b"GET / HTTP/1.1\r\n" + HOST + b"X Y: z\r\n",
        b"GET / HTTP/9.9\r\n" + HOST,
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + bytes(200),
        b"\x00" * 300,
        b"POST /db/execute HTTP/1.1\r\n" + HOST + b"Content-Length: -1\r\n",
        b"POST /db/execute HTTP/1.1\r\n" + HOST + b"Content-Length: 1\r\nContent-Length: 2\r\n",
        b"POST /db/execute HTTP/1.1\r\n" + HOST + b"Content-Length: 99999999999999999999\r\n",
        b"POST /db/execute HTTP/1.1\r\n" + HOST + b"Content-Length: 5\r\nTransfer-Encoding: chunked\r\n",
        b"POST /db/execute HTTP/1.1\r\n" + HOST + b"Transfer-Encoding: chunked, chunked\r\n",
    ],
    ids=[
        "path", "header", "headers", "name", "version", "TLS", "NULs", "negative", "two lengths", "huge", "both",
        "chunked twice",
    ],
)  # fmt: skip
def test_an_invalid_head_is_4xx_and_the_connection_ends(strict: DevServer, head: bytes) -> None:
    with closing(reach(strict)) as connection:
        with contextlib.suppress(ConnectionError):
            connection.sendall(head + b"\r\n")
        got = ended(connection)
    assert got == b"" or got.split(b" ", 2)[1].startswith(b"4"), got[:200]
    serves(strict)


@pytest.mark.parametrize(
    "chunks",
    [b"zz\r\n", b"-1\r\n", b"5\r\nabc", b"1\r\nab\r\n", b"F" * 100 + b"\r\n", b"5;" + b"x" * 100_000 + b"\r\n"],
)
def test_bad_chunks_change_nothing_and_end_the_connection(strict: DevServer, chunks: bytes) -> None:
    db = DevDatabase(strict)
    db.execute("CREATE TABLE t(a)")
    with closing(reach(strict)) as connection:
        head = b"POST /db/execute HTTP/1.1\r\n" + HOST + b"Transfer-Encoding: chunked\r\n\r\n"
        with contextlib.suppress(ConnectionError):
            connection.sendall(head + b'1b\r\n["INSERT INTO t VALUES(1)\r\n' + chunks)
        got = ended(connection)
    assert got == b"" or got.split(b" ", 2)[1].startswith(b"4"), got[:200]
    assert db.query("SELECT count(*) FROM t") == [(0,)]


def test_a_body_is_not_decompressed(server: DevServer) -> None:
    packed = gzip.compress(b" " * (40 << 20) + b'["SELECT 1"]')
    for encoding in ("gzip", "deflate", "br", "zstd"):
        headers = {"Content-Type": "application/json", "Content-Encoding": encoding}
        assert ask(server.host, server.port, "POST", "/db/query", packed, headers).status == 400
    serves(server)


DEEP = [b"[" * depth + b"]" * depth for depth in (500, 1500, 20_000, 200_000)]
BODIES = [
    *DEEP,
    *(deep + b"x" for deep in DEEP),
    b'{"a":' * 100_000,
    b"[" + b"9" * 100_000 + b"]",
    b'["SELECT ?", ' + b"9" * 100_000 + b"]",
    b'[["SELECT ?", 1e99999]]',
    b'[["SELECT ?", ' + b"[" * 3000 + b"]" * 3000 + b"]]",
    b'[["SELECT ?", {"a":' * 500,
    b'["\xed\xa0\x80\xff"]',
    b'["\\ud800"]',
    b'[["SELECT ?", -1.' + b"0" * 100_000 + b"]]",
    b"\xef\xbb\xbf[]",
    b"",
    b"\x00" * 1000,
]


@pytest.mark.parametrize("number", range(len(BODIES)))
def test_a_body_that_is_hardly_json_is_answered(server: DevServer, number: int) -> None:
    for path in ("/db/execute", "/db/query", "/db/request"):
        reply = ask(server.host, server.port, "POST", path, BODIES[number])
        assert reply.status in (200, 400), (path, reply)
    serves(server)


@pytest.mark.parametrize(
    "target",
    [
        "/../../queue.db", "/db/query/../../../queue.db", "/db/%2e%2e/%2e%2e/queue.db", "//db/execute", "/./db",
        "/%00", "/db/execute%00.txt", "/static/..%2f..%2fqueue.db", "http://other.invalid/db/execute", "*",
        "/db/backup",
        "/console/../db", "/\\..\\..\\windows", "/status?key=" + "a." * 2000, "/status?key=__class__.__init__",
        "/nodes?ver=2&" + "&".join(f"a{n}=1" for n in range(500)),
        "/db/query?q=SELECT%201&db_timeout=" + "9" * 3000 + "s",
        "/db/query?level=%ff%fe&q=SELECT+1", "/?%", "/%", "/db/query?timeout=1e9999s&q=SELECT+1", "?", "/\u2028",
    ],
)  # fmt: skip
def test_a_path_leads_to_no_file_and_no_failure(server: DevServer, target: str) -> None:
    for method in (b"GET", b"POST", b"PUT", b"DELETE", b"OPTIONS", b"HEAD", b"TRACE", b"CONNECT", b"PROPFIND"):
        with closing(reach(server)) as connection:
            head = method + b" " + target.encode() + b" HTTP/1.1\r\n" + HOST + b"Connection: close\r\n"
            connection.sendall(head + b"Content-Length: 0\r\n\r\n")
            got = ended(connection)
        status = int(got.split(b" ", 2)[1]) if got else 400
        assert status < 500 or status == 501, (method, got[:300])
        assert b"SQLite format" not in got
    serves(server)


def test_without_a_host_no_name_is_looked_up(server: DevServer, monkeypatch: pytest.MonkeyPatch) -> None:
    def slow(name: str = "") -> str:
        raise AssertionError("a name was looked up")

    monkeypatch.setattr(socket, "getfqdn", slow)
    for version in (b"1.0", b"1.1"):
        with closing(reach(server)) as connection:
            connection.sendall(b"GET /status HTTP/" + version + b"\r\nConnection: close\r\n\r\n")
            assert ended(connection).split(b" ", 2)[1] in (b"400", b"403")


def test_noise_does_not_end_it(strict: DevServer) -> None:
    dice = random.Random(7)
    pieces = [
        b"GET ",
        b"POST ",
        b"/db/query",
        b" HTTP/1.1\r\n",
        HOST,
        b"\r\n",
        b"Content-Length: 7\r\n",
        b'["SELECT 1"]',
    ]
    pieces += [b"Transfer-Encoding: chunked\r\n", b"0\r\n\r\n", b"\xff", b"\n", b": ", bytes(range(256))]
    for _ in range(150):
        with closing(reach(strict)) as connection, contextlib.suppress(ConnectionError):
            connection.sendall(b"".join(dice.choices(pieces, k=dice.randrange(1, 12))))
            connection.shutdown(socket.SHUT_WR)
            for line in ended(connection).split(b"\r\n"):
                assert not line.startswith(b"HTTP/1.1 5"), line
    serves(strict)


def resident() -> int:
    """Return the resident memory in bytes."""
    with Path("/proc/self/statm").open() as statm:
        return int(statm.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="its memory is read from /proc")
def test_many_large_bodies_at_once_are_not_all_held(server: DevServer) -> None:
    """Of 40 bodies of 40 MiB that never end, only a few are read."""
    size, count = 40 << 20, 40
    sent = 0

    async def flood() -> None:
        nonlocal sent
        piece = b" " * (1 << 18)

        async def one() -> None:
            nonlocal sent
            _, writer = await asyncio.open_connection(server.host, server.port)
            try:
                writer.write(b"POST /db/query HTTP/1.1\r\n" + HOST + f"Content-Length: {size + 1}\r\n\r\n".encode())
                for _ in range(size // len(piece)):
                    writer.write(piece)
                    await writer.drain()
                    sent += len(piece)
                await asyncio.sleep(60)
            finally:
                writer.transport.abort()

        tasks = [asyncio.create_task(one()) for _ in range(count)]
        before, last = resident(), -1
        while sent != last:
            last = sent
            await asyncio.sleep(1)
        await asyncio.to_thread(serves, server)
        grown = resident() - before
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        assert grown < 12 * size, f"{grown >> 20} MiB for {count} bodies of {size >> 20} MiB"

    asyncio.run(flood())
    wait_until("room for another", lambda: DevDatabase(server).query("SELECT length(?)", "x" * (3 << 20)))
