"""Neither clients nor nodes find a way around the delays of a soak."""

from __future__ import annotations

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.soak.site import site
from tests.support.link import Delays


@pytest.mark.cluster
def test_nodes_report_only_the_addresses_of_the_relays() -> None:
    with site(3, 1, delays=Delays(4, 2), jitter=Delays(4, 2)) as place:
        assert place.cluster is not None
        relays = place.url.removeprefix("http://").split(",")[:3]
        with closing(HTTPConnection(relays[0], timeout=30)) as connection:
            connection.request("GET", "/nodes")
            nodes = json.load(connection.getresponse()).values()
        direct = [proxy.port for proxy in place.proxies]
        direct += [port for node in place.cluster.nodes for port in (node.http_port, node.raft_port)]
    assert {node["api_addr"].removeprefix("http://") for node in nodes} == set(relays)
    assert {f"127.0.0.1:{port}" for port in direct}.isdisjoint(relays + [node["addr"] for node in nodes])
