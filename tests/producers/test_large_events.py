"""Requests with large events keep their size, and are applied once."""

import pytest

from rqfast import Message
from tests.support.large_events import order

pytestmark = pytest.mark.not_on("embedded", "hub on file", reason="a file has no network")


@pytest.mark.parametrize("key", [None, "k"])
def test_large_events_are_stored_once_after_lost_replies(site, connect, key):
    queue = connect()
    lost = site.proxy.cut_after(lambda sent: b"(?,?),(?,?)" in sent.body, count=2)
    seqs = queue.publish_many([Message("g", order(n), key=key) for n in range(700)])
    assert len(lost.hits) == 2
    assert max(len(sent.body) for sent in site.proxy.seen()) <= 1_000_000
    found = site.observer.peek("g", 1000)
    assert [(one.seq, one.event) for one in found] == list(zip(seqs, map(order, range(700)), strict=True))
