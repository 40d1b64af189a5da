"""Network faults, and ways to let several queues meet them at once."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from typing import Any

from tests.fault.queues import FaultyQueue
from tests.support.ports import NOWHERE
from tests.support.proxy import Match, Proxy, Rule
from tests.support.views import QueueUnderTest, queue_name

NOT_LEADER = b'{"results":[],"error":"not leader"}'
LOST_LEADERSHIP = b'{"results":[],"error":"leadership lost while committing log"}'
REDIRECT = [("Location", f"{NOWHERE}/db/execute?transaction")]

FAULTS: dict[str, Callable[[Proxy, Match], Rule]] = {
    "cut before it is delivered": lambda proxy, match: proxy.cut_before(match),
    "cut after it was delivered": lambda proxy, match: proxy.cut_after(match),
    "half a reply": lambda proxy, match: proxy.cut_half(match),
    "late request": lambda proxy, match: proxy.delay(0.2, match),
    "late reply": lambda proxy, match: proxy.delay(0.2, match, reply=True),
    "applied, never answered": lambda proxy, match: proxy.stall(match),
    "not delivered, never answered": lambda proxy, match: proxy.stall(match, delivered=False),
    "500": lambda proxy, match: proxy.answer(500, b"something never heard of", match),
    "500 of what was applied": lambda proxy, match: proxy.answer(500, b"never heard of", match, delivered=True),
    "503": lambda proxy, match: proxy.answer(503, b"leader not found", match),
    "301 to where nobody is": lambda proxy, match: proxy.answer(301, b"", match, headers=REDIRECT),
    "301 to itself": lambda proxy, match: proxy.answer(301, b"", match, headers=[("Location", proxy.url)]),
    "garbage": lambda proxy, match: proxy.answer(200, b"garbage", match),
    "garbage of what was applied": lambda proxy, match: proxy.answer(200, b'{"results":[{', match, delivered=True),
}


@contextmanager
def own_queue(q: FaultyQueue) -> Iterator[QueueUnderTest]:
    """Another queue behind the same proxies. `contains(queue)` matches only its writes."""
    own = QueueUnderTest(q.engine, q.colour, q.database, queue_name())
    own.url = q.url
    with closing(own):
        yield own


def side_by_side(step: Callable[[Any], None], things: Iterable[Any]) -> None:
    """Run `step` for each thing in its own thread. Raise the first failure after all have ended."""
    things = list(things)
    with ThreadPoolExecutor(len(things)) as pool:
        for future in [pool.submit(step, thing) for thing in things]:
            future.result()


def removed(rules: list[Rule]) -> int:
    """Remove and release the rules. Return their hit count."""
    for rule in rules:
        rule.remove()
        rule.release()
    return sum(len(rule.hits) for rule in rules)
