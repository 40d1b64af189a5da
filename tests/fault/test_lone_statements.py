"""A lone call is one statement. If that refuses it, the full form follows, and only one of them takes effect."""

import asyncio
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

import rqfast
from rqfast._core import UNUSUAL
from rqfast.testing import Clock
from tests.fault.calls import GROUP, rows, take
from tests.support.proxy import contains, is_write
from tests.support.views import run_async

is_short_claim, is_full_claim = contains("_claiming VALUES"), contains("_leasing VALUES")


def refusals(q):
    return sum(UNUSUAL.encode() in exchange.reply for exchange in q.proxy.seen())


def make_unusual(q):
    """Make the group due, so that a claim must wake it."""
    q.execute(f"UPDATE {q.table('groups')} SET ready_at=1")


def test_each_call_is_one_statement_and_none_polls(any_q):
    view, proxy = any_q.open(clock=Clock()), any_q.proxy
    for n in range(3):
        view.publish(GROUP, n)
    before = len(proxy.exchanges)
    lease = take(view)
    view.extend(lease, 90)
    view.nack(lease)
    view.ack(view.claim("w", 60, ack=take(view)))
    view.nack(take(view), 60)
    sent = [one for one in list(proxy.exchanges)[before:] if is_write(one) or b"ready_at" in one.body]
    # A node that stalls gets the same request again.
    assert [len(json.loads(body)) for body in {one.body for one in sent}] == [1] * 8
    assert rows(any_q, "event, attempts, token, parked_until NOTNULL") == [("2", 1, None, 1)]


def test_a_claim_writes_nothing_after_a_publish_that_has_left_no_work(any_q):
    view = any_q.open()
    view.publish(GROUP, 1, delay=600)
    assert view.claim("w") is None
    assert not any_q.proxy.seen(is_short_claim)


def test_a_queue_with_a_limit_refuses_few_calls(any_q):
    view = any_q.open()
    view.limit("other/", 5)
    view.publish_many([(GROUP, n) for n in range(20)])
    for _ in range(20):
        view.ack(take(view))
    assert 1 <= refusals(any_q) <= 3


@pytest.mark.parametrize("lost", [is_short_claim, is_full_claim], ids=["refusal", "result"])
def test_a_lost_reply_of_either_form(any_q, lost):
    view = any_q.open()
    view.publish_many([("a", 1), ("b", 2)])
    make_unusual(any_q)
    rule = any_q.proxy.cut_after(lost)
    lease = take(view)
    assert rule.hits and rows(any_q, "token, attempts") == [(lease.token, 1), (None, 0)]


@pytest.mark.parametrize("is_first", [True, False])
def test_a_double_of_a_refused_statement_takes_effect_once(any_q, is_first):
    view, proxy = any_q.open(), any_q.proxy
    view.publish_many([("a", 1), ("b", 2)])
    make_unusual(any_q)
    double, full = proxy.hold_request(is_short_claim), proxy.delay(match=is_full_claim, count=None)
    with ThreadPoolExecutor(1) as pool:
        claim = pool.submit(take, view)
        proxy.wait_seen(is_full_claim)
        any_q.execute(f"UPDATE {any_q.table('groups')} SET ready_at=0")
        if is_first:
            assert b"error" not in double.deliver()[0].reply
        full.release()
        lease = claim.result()
    if not is_first:
        assert b"NOT NULL" in double.deliver()[0].reply
    assert rows(any_q, "token, attempts") == [(lease.token, 1), (None, 0)]


@pytest.mark.steady_clock
@pytest.mark.parametrize("refused", ["first", "second"])
def test_a_refused_call_next_to_another_one_in_flight(any_q, refused):
    proxy, stranger = any_q.proxy, rqfast.Lease(99, "stranger", None)

    async def script():
        async with rqfast.connect_async(any_q.url, timeout=60, max_batch=1, queue=any_q.queue) as queue:
            calls = {"nack": lambda: queue.nack(stranger), "publish": lambda: queue.publish(GROUP, "new")}
            held = proxy.delay(0.1, contains("stranger" if refused == "first" else GROUP), reply=True)
            made = {name: asyncio.ensure_future(calls[name]()) for name in sorted(calls, reverse=refused == "second")}
            with pytest.raises(rqfast.LeaseLost):
                await made["nack"]
            assert held.hits
            return [(await made["publish"],), (await queue.publish(GROUP, "last"),)]

    assert run_async(script(), "two calls") == rows(any_q)
    assert all(len(json.loads(one.body)) == 1 for one in proxy.seen(contains("_nacking", "stranger")))
