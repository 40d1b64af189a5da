"""`rqfast hub --metrics-port` serves the released metrics, and they count what the clients did."""

import socket
from urllib.request import urlopen

import pytest

import rqfast
from tests.support.cluster import free_port
from tests.support.hub import HubProcess

parser = pytest.importorskip("prometheus_client.parser")


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(socket, "AF_UNIX"), reason="a hub needs Unix sockets")
def test_the_metrics_count_clients_and_requests(tmp_path):
    url, port = str(tmp_path / "q.db"), free_port()
    rqfast.connect(url).close()
    with HubProcess(url, "--metrics-port", str(port)) as hub, rqfast.connect(url, hub=hub.address) as queue:
        for number in range(3):
            queue.publish("g", number)
        with urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60) as reply:
            families = parser.text_string_to_metric_families(reply.read().decode())
    values = {sample.name: sample.value for family in families for sample in family.samples}
    counts = {name.removeprefix("rqfast_hub_"): value for name, value in values.items() if "rqfast_hub_" in name}
    assert counts == {"clients": 1, "requests_total": 3, "transactions_total": 3, "returned_total": 0}
