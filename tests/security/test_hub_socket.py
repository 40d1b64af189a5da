"""Only the right users can reach the socket of a hub, and a bad message ends only its own connection."""

from __future__ import annotations

import os
import socket
import sqlite3
import stat
import sys
import tempfile
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, Self

import orjson
import pytest

import rqfast
from rqfast._core import Request, encode_request
from rqfast.backends.hub.address import is_trusted, peer_user
from rqfast.backends.hub.client import read_status
from rqfast.backends.hub.frames import MAX_REQUEST, PROTOCOL, FrameReader, frame
from tests.support.cluster import wait_until
from tests.support.hub import HubInThread

if sys.platform == "win32":
    pytest.skip("this system has no Unix sockets", allow_module_level=True)

import grp

from rqfast.hub.socket import listen, may_connect


class RawClient:
    """A client of a hub that can send anything."""

    def __init__(self, hub: HubInThread) -> None:
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(30.0)
        self.socket.connect(hub.path)
        self._reader = FrameReader()
        self._received: list[Any] = []

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.socket.close()

    def ask(self, *messages: object) -> Any:
        """Send messages at once, and return the first answer."""
        self.socket.sendall(b"".join(frame(orjson.dumps(message)) for message in messages))
        return self.receive()

    def receive(self) -> Any:
        """Return the next answer, or None if the hub closes the connection."""
        while True:
            while self._received:
                # A heartbeat is empty.
                if answer := self._received.pop(0):
                    return answer
            count = self.socket.recv_into(self._reader.free_space())
            if not count:
                return None
            self._received = self._reader.read(count)


def hello(url: str, queue: str | None = None) -> dict[str, Any]:
    """Return the introduction of a client."""
    found = os.stat(url)
    database = f"{found.st_dev}:{found.st_ino}"
    return {"protocol": PROTOCOL, "queue": queue, "database": database}


def request(lane: str, number: int, **fields: Any) -> list[Any]:
    """Return a request as a hub gets it."""
    made = orjson.loads(encode_request(Request(lane, number)))
    for name, value in fields.items():
        made[{"publishes": 4, "groups": 5, "tidy": 11, "after_claims": 12}[name]] = value
    return list(made)


@pytest.fixture
def folder() -> Iterator[Path]:
    """A folder with a short path."""
    with tempfile.TemporaryDirectory(prefix="rqfast-hub-") as name:
        yield Path(name)


def test_only_this_user_can_reach_the_socket(folder: Path) -> None:
    path = folder / "private" / "hub.sock"
    with listen(str(path), None):
        assert stat.S_IMODE(path.parent.stat().st_mode) == 0o700
        assert stat.S_IMODE(path.stat().st_mode) == 0o600
        with pytest.raises(rqfast.ConfigError, match="another hub is running"):
            listen(str(path), None)
    # Its hub has ended, so another one may replace it.
    listen(str(path), None).close()


@pytest.mark.parametrize("has_group", [False, True])
def test_a_folder_that_others_can_enter_is_refused(folder: Path, has_group: bool) -> None:
    group = grp.getgrgid(os.getegid()).gr_name if has_group else None
    folder.chmod(0o755)
    with pytest.raises(rqfast.ConfigError, match="only the hub uses"):
        listen(str(folder / "hub.sock"), group)
    assert stat.S_IMODE(folder.stat().st_mode) == 0o755


def test_a_group_can_enter_the_folder(folder: Path) -> None:
    group = grp.getgrgid(os.getegid()).gr_name
    for _ in range(2):
        with listen(str(folder / "hub.sock"), group):
            assert stat.S_IMODE(folder.stat().st_mode) == 0o710
            assert stat.S_IMODE((folder / "hub.sock").stat().st_mode) == 0o660


def test_only_one_of_two_hubs_starts(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = str(folder / "hub.sock")
    remove = os.unlink
    others: list[Future[socket.socket]] = []

    def start_another_hub_and_remove(path: str) -> None:
        if not others:
            others.append(threads.submit(listen, path, None))
            # Without a lock, it listens before its socket is removed.
            wait(others, timeout=0.5)
        remove(path)

    # Both find the socket of a hub that has ended.
    listen(path, None).close()
    monkeypatch.setattr("os.unlink", start_another_hub_and_remove)
    with (
        ThreadPoolExecutor(1) as threads,
        listen(path, None),
        pytest.raises(rqfast.ConfigError, match="another hub is running"),
    ):
        others[0].result(timeout=30.0).close()


def test_other_files_are_kept(folder: Path) -> None:
    (folder / "hub.sock").write_text("precious")
    with pytest.raises(rqfast.ConfigError, match="is not a socket"):
        listen(str(folder / "hub.sock"), None)
    assert (folder / "hub.sock").read_text() == "precious"


def test_who_may_connect() -> None:
    here, there = socket.socketpair()
    with here, there:
        assert peer_user(here) == os.geteuid()
    assert may_connect(os.geteuid(), None) and may_connect(0, None)
    stranger = 54_321
    assert not may_connect(stranger, None) and not may_connect(stranger, "root" if sys.platform == "linux" else "wheel")


@pytest.mark.parametrize("protocol", [1, "0.0.1"])
def test_a_client_of_another_release_is_refused(tmp_path: Path, protocol: object) -> None:
    url = str(tmp_path / "queue.db")
    rqfast.connect(url, hub=False).close()
    with HubInThread(url) as hub, RawClient(hub) as client:
        assert "different versions of rqfast" in client.ask(hello(url) | {"protocol": protocol})["refused"]


BAD = {
    "too long": (MAX_REQUEST + 100).to_bytes(4, "big"),
    "no JSON": frame(b"hello"),
    "too deep": frame(b"[" * 60_000),
    "a request before the welcome": frame(b'["lane",1]'),
    "a number": frame(b"5"),
    "an incomplete introduction": frame(b'{"protocol":1}'),
}


@pytest.mark.parametrize("message", BAD.values(), ids=BAD)
def test_a_bad_message_ends_only_its_connection(tmp_path: Path, message: bytes) -> None:
    url = str(tmp_path / "queue.db")
    rqfast.connect(url, hub=False).close()
    with HubInThread(url) as hub, rqfast.connect(url, hub=hub.address) as client:
        with socket.socket(socket.AF_UNIX) as bad:
            bad.settimeout(30.0)
            bad.connect(hub.path)
            bad.sendall(message)
            while bad.recv(1000):  # it may say why
                pass
        assert client.publish("g", 1) == 1
        assert read_status(hub.path)["requests"] == 1


@pytest.mark.parametrize(
    "sql",
    [
        "PRAGMA query_only=1",
        "EXPLAIN PRAGMA query_only=1",
        "ATTACH ':memory:' AS other",
        "CREATE TEMP TRIGGER t AFTER INSERT ON main.messages BEGIN DELETE FROM rqfast_5_messages; END",
        "CREATE TABLE temp.messages(seq)",
        "SELECT 1; PRAGMA query_only=1",
    ],
)
def test_no_statement_changes_the_connection_of_the_hub(tmp_path: Path, sql: str) -> None:
    url = str(tmp_path / "queue.db")
    rqfast.connect(url, hub=False).close()
    with HubInThread(url) as hub, RawClient(hub) as client:
        assert client.ask(hello(url)) == {"welcome": True}
        assert client.ask(request("lane", 1, after_claims=[["name", [sql]]])) is None


@pytest.mark.parametrize("way", ["from another queue", "large", "redrive"])
def test_changes_that_the_hub_does_not_see_wake_its_clients(tmp_path: Path, way: str) -> None:
    url = str(tmp_path / "queue.db")
    with rqfast.connect(url, hub=False) as direct:
        direct.publish("g", 1)
        direct.dead_letter(direct.claim(), "failed")
    queue = "shop" if way == "from another queue" else None
    with HubInThread(url) as hub, rqfast.connect(url, queue=queue, hub=hub.address) as other, RawClient(hub) as client:
        assert client.ask(hello(url)) == {"welcome": True}
        # The refusal of an unknown lane shows that the hub has read both messages.
        assert client.ask({"waits": True}, request("unknown", 5))[0] == "unknown"
        if way == "large":
            other.publish("g", "x" * 100_000)
        elif way == "redrive":
            other.redrive("g")
        else:
            other.publish("g", 1)
            other.ack(other.claim(), publish=[rqfast.Message("g", 1, queue="")])
        assert client.receive() == {"wake": True}


def test_a_lane_belongs_to_its_first_client(tmp_path: Path) -> None:
    url = str(tmp_path / "queue.db")
    rqfast.connect(url, hub=False).close()
    with HubInThread(url) as hub, rqfast.connect(url, hub=hub.address) as victim, RawClient(hub) as client:
        assert victim.publish("g", 1) == 1
        with closing(sqlite3.connect(url)) as database:
            lanes = database.execute("SELECT lane FROM rqfast_5_lane WHERE n=1").fetchall()
        assert client.ask(hello(url)) == {"welcome": True}
        for (lane,) in lanes:
            assert client.ask(request(lane, 2, publishes=[["g", "2"]], groups=[["g", 0]])) == [lane, 2]
        victim.publish("g", 3)
        assert [message.event for message in victim.peek("g")] == [1, 3]


def test_a_client_says_nothing_to_the_hub_of_a_stranger(
    tmp_path: Path, folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("rqfast.backends.hub.address.peer_user", lambda _: 54_321)
    path = folder / "hub.sock"
    with socket.socket(socket.AF_UNIX) as stranger:
        stranger.settimeout(30.0)
        stranger.bind(str(path))
        stranger.listen()
        folder.chmod(0o777)
        with rqfast.connect(tmp_path / "queue.db", hub=f"unix:{path}") as client:
            assert client.publish("g", 1) == 1
            connection, _ = stranger.accept()
            with connection:
                assert connection.recv(1000) == b""


def test_the_hub_of_another_user_is_trusted_in_a_protected_folder(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    here, there = socket.socketpair()
    with here, there:
        monkeypatch.setattr("rqfast.backends.hub.address.peer_user", lambda _: 54_321)
        assert is_trusted(here, "/usr/lib/hub.sock")
        (folder / "private").mkdir(0o700)
        folder.chmod(0o777)
        assert not is_trusted(here, str(folder / "private" / "hub.sock"))


def test_a_request_that_causes_an_unexpected_error_fails_alone(tmp_path: Path) -> None:
    url = str(tmp_path / "queue.db")
    rqfast.connect(url, hub=False).close()
    with closing(sqlite3.connect(url)) as database, database:
        database.executemany("INSERT INTO rqfast_5_lane(lane,n,at) VALUES(?,0,9e9)", [("good",), ("bad",)])
    with HubInThread(url) as hub, RawClient(hub) as client:
        assert client.ask(hello(url)) == {"welcome": True}
        # They arrive together, so they share a transaction.
        good = client.ask(request("good", 1), request("bad", 1, tidy=1 << 63))
        assert good[:2] == ["good", 1] and len(good) > 3
        assert client.receive() == ["bad", 1, None]


def test_a_queue_that_cannot_be_opened_takes_no_place(tmp_path: Path) -> None:
    url = str(tmp_path / "queue.db")
    rqfast.connect(url, hub=False).close()
    with HubInThread(url) as hub:
        for number in range(10):
            with RawClient(hub) as client:
                # It does not wait for the answer.
                client.socket.sendall(frame(orjson.dumps(hello(url, f"missing{number}"))))
        with RawClient(hub) as client:
            assert "missing" in client.ask(hello(url, "missing"))["refused"]
        wait_until("all openings", lambda: read_status(hub.path)["queues"] == 0)


def test_a_silent_client_is_disconnected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rqfast.hub.connection.HELLO_SECONDS", 0.5)
    url = str(tmp_path / "queue.db")
    rqfast.connect(url, hub=False).close()
    with HubInThread(url) as hub, RawClient(hub) as client, RawClient(hub) as silent:
        assert client.ask(hello(url)) == {"welcome": True}
        assert silent.receive() is None
        assert client.ask(request("missing", 1)) == ["missing", 1, None]


def test_the_state_is_sent_once(tmp_path: Path) -> None:
    with HubInThread(str(tmp_path / "queue.db")) as hub, RawClient(hub) as client:
        assert client.ask({"status": True}, {"status": True})["clients"] == 0
        assert client.receive() is None


def test_no_member_of_the_group_can_take_all_places(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rqfast.hub.server.MAX_CLIENTS", 4)
    url = str(tmp_path / "queue.db")
    rqfast.connect(url, hub=False).close()
    with HubInThread(url) as hub, ExitStack() as clients:
        hub.hub.group = "shop"
        for _ in range(2):
            assert clients.enter_context(RawClient(hub)).ask(hello(url)) == {"welcome": True}
        assert clients.enter_context(RawClient(hub)).receive() == {"refused": "it has too many clients"}
        monkeypatch.setattr("rqfast.hub.connection.peer_user", lambda _: 54_321)
        monkeypatch.setattr("rqfast.hub.connection.may_connect", lambda *_: True)
        assert clients.enter_context(RawClient(hub)).ask(hello(url)) == {"welcome": True}
