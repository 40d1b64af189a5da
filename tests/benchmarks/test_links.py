"""`--rtt` and `--node-rtt` delay each call. A busy machine cannot break these lower bounds."""

import time

import pytest

import rqfast
from tests.support.cluster import Cluster
from tests.support.link import Delays, Links


@pytest.mark.cluster
@pytest.mark.parametrize(("nodes", "delays"), [(1, Delays(80, 0)), (3, Delays(40, 40))])
def test_a_client_with_default_options_finds_no_way_around_the_delay(request, nodes, delays):
    links, event = Links(delays), "".join(map(str, range(200_000)))
    request.addfinalizer(links.close)
    with Cluster(nodes, advertise=links.flags) as cluster, rqfast.connect(links.url(cluster.urls[-1])) as queue:
        queue.publish("g", event)
        for number in range(5):
            start = time.perf_counter()
            queue.publish("g", number)
            assert time.perf_counter() - start >= sum(delays) / 1000
        assert [lease.event for lease in queue.claim_run(limit=10)] == [event, *range(5)]
