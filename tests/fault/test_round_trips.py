"""A script that connects, publishes one message and closes needs at most four round trips."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from tests.fault.calls import GROUP, rows
from tests.fault.queues import FaultyQueue
from tests.support.proxy import Proxy

pytestmark = pytest.mark.cluster


def round_trips(proxies: Sequence[Proxy], script: Callable[[], None]) -> int:
    """Hold all replies until no more requests come, release them together, and count how often that was needed."""
    count = 0

    def arrived() -> int:
        return sum(len(proxy.seen(lambda _: True)) for proxy in proxies)

    with ThreadPoolExecutor(1) as pool:
        held = [proxy.delay(None, lambda _: True, reply=True, count=None) for proxy in proxies]
        released = before = arrived()
        running = pool.submit(script)
        while not wait([running], 0.05).done:
            if released < before == arrived() == released + sum(len(rule.hits) for rule in held):
                rules, held = held, [proxy.delay(None, lambda _: True, reply=True, count=None) for proxy in proxies]
                for rule in rules:
                    rule.remove()
                released, count = arrived(), count + 1
                for rule in rules:
                    rule.release()
            before = arrived()
        running.result()
    for proxy in proxies:
        proxy.clear()
    return count


@pytest.mark.parametrize("idle", [0, 86_400])
@pytest.mark.parametrize(("way", "expected"), [("all addresses", 4), ("a tunnel", 4), ("no discovery", 3)])
def test_a_short_script(q: FaultyQueue, way: str, expected: int, idle: int) -> None:
    def script() -> None:
        view = q.open(discover=way != "no discovery")
        view.publish(GROUP, 1)
        view.close()

    script()
    with Proxy(*q.proxied.proxies[-1].upstream) as tunnel:
        tunnel.addresses = q.proxy.addresses
        if way == "a tunnel":
            q.url = tunnel.url
        counts: list[int] = []
        # A busy machine can split one round into two, but it cannot join two rounds.
        while len(counts) < 5 and expected not in counts:
            q.execute(f"UPDATE {q.table('state')} SET t=t-?", idle)
            counts.append(round_trips([tunnel, *q.proxied.proxies], script))
    assert min(counts) == expected
    assert len(rows(q)) == 1 + len(counts)
