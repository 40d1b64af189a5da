"""Workers behind a line of 1 Mbit/s, in virtual time."""

import asyncio
import logging
import time

import pytest

import rqfast
from tests.subscriptions.slow_link import JOBS, MBIT, open_site
from tests.support.virtual_link import FAST

pytestmark = pytest.mark.slow

INBOX = [{"source": JOBS}]
PREFIXES = [{"prefix": str(digit)} for digit in range(10)]


@pytest.fixture
def site():
    with open_site() as site:
        yield site


@pytest.fixture
def check(site, caplog):
    """Return a function that checks the result of `Site.serve`, given the bytes of all messages."""

    def check(result, size):
        seconds, downloaded = result
        assert site.numbers == list(range(site.published))
        assert site.attempts == {1}
        assert seconds < 2 * size / MBIT
        assert downloaded < 1.3 * size
        warnings = [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]
        assert [text for text in warnings if "max_attempts=" not in text] == []

    return check


@pytest.mark.parametrize(
    ("count", "size", "groups", "options"),
    [
        pytest.param(20, 150_000, None, {}, id="longer than the timeout"),
        pytest.param(20, 500_000, None, {}, id="longer than the lease"),
        pytest.param(2, 2_000_000, 1, {}, id="one message is too long"),
        pytest.param(20, 500_000, None, {"sources": INBOX}, id="inbox"),
        pytest.param(150, 50_000, None, {"sources": PREFIXES}, id="ten subscriptions"),
        pytest.param(100, 50_000, None, {"concurrency": 500, "seconds": 0.1}, id="concurrency"),
        pytest.param(100, 50_000, None, {"prefetch": 500, "concurrency": 1, "seconds": 0.25}, id="prefetch"),
        pytest.param(120, 50_000, 4, {"run": 25, "batch": 25, "concurrency": 100}, id="batches of runs"),
    ],
)
def test_each_message_crosses_the_line_once(site, check, count, size, groups, options):
    site.run(site.publish(count, size, groups, inbox=options.get("sources") is INBOX))
    check(site.run(site.serve(site.worker(**options))), count * size)


def test_a_claim_whose_reply_is_cut_reads_its_messages_only_once_more(site, check):
    def cut():
        for connection in site.nodes.connections:
            connection.close()

    site.run(site.publish(20, 150_000))
    site.nodes.loop.call_later(3, cut)
    check(site.run(site.serve(site.worker())), 20 * 150_000)


@pytest.mark.parametrize("options", [{}, {"prefetch": 100}], ids=["default", "prefetch"])
def test_large_messages_follow_tiny_ones(site, check, options):
    site.run(site.publish(3000, 5))
    site.run(site.publish(20, 500_000))
    check(site.run(site.serve(site.worker(**options))), 20 * 500_000)


@pytest.mark.parametrize(
    ("groups", "options"), [(None, {}), (1, {"run": 20}), (None, {"sources": INBOX})], ids=["heads", "runs", "inbox"]
)
def test_claims_shrink_to_two_seconds(site, groups, options):
    site.run(site.publish(40, 50_000, groups, inbox="sources" in options))
    site.run(site.serve(site.worker(batch=20, **options)))
    first, *later = [len(numbers) for _, numbers in site.calls]
    assert first == 20
    assert 3 <= max(later) <= 5


def test_claims_grow_again_on_a_fast_link(site):
    async def speed_up():
        await asyncio.sleep(21)
        site.set_rate(FAST)

    site.run(site.publish(250, 50_000))
    site.run(site.serve(site.worker(batch=50), until=speed_up()))
    sizes = [len(numbers) for _, numbers in site.calls]
    assert sizes[1] <= 5
    assert sizes[4] == 50


def test_a_busy_node_gives_full_batches(site):
    site.set_rate(FAST)
    site.run(site.publish(60, 50_000))
    site.nodes.scenario.per_commit = 3.0
    site.run(site.serve(site.worker(batch=20)))
    assert [len(numbers) for _, numbers in site.calls] == [20, 20, 20]


@pytest.mark.parametrize("sources", [[{}], INBOX], ids=["queue", "inbox"])
def test_two_workers_do_not_take_leases_from_each_other_forever(site, sources):
    site.run(site.publish(10, 500_000, inbox=sources is INBOX))
    site.run(site.serve(site.worker(sources), site.worker(sources)))
    assert site.numbers == list(range(10))


def test_claim_ahead_outlasts_the_timeout_of_a_call(site):
    async def consume():
        numbers, failures = [], 0
        async with rqfast.connect_async(site.nodes.url, hub=False, claim_ahead=40) as queue:
            while len(numbers) < site.published:
                began = time.monotonic()
                try:
                    lease = await queue.claim()
                except rqfast.OutcomeUnknown:
                    assert time.monotonic() - began < 10.5
                    failures += 1
                else:
                    assert lease.attempts == 1
                    numbers.append(int(lease.event))
                    await queue.ack(lease)
        return sorted(numbers), failures

    site.run(site.publish(100, 50_000))
    assert site.run(consume()) == (list(range(100)), 1)
    assert site.nodes.down.carried < 1.3 * 100 * 50_000
