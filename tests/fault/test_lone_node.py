"""A node that is a cluster of its own gets no new queue while the other addresses do not answer."""

import pytest

import rqfast
from rqfast.devserver import DevServer
from tests.support.command import call
from tests.support.ports import CLOSED_PORT


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_lone_node_next_to_a_dead_address_needs_the_queue() -> None:
    with DevServer() as server:
        both = f"{server.url},127.0.0.1:{CLOSED_PORT}"
        for name in ("orders", None):
            with pytest.raises(rqfast.Unavailable):
                rqfast.connect(both, queue=name, connect_retries=2)
            rqfast.connect(server.url, queue=name).close()
            with rqfast.connect(both, queue=name) as queue:
                assert queue.publish("g", 1) == 1
            assert "orders" in call("queues", "--url", both).ok.out
