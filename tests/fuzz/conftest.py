"""A queue on a dev server behind a proxy."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.devserver import DevServer
from tests.support.proxy import Proxy


@pytest.fixture(scope="module")
def proxy() -> Iterator[Proxy]:
    """A proxy for its own dev server. Replies name the proxy's address instead of the server's."""
    with DevServer() as server, Proxy(server.host, server.port) as proxy:
        proxy.addresses = {f"{server.host}:{server.port}": f"127.0.0.1:{proxy.port}"}
        yield proxy
