"""A claim follows calls of its connection that have no result yet."""

import asyncio
import concurrent.futures
import contextlib

import pytest

from rqfast import OutcomeUnknown, Unavailable
from tests.producers.site import TIMEOUT
from tests.support.proxy import contains

FILTERS = pytest.mark.parametrize("groups", [{}, {"group_id": "eu/1"}, {"prefix": "eu/"}], ids=["any", "one", "prefix"])


@contextlib.contextmanager
def delayed(site):
    """Keep the writes for the group "eu/1" from the database. Reads and other requests still reach a server."""
    if site.is_file:
        with site.outage():
            yield
        return
    rule = site.proxy.delay(None, contains("eu/1"))
    try:
        yield rule
    finally:
        rule.release()
        rule.remove()


def claim_behind(site, queue, earlier_call, **arguments):
    with delayed(site):
        earlier_call()
        claim = queue.start("claim", **arguments)
        assert not concurrent.futures.wait([claim], 0.3).done
    return claim.result(60)


@FILTERS
def test_a_claim_finds_the_message_of_an_earlier_call(site, connect, groups):
    queue = connect()
    assert claim_behind(site, queue, lambda: queue.publish_soon("eu/1", 1), **groups).event == 1


@pytest.mark.parametrize(("options", "wait"), [({"claim_ahead": 4}, 0), ({}, 0.05)], ids=["ahead", "short wait"])
def test_a_claim_with_options_follows_an_earlier_call(site, connect, options, wait):
    queue = connect(**options)
    assert claim_behind(site, queue, lambda: queue.publish_soon("eu/1", 1), wait=wait).event == 1


@pytest.mark.parametrize("ahead", [1, 4])
def test_a_claim_finds_the_message_that_an_earlier_ack_frees(site, connect, ahead):
    queue = connect(ack_soon=True, claim_ahead=ahead)
    queue.publish_many([("eu/1", 1), ("eu/1", 2)])
    lease = queue.claim(visibility=600)
    assert claim_behind(site, queue, lambda: queue.ack(lease), visibility=600).event == 2


def test_a_claim_ahead_finds_the_message_that_its_own_ack_frees(site, connect):
    queue = connect(ack_soon=True, claim_ahead=4)
    queue.publish_many([("eu/1", 1), ("eu/1", 2)])
    # The refill of the first claim may get the message, and keeps it for a claim with the same arguments.
    assert claim_behind(site, queue, lambda: None, visibility=600, ack=queue.claim(visibility=600)).event == 2


def test_a_claim_ends_if_the_earlier_call_brings_it_nothing(site, connect):
    queue = connect()
    assert claim_behind(site, queue, lambda: queue.publish_soon("eu/1", 1, delay=600)) is None
    assert site.count() == 1


@pytest.mark.not_on("embedded", "hub on file", reason="a lock stops all groups")
@pytest.mark.parametrize("groups", [{"group_id": "us/1"}, {"prefix": "us/"}], ids=["one", "prefix"])
def test_a_claim_does_not_wait_for_other_groups(site, connect, groups):
    queue = connect()
    with delayed(site) as rule:
        future = queue.publish_soon("eu/1", 1)
        rule.wait()
        assert queue.claim(**groups) is None
        assert not future.done()


@FILTERS
def test_a_claim_follows_a_message_at_the_end_of_a_backlog(connect, groups):
    queue = connect(max_batch=50)

    def publish_and_claim():
        for n in range(500):
            queue.queue.publish_soon(f"us/{n}", n, delay=600)
        queue.queue.publish_soon("eu/1", "last")
        return queue.queue.claim(**groups)

    assert queue.submit(publish_and_claim).result(60).event == "last"


def test_a_claim_of_one_group_follows_all_its_earlier_messages(connect):
    queue = connect(max_batch=50)
    queue.publish("g", "stored", rank=1)

    def publish_and_claim():
        for n in range(500):
            queue.queue.publish_soon("g", n, rank=1)
        queue.queue.publish_soon("g", "urgent", rank=0)
        return queue.queue.claim(group_id="g")

    assert queue.submit(publish_and_claim).result(60).event == "urgent"


@pytest.mark.parametrize("mode", ["tasks"])
@pytest.mark.parametrize("is_polling", [False, True])
@pytest.mark.parametrize("name", ["pause", "purge"])
@FILTERS
def test_an_operating_call_follows_an_earlier_claim(connect, groups, name, is_polling):
    queue = connect()
    queue.publish("eu/1", 1)

    async def claim_and_operate():
        claim = queue.queue.claim(**groups)
        if is_polling:
            await asyncio.sleep(0)
        await getattr(queue.queue, name)("eu/1")
        return await claim

    lease = queue.submit(claim_and_operate).result(60)
    assert lease.event == 1
    queue.ack(lease)


@pytest.mark.parametrize("mode", ["tasks"])
def test_a_claim_stands_between_a_backlog_and_a_purge(connect):
    queue = connect(max_batch=50)

    async def all_at_once():
        calls = [queue.queue.publish(f"us/{n}", n, delay=600) for n in range(500)]
        calls += [queue.queue.publish("eu/1", "last"), queue.queue.claim(), queue.queue.purge(everything=True)]
        return await asyncio.gather(*calls)

    *_, lease, purged = queue.submit(all_at_once).result(60)
    assert (lease.event, purged) == ("last", 500)


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_claim_behind_a_message_times_out_and_the_message_stays(site, connect):
    queue = connect(timeout=TIMEOUT)
    with site.outage():
        queue.publish_soon("g", 1)
        with pytest.raises((Unavailable, OutcomeUnknown)):
            queue.claim()
    queue.flush()
    assert site.events("g") == [1]
