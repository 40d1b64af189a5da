"""Reads from a server that stopped answering. None waits forever or returns a wrong result."""

from __future__ import annotations

import threading
import time

import pytest

import rqfast
from tests.fault.calls import GROUP, own_rows, rows
from tests.fault.queues import FaultyQueue
from tests.support.proxy import Exchange

pytestmark = pytest.mark.cluster


def is_read(exchange: Exchange) -> bool:
    return exchange.path.startswith("/db/query")


def test_closing_ends_the_reads_of_other_threads(q: FaultyQueue) -> None:
    view = q.open(timeout=20)
    view.publish(GROUP, 1)
    q.proxied.down()
    told: list[BaseException] = []

    def ask() -> None:
        try:
            view.stats()
        except rqfast.RqfastError as error:
            told.append(error)

    asking = threading.Thread(target=ask)
    asking.start()
    time.sleep(0.5)
    view.close()
    asking.join(15)
    assert not asking.is_alive(), "stats() waits for ever"
    assert [type(error) for error in told] == [rqfast.Closed]


@pytest.mark.steady_clock
def test_what_was_applied_is_never_said_not_to_be(q: FaultyQueue) -> None:
    view = q.open(timeout=2)
    view.publish("other", 1)
    rule = q.proxy.delay(match=is_read, count=None)
    # The reply is useless, so the client must read the outcome.
    q.proxy.answer(200, b"garbage", delivered=True)
    with pytest.raises(rqfast.OutcomeUnknown):
        view.publish(GROUP, "new", with_statements=own_rows("quiet"))
    rule.release()
    q.proxied.clear()
    assert [event for group, event in rows(q, "group_id, event") if group == GROUP] == ['"new"']


@pytest.mark.steady_clock
def test_what_comes_with_the_reply_needs_no_read(q: FaultyQueue) -> None:
    view = q.open(timeout=2)
    rule = q.proxy.delay(match=is_read, count=None)
    view.publish(GROUP, "new", with_statements=own_rows("at once"))
    rule.release()
    q.proxied.clear()
    assert rows(q, "event") == [('"new"',)]


def test_a_leader_that_has_not_applied_its_log_yet_is_asked_again(q: FaultyQueue) -> None:
    """A server that was just started or elected answers from the state it has so far."""
    view = q.open(timeout=20)
    assert view.claim("w", 60) is None
    rule = q.proxy.answer(200, b'{"results":[{"error":"no such table: x"}]}', lambda sent: "level=weak" in sent.path)
    told: list[object] = []

    def wait_for_work() -> None:
        try:
            told.append(view.claim("w", 60, wait=10))
        except rqfast.RqfastError as error:
            told.append(error)

    waiting = threading.Thread(target=wait_for_work, daemon=True)
    waiting.start()
    rule.wait()
    q.open(timeout=20).publish(GROUP, 1)
    waiting.join(30)
    assert [type(one) for one in told] == [rqfast.Lease], told


def is_stats(exchange: Exchange) -> bool:
    return b"sizes AS" in exchange.body


def test_a_slow_read_is_sent_once(q: FaultyQueue) -> None:
    view = q.open()
    view.publish(GROUP, 1)
    rule = q.proxy.delay(3.5, is_stats, count=None)
    assert view.stats().messages == 1
    assert len(rule.wait()) == len(q.proxy.seen(is_stats)) == 1


def test_a_slow_read_is_sent_once_to_nodes_that_forward(three_nodes_q: FaultyQueue) -> None:
    q = three_nodes_q
    view = q.open(discover=False)
    proxies = [q.proxied.proxy_of(node) for node in q.cluster.nodes]
    for proxy in proxies:
        proxy.delay(2.5, is_stats, count=None)
    assert view.stats().messages == 0
    assert sum(len(proxy.seen(is_stats)) for proxy in proxies) == 1


@pytest.mark.steady_clock
def test_a_read_that_is_too_slow_is_not_called_an_outage(one: FaultyQueue) -> None:
    view = one.open(timeout=3)
    one.proxy.delay(match=is_stats, count=None)
    with pytest.raises(rqfast.Unavailable, match=r"the node is up, .* raise timeout="):
        view.stats()


@pytest.mark.steady_clock
def test_a_slow_read_whose_node_is_gone_is_called_an_outage(one: FaultyQueue) -> None:
    view = one.open(timeout=3)
    one.proxy.delay(match=is_read, count=None)
    with pytest.raises(rqfast.Unavailable, match="no leader answered"):
        view.stats()


@pytest.mark.steady_clock
def test_the_lost_reply_of_a_read_that_may_be_slow_is_asked_for_again(one: FaultyQueue) -> None:
    view = one.open(timeout=10)
    one.proxy.stall(is_stats)
    assert view.stats().messages == 0


def test_a_poll_takes_the_late_reply_to_its_first_copy(one: FaultyQueue) -> None:
    view = one.open(timeout=7)
    view.publish(GROUP, 1)
    one.proxy.delay(4.5, is_read, count=None)
    assert view.claim(group_id=GROUP) is not None
