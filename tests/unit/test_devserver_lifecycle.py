"""The dev server starts and stops cleanly, and refuses requests that it must not serve."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import http.client
import json
import socket
import threading
import warnings
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.devserver import DevServer
from tests.support.devserver import DevDatabase, ask

ENDLESS = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c) SELECT count(*) FROM c"


@pytest.fixture
def server() -> Iterator[DevServer]:
    with DevServer() as running:
        yield running


@pytest.fixture
def db(server: DevServer) -> DevDatabase:
    return DevDatabase(server)


def slots(db: DevDatabase, path: str, *statements: object) -> list[dict[str, Any]]:
    """The results of statements, each in its slot."""
    reply = db.ask("POST", path, statements)
    assert reply.status == 200, reply
    found: list[dict[str, Any]] = json.loads(reply.body)["results"]
    return found


def test_it_runs_on_the_callers_loop() -> None:
    async def script() -> None:
        async with DevServer() as server, rqfast.connect_async(server.url) as queue:
            seq = await queue.publish("g", 1)
            lease = await queue.claim("w")
            assert lease is not None and lease.seq == seq

    asyncio.run(script())


def test_a_file_keeps_the_messages_over_a_restart(tmp_path: Path) -> None:
    server = DevServer(tmp_path / "queue.db")
    with server, rqfast.connect(server.url) as queue:
        seq = queue.publish("g", "kept")
    with server, rqfast.connect(server.url) as queue:
        lease = queue.claim("w")
    assert lease is not None and (lease.seq, lease.event) == (seq, "kept")


def test_the_sqlite_backend_opens_its_file(tmp_path: Path) -> None:
    path = tmp_path / "queue.db"
    with DevServer(path) as server, rqfast.connect(server.url) as queue:
        queue.publish("g", "over HTTP")
    with rqfast.connect(str(path)) as queue:
        lease = queue.claim("w")
    assert lease is not None and lease.event == "over HTTP"


def test_without_a_file_nothing_is_left(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    server = DevServer()
    with server:
        DevDatabase(server).execute("CREATE TABLE t(a)")
        assert list(tmp_path.iterdir())
    assert not list(tmp_path.iterdir())
    with server:
        assert DevDatabase(server).query("SELECT count(*) FROM sqlite_master") == [(0,)]


def test_two_side_by_side_share_nothing() -> None:
    with DevServer() as one, DevServer() as two:
        assert one.port != two.port
        DevDatabase(one).execute("CREATE TABLE t(a)")
        DevDatabase(two).execute("CREATE TABLE t(a)")
        DevDatabase(one).execute("INSERT INTO t VALUES(1)")
        assert DevDatabase(one).query("SELECT a FROM t") == [(1,)]
        assert DevDatabase(two).query("SELECT a FROM t") == []


def test_closing_twice_and_before_the_start_is_no_error() -> None:
    server = DevServer()
    server.close()
    server.start()
    with pytest.raises(RuntimeError, match="runs already"):
        server.start()
    server.close()
    server.close()


@pytest.mark.parametrize("steps", range(6))
def test_a_new_connection_is_closed_with_it(steps: int) -> None:
    """asyncio needs some steps of the loop to register an accepted connection."""

    async def script() -> None:
        async with DevServer() as server:
            taken = [socket.create_connection(("127.0.0.1", server.port)) for _ in range(3)]
            for _ in range(steps):
                await asyncio.sleep(0)
        for connection in taken:
            with connection:
                connection.settimeout(5)
                with contextlib.suppress(ConnectionResetError):
                    assert connection.recv(1) == b""

    with warnings.catch_warnings(record=True) as left:
        warnings.simplefilter("always", ResourceWarning)
        asyncio.run(script())
        gc.collect()
    assert [str(warning.message) for warning in left] == []


def test_a_port_in_use_is_reported_and_leaves_nothing_running(server: DevServer) -> None:
    threads = threading.active_count()
    second = DevServer(port=server.port)
    with pytest.raises(OSError, match=rf"cannot listen on port {server.port} of 127\.0\.0\.1: it is in use"):
        second.start()
    assert threading.active_count() == threads


def test_a_file_that_is_no_database_is_reported(tmp_path: Path) -> None:
    path = tmp_path / "notes.txt"
    path.write_text("not a database, but long enough to be looked at by SQLite as if it were one" * 20)
    with pytest.raises(rqfast.ConfigError, match=r"notes\.txt cannot be opened as an SQLite database"):
        DevServer(path).start()


def test_the_loop_continues_while_a_statement_runs_and_closing_ends_it() -> None:
    server = DevServer()
    server.start()
    replies: list[object] = []

    def endless() -> None:
        try:
            replies.append(DevDatabase(server).ask("POST", "/db/query", [ENDLESS]))
        except (OSError, http.client.HTTPException) as error:
            replies.append(error)

    asking = threading.Thread(target=endless)
    asking.start()
    try:
        for _ in range(20):
            assert DevDatabase(server).ask("GET", "/readyz").status == 200
    finally:
        server.close()
        asking.join(30)
    assert len(replies) == 1


@pytest.mark.parametrize("host", ["0.0.0.0", "::", ""])
def test_only_loopback_by_default(host: str) -> None:
    with pytest.raises(rqfast.ConfigError, match="allow_remote=True"):
        DevServer(host=host)
    DevServer(host=host, allow_remote=True)


@pytest.mark.parametrize("headers", [{"Origin": "https://other.invalid"}, {"Host": "other.invalid"}, {"Host": "[::1"}])
def test_web_pages_are_not_answered(db: DevDatabase, headers: dict[str, str]) -> None:
    db.execute("CREATE TABLE t(a)")
    body = b"DROP TABLE t"
    reply = ask(db.server.host, db.server.port, "POST", "/db/execute", body, {"Content-Type": "text/plain", **headers})
    assert reply.status in (400, 403)
    assert db.query("SELECT count(*) FROM t") == [(0,)]


def test_no_other_file_is_opened(db: DevDatabase, tmp_path: Path) -> None:
    for number, sql in enumerate((f"ATTACH '{tmp_path}/a.db' AS other", f"VACUUM INTO '{tmp_path}/b.db'")):
        for path in ("/db/execute", "/db/request", "/db/query"):
            assert "error" in slots(db, path, sql)[0], (number, path)
    assert not list(tmp_path.iterdir())
    assert slots(db, "/db/execute", "VACUUM") == [{}]


def test_a_body_that_is_too_large_is_413_before_it_is_sent(server: DevServer) -> None:
    with closing(socket.create_connection((server.host, server.port), timeout=30)) as connection:
        head = f"POST /db/execute HTTP/1.1\r\nHost: {server.host}\r\nContent-Length: {(64 << 20) + 1}\r\n\r\n"
        connection.sendall(head.encode())
        reply = http.client.HTTPResponse(connection)
        reply.begin()
        assert (reply.status, reply.read()) == (413, b"a request must be at most 64 MiB\n")


def test_a_body_without_a_length_is_bounded_too(server: DevServer) -> None:
    piece = b"100000\r\n" + b" " * (1 << 20) + b"\r\n"
    with closing(socket.create_connection((server.host, server.port), timeout=30)) as connection:
        connection.sendall(f"POST /db/query HTTP/1.1\r\nHost: {server.host}\r\n".encode())
        connection.sendall(b"Transfer-Encoding: chunked\r\n\r\n" + piece * 63)
        connection.sendall(piece + b"1\r\n ")
        reply = http.client.HTTPResponse(connection)
        reply.begin()
        assert reply.status == 413


def test_a_body_of_many_megabytes_is_taken(db: DevDatabase) -> None:
    text = "x" * (20 << 20)
    assert slots(db, "/db/query", ["SELECT length(?)", text])[0]["values"] == [[len(text)]]


def test_too_many_statements_are_400(db: DevDatabase) -> None:
    reply = db.ask("POST", "/db/execute", ["SELECT 1"] * 100_001)
    assert reply.status == 400 and "100000 in a request" in reply.body


@pytest.mark.parametrize(
    "body",
    [b"[" * 100_000, b'["SELECT 1"', b"\xff", b'[["SELECT ?", NaN]]', b'{"a"', b"nul", b"[[[[]]]]", b'[[1, "a"]]'],
)
def test_bodies_that_are_no_statements_are_400(server: DevServer, body: bytes) -> None:
    for path in ("/db/execute", "/db/query", "/db/request"):
        reply = ask(server.host, server.port, "POST", path, body)
        assert reply.status == 400 and reply.body.startswith("invalid"), (path, body[:20])


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/db/query?timeout=5", 400),
        ("/db/query?db_timeout=1h2", 400),
        ("/db/query?freshness_strict", 400),
        ("/db/query?retries=x", 400),
        ("/db/query?a;b", 400),
        ("/db/query?qualify_columns", 400),
        ("/db/query?db_timeout=1m0.5s&timeout=-3ms&retries=-2", 200),
        ("/db/query?level=bogus", 200),
        ("/db/queryfoo", 200),
        ("/db/backup", 501),
        ("/db/nope", 404),
        ("/leader", 405),
    ],
)
def test_query_strings_and_paths(db: DevDatabase, path: str, status: int) -> None:
    assert db.ask("POST", path, ["SELECT 1"]).status == status


def test_db_timeout_ends_a_statement(db: DevDatabase) -> None:
    db.execute("CREATE TABLE t(a)")
    assert slots(db, "/db/query?db_timeout=50ms", ENDLESS) == [{"error": "query timeout"}]
    assert slots(db, "/db/execute?db_timeout=50ms", f"INSERT INTO t {ENDLESS}") == [{"error": "execute timeout"}]
    assert slots(db, "/db/query", "SELECT count(*) FROM t")[0]["values"] == [[0]]
