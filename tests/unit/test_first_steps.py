"""Typical beginners' mistakes raise an error that says what to do."""

from __future__ import annotations

import re
import socket
import sys
from pathlib import Path
from types import MappingProxyType

import pytest

import rqfast
from tests.support.ports import NOWHERE
from tests.support.time_limit import within


@pytest.mark.parametrize(
    "address",
    ["localhost:4001", "127.0.0.1:4001", "node1:4001,node2:4001", "[::1]:4001", "http:127.0.0.1:1", "file:x.db"],
)
def test_an_address_without_a_scheme_makes_no_file(
    address: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("RQFAST_URL", address)
    for open_one in (lambda: rqfast.connect(address), rqfast.connect, lambda: rqfast.SqliteTransport(address)):
        with pytest.raises(rqfast.ConfigError, match="http://host:port"):
            open_one()
    assert list(tmp_path.iterdir()) == []
    name = f"./{address.replace('/', '')}"
    if sys.platform == "win32":
        with pytest.raises(rqfast.ConfigError, match="Windows does not allow"):
            rqfast.connect(name)
        assert list(tmp_path.iterdir()) == []
    else:
        rqfast.connect(name).close()


def test_unavailable_tells_why_for_each_node(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(socket.EAI_NONAME, "no such name")

    reasons = f"{NOWHERE} (connection refused), http://unknown.test:4001 (no connection: no such name)"
    monkeypatch.setattr(socket, "getaddrinfo", unknown)
    with within(10), pytest.raises(rqfast.Unavailable, match=re.escape(reasons)):
        rqfast.connect(f"{NOWHERE},unknown.test:4001", connect_retries=2)


def test_headers_may_be_any_mapping() -> None:
    with rqfast.connect(":memory:") as queue:
        queue.publish("g", 1, headers=MappingProxyType({"a": "b"}))
        lease = queue.claim()
        assert lease is not None and lease.headers == {"a": "b"}


def test_what_is_no_json_names_the_event() -> None:
    with (
        rqfast.connect(":memory:") as queue,
        pytest.raises(TypeError, match=r"event cannot be stored as JSON: .*encode="),
    ):
        queue.publish("g", object())
