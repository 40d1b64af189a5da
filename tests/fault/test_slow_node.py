"""A client adds little work to a node that answers slowly."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.support.proxy import contains

pytestmark = [pytest.mark.cluster, pytest.mark.slow]


def is_read(exchange):
    return exchange.path.startswith("/db/query")


def is_lookup(exchange):
    return exchange.path.startswith("/nodes")


def levels_since(proxy, number):
    """Return the level of each later read, without those of the regular refresh of addresses."""
    reads = [sent for sent in list(proxy.exchanges) if sent.number > number and is_read(sent)]
    levels = [sent.path.partition("level=")[2].partition("&")[0] for sent in reads]
    return [level for level in levels if level != "none"]


def test_lookups_run_no_sql_while_the_leader_is_up(three_nodes_q):
    q = three_nodes_q
    view = q.open(timeout=60)
    leader = q.proxy
    slow = leader.delay(None, contains("slow one"), reply=True, count=None)
    with ThreadPoolExecutor(1) as pool:
        publish = pool.submit(view.publish, "g", "slow one")
        try:
            slow.wait()
            reads = [proxy.let_pass(is_read, count=None) for proxy in q.proxied.proxies]
            follower = next(proxy for proxy in q.proxied.proxies if proxy is not leader)
            follower.let_pass(is_lookup, count=None).wait(16, timeout=45)
            count = sum(len(rule.hits) for rule in reads)
        finally:
            slow.remove()
            slow.release()
        publish.result()
    # On a busy machine, the leader can look dead for a moment. Such a lookup sends six reads.
    assert count < 16
    assert [message.event for message in view.peek("g")] == ["slow one"]


def test_reads_are_not_repeated_once_the_node_is_known_to_be_slow(one):
    view = one.open(timeout=60)
    view.publish("g", 1)
    lease = view.claim("w", 120)
    one.proxy.delay(1.5, is_read, reply=True, count=None)
    assert view.steps(lease) == {}
    before = one.proxy.exchanges[-1].number
    for _ in range(3):
        assert view.steps(lease) == {}
    assert levels_since(one.proxy, before) == ["linearizable"] * 3


def test_a_slow_node_gets_a_copy_in_time_if_its_reply_is_lost(one):
    view = one.open(timeout=10)
    view.publish("g", 1)
    lease = view.claim("w", 120)
    slow = one.proxy.delay(2, is_read, reply=True, count=None)
    assert view.steps(lease) == {}
    slow.remove()
    lost = one.proxy.stall(is_read)
    assert view.steps(lease) == {}
    assert len(lost.hits) == 1
