"""Invalid replies: the caller gets the truth or a typed error, and never waits forever.

tests/unit/test_core.py tests such replies on the core alone, byte by byte.
"""

from __future__ import annotations

import gzip
import tracemalloc
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import rqfast
from rqfast import OutcomeUnknown, RqfastError, Unavailable
from tests.fuzz.damage import _spoilt, damages
from tests.fuzz.settings import FUZZ
from tests.support.cluster import wait_until
from tests.support.proxy import Change, Exchange, Proxy, is_write
from tests.support.selection import size
from tests.support.time_limit import within

pytestmark = pytest.mark.slow

GROUP = "g"
# The timeout of a call in seconds, and the time after which a test counts as hanging.
SHORT = 0.3
HANGS = 30.0

Queue = rqfast.Transport[Any]


def is_read(exchange: Exchange) -> bool:
    """Return True for a read of the queue."""
    return exchange.path.startswith("/db/query")


@pytest.fixture(scope="module")
def queue(proxy: Proxy) -> Iterator[Queue]:
    """A client with a long timeout."""
    with rqfast.connect(proxy.url, timeout=HANGS) as queue:
        yield queue


@pytest.fixture(scope="module")
def hasty(proxy: Proxy, queue: Queue) -> Iterator[Queue]:
    """A client with a short timeout."""
    with rqfast.connect(proxy.url, timeout=SHORT) as queue:
        yield queue


def publishes(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    seq = queue.publish("new", 1)
    assert [message.seq for message in queue.peek("new", 9)] == [seq]


def publishes_once(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    seqs = {queue.publish("new", n, 1, rank=2, delay=9, headers={"a": 1}, dedup_id=f"{lease.seq}") for n in range(2)}
    assert [message.seq for message in queue.peek("new", 9)] == list(seqs)


def publishes_many(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    seqs = queue.publish_many([("new", 1), ("new", 2)], atomic=True)
    assert [message.seq for message in queue.peek("new", 9)] == list(seqs)


def acks(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    queue.ack(lease)
    assert queue.peek(GROUP, 1)[0].seq > lease.seq


def acks_and_claims(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    following = queue.claim("w", 60, ack=lease)
    assert following is not None and (following.event, following.attempts) == (2, 1)
    queue.extend(following, 90)


def hands_on(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    queue.ack(lease, publish=[("new", 1)])
    assert len(queue.peek("new", 9)) == 1 and queue.peek(GROUP, 1)[0].seq > lease.seq


def nacks(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    queue.nack(lease)
    again = queue.claim("w", 60)
    assert again is not None and (again.seq, again.attempts) == (lease.seq, 2)


def buries(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    queue.dead_letter(lease, "why")
    assert [letter.seq for letter in queue.dead_letters()] == [lease.seq]
    assert queue.redrive() == 1


def claims_a_run(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    queue.nack(lease)
    run = queue.claim_run("w", 60, 9)
    assert [one.event for one in run] == [1, 2]
    queue.ack_many(run)
    assert queue.peek(GROUP, 1) == []


def operates(queue: Queue, lease: rqfast.Lease[Any]) -> None:
    queue.pause(GROUP)
    assert queue.stats().paused == 1
    queue.resume(GROUP)
    assert queue.release(GROUP) is True
    assert queue.purge(GROUP) == 2


CALLS: list[Callable[[Queue, rqfast.Lease[Any]], None]] = [
    publishes, publishes_once, publishes_many, acks, acks_and_claims, hands_on, nacks, buries, claims_a_run, operates,
]  # fmt: skip


def prepared(queue: Queue, proxy: Proxy) -> rqfast.Lease[Any]:
    """Leave only two messages, both in one group, and claim the first."""
    proxy.clear()
    for group in queue.groups(limit=1000):
        queue.release(group.group_id)
        queue.resume(group.group_id)
    queue.purge(everything=True)
    queue.publish_many([(GROUP, 1), (GROUP, 2)])
    lease = queue.claim("w", 600)
    assert lease is not None and lease.event == 1
    return lease


@settings(FUZZ, max_examples=size(60, 150))
@given(st.sampled_from(CALLS), damages, st.integers(0, 2), st.sampled_from([is_write, is_read]))
def test_a_damaged_reply_changes_nothing_of_what_a_call_does(
    queue: Queue,
    proxy: Proxy,
    call: Callable[[Queue, rqfast.Lease[Any]], None],
    damage: Change,
    skip: int,
    which: Callable[[Exchange], bool],
) -> None:
    lease = prepared(queue, proxy)
    proxy.rewrite(damage, which, skip=skip)
    with within(HANGS):
        call(queue, lease)


def published(queue: Queue, lease: rqfast.Lease[Any]) -> bool:
    """Return True if a publish succeeds. The back-off between retries has grown by now."""
    with suppress(OutcomeUnknown, Unavailable):
        return queue.publish("later", 2) > lease.seq
    return False


@settings(FUZZ, max_examples=size(8, 20))
@given(damages)
def test_no_reply_but_damaged_ones_is_an_error_that_says_what_is_known(
    queue: Queue, hasty: Queue, proxy: Proxy, damage: Change
) -> None:
    lease = prepared(queue, proxy)
    rule = proxy.rewrite(damage, lambda exchange: True, count=None)
    with within(HANGS):
        for call in (lambda: hasty.publish("new", 1), lambda: hasty.ack(lease), hasty.stats):
            with pytest.raises((OutcomeUnknown, Unavailable)) as found:
                call()
            assert "rqfast" not in str(found.value.__cause__ or "")
    rule.remove()
    # The unknown operation was applied once or never, and the client still works.
    assert len(queue.peek("new", 9)) <= 1
    wait_until("the client to come back", lambda: published(hasty, lease), HANGS)


@settings(FUZZ, max_examples=size(10, 25))
@given(damages, st.integers(0, 12))
def test_a_client_that_opens_is_told_nonsense(queue: Queue, proxy: Proxy, damage: Change, skip: int) -> None:
    proxy.clear()
    proxy.rewrite(damage, lambda exchange: True, skip=skip, count=2)
    with (
        within(HANGS),
        suppress(RqfastError),
        rqfast.connect(proxy.url, timeout=SHORT, connect_retries=1, retry_delay=SHORT) as other,
    ):
        other.publish("new", 1)


@pytest.mark.parametrize("value", [True, {}, [[0]], "no"], ids=repr)
def test_a_publish_refuses_a_wrong_seq_in_a_reply_without_rows(queue, proxy, value):
    lease = prepared(queue, proxy)
    with rqfast.connect(proxy.url, timeout=SHORT, connect_retries=30) as hasty:
        # Right after another publish, the next one asks for no rows.
        wait_until("a publish", lambda: published(hasty, lease), HANGS)
        rule = proxy.rewrite(_spoilt(0, value), lambda exchange: True, count=None)
        with pytest.raises((OutcomeUnknown, Unavailable)):
            hasty.publish("new", 1)
        rule.remove()
        wait_until("the client to come back", lambda: published(hasty, lease), HANGS)


def test_a_packed_reply_is_not_unpacked(queue: Queue, proxy: Proxy) -> None:
    """rqlite never compresses replies, and 100 kB could become 100 MB here."""
    proxy.clear()
    packed = gzip.compress(b" " * (100 << 20) + b"{}", compresslevel=1)
    rule = proxy.answer(200, packed, headers=[("Content-Encoding", "gzip")], delivered=True)
    tracemalloc.start()
    try:
        seq = queue.publish("packed", 1)
        most = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert len(rule.hits) == 1 and most < 20 << 20
    assert [message.seq for message in queue.peek("packed", 9)] == [seq]
