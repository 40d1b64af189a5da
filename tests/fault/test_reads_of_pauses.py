"""The pauses of subscriptions are read in the same request as the numbers."""

import pytest

from tests.support.command import call

pytestmark = pytest.mark.cluster


def test_a_past_pause_costs_no_request(one, one_node):
    def requests(view):
        before = len(one.proxy.seen(is_read))
        assert view.stats().ready == len(view.groups(state="ready")) == 1
        return len(one.proxy.seen(is_read)) - before

    def is_read(exchange):
        return exchange.path.startswith("/db/query") and b"paused" in exchange.body

    one.open().publish("g", 1)
    for command in ("pause", "resume"):
        assert call(command, "--subscription", one.queue, "--url", one_node.url, "--queue", one.queue).ok
    view = one.open()
    assert requests(view) == 2
