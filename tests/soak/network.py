"""Faults of the network, caused by the proxy in front of a server."""

from __future__ import annotations

import contextlib
import json
import time
from collections.abc import Callable
from typing import NamedTuple

from tests.soak.site import Site
from tests.support.cluster import Node
from tests.support.ports import NOWHERE
from tests.support.proxy import Exchange, Match, Proxy, ProxyError, Rule, is_write

MANY = 10
WAIT_SECONDS = 3.0
NOT_LEADER = b"leader not found"
AMBIGUOUS = b"leadership lost while committing log"


class Seen(NamedTuple):
    """The effect of a fault.

    Attributes:
        hits: the number of requests or connections.
        applied: lost replies of requests that the server had applied.
        not_applied: lost replies of other requests.
        election: how long the cluster had no leader (seconds). None if it always had one.
        since: when the fault began (`time.monotonic`). None if it began at once.
    """

    hits: int
    applied: int = 0
    not_applied: int = 0
    election: float | None = None
    since: float | None = None


Act = Callable[[Site, Node | None], Seen]


def is_applied(exchange: Exchange) -> bool:
    """Return True if the server applied a request, according to the answer that the client did not get.

    A repeated request that was applied before is refused by one of its statements, so it changes nothing.
    """
    if not exchange.delivered or exchange.status != 200:
        return False
    try:
        reply = json.loads(exchange.reply)
        return not reply.get("error") and not any("error" in result for result in reply.get("results", ()))
    except ValueError, AttributeError, TypeError:
        return False


def lost(rule: Rule, proxy: Proxy, seconds: float = WAIT_SECONDS, count: int = MANY) -> Seen:
    """Wait until a rule has lost the replies of `count` requests, or the time is over."""
    wait_hits(rule, proxy, seconds, count)
    hits = list(rule.hits)
    writes = [exchange for exchange in hits if is_write(exchange)]
    applied = sum(map(is_applied, writes))
    return Seen(len(hits), applied, sum(not exchange.delivered for exchange in writes))


def wait_hits(rule: Rule, proxy: Proxy, seconds: float, count: int) -> None:
    """Wait until a rule has matched `count` times, or the time is over. Then remove it."""
    with contextlib.suppress(ProxyError):
        proxy.wait_for(lambda: len(rule.hits) >= count, "hits", seconds)
    rule.remove()


def matching(site: Site, node: Node | None) -> Match:
    """Match writes in front of the leader, and all requests in front of other nodes, which get no writes."""
    return is_write if node is site.leader() else _any


def cut_after(site: Site, node: Node | None) -> Seen:
    """The server gets the request, but the client gets no reply."""
    proxy = site.proxy_of(node)
    return lost(proxy.cut_after(matching(site, node), count=MANY), proxy)


def cut_before(site: Site, node: Node | None) -> Seen:
    """The server never sees the request."""
    proxy = site.proxy_of(node)
    return lost(proxy.cut_before(matching(site, node), count=MANY), proxy)


def cut_half(site: Site, node: Node | None) -> Seen:
    """The client gets half of the reply."""
    proxy = site.proxy_of(node)
    return lost(proxy.cut_half(matching(site, node), count=MANY), proxy)


def late(site: Site, node: Node | None) -> Seen:
    """The connection is cut, and the server gets the request seconds later. Usually the client has repeated it."""
    proxy = site.proxy_of(node)
    rule = proxy.hold_request(matching(site, node), count=3)
    wait_hits(rule, proxy, WAIT_SECONDS, 3)
    time.sleep(site.dice.uniform(0.2, 2.0))
    if rule.hits:
        with contextlib.suppress(OSError, EOFError):
            rule.deliver()
    # The first copy is applied, whichever it is. So these do not count as applied or not applied.
    return Seen(len(rule.hits))


def delays(site: Site, node: Node | None) -> Seen:
    """Requests and replies are delayed."""
    proxy, match = site.proxy_of(node), matching(site, node)
    requests = proxy.delay(site.dice.uniform(0.1, 0.8), match, count=2 * MANY)
    replies = proxy.delay(site.dice.uniform(0.1, 0.8), match, reply=True, count=2 * MANY)
    wait_hits(requests, proxy, WAIT_SECONDS, 2 * MANY)
    wait_hits(replies, proxy, WAIT_SECONDS, 2 * MANY)
    return Seen(len(requests.hits) + len(replies.hits))


def stall(site: Site, node: Node | None) -> Seen:
    """The connection stays open without an answer, and is cut at the end."""
    proxy = site.proxy_of(node)
    seconds = site.dice.choice((2.0, 4.0, 9.0))
    rule = proxy.stall(matching(site, node), delivered=site.dice.random() < 0.5, count=3)
    wait_hits(rule, proxy, WAIT_SECONDS, 3)
    if rule.hits:
        time.sleep(seconds)
    rule.release()
    writes = [exchange for exchange in rule.hits if is_write(exchange)]
    return Seen(len(rule.hits), sum(map(is_applied, writes)), sum(not exchange.delivered for exchange in writes))


def close_idle(site: Site, node: Node | None) -> Seen:
    """Idle connections are closed repeatedly."""
    proxy = site.proxy_of(node)
    closed = 0
    for _ in range(MANY):
        closed += proxy.close_idle()
        time.sleep(0.05)
    return Seen(closed)


def answer_500(site: Site, node: Node | None) -> Seen:
    """The proxy answers 500. If the text says that the request may be applied, it sometimes was."""
    proxy = site.proxy_of(node)
    delivered = site.dice.random() < 0.5
    body = AMBIGUOUS if delivered else site.dice.choice((AMBIGUOUS, NOT_LEADER, b"no"))
    return lost(proxy.answer(500, body, matching(site, node), delivered=delivered, count=MANY), proxy)


def answer_503(site: Site, node: Node | None) -> Seen:
    """The proxy answers 503."""
    proxy = site.proxy_of(node)
    return lost(proxy.answer(503, NOT_LEADER, matching(site, node), count=MANY), proxy)


def answer_301(site: Site, node: Node | None) -> Seen:
    """The proxy redirects to another node, or to an address where nothing listens."""
    proxy = site.proxy_of(node)
    others = [site.links.url(one.url) for one in site.proxies if one is not proxy] + [NOWHERE]
    location = f"{site.dice.choice(others)}/db/execute"
    rule = proxy.answer(301, b"", matching(site, node), headers=[("Location", location)], count=MANY)
    wait_hits(rule, proxy, WAIT_SECONDS, MANY)
    return Seen(len(rule.hits))


def garbage(site: Site, node: Node | None) -> Seen:
    """The proxy answers with status 200 and an invalid body. The server may have the request."""
    proxy = site.proxy_of(node)
    body = site.dice.choice(
        (b"", b"\x00\xff\xfe", b"<html>Hello</html>", b'{"results":[{"rows', b'{"results":17}', b"[]")
    )
    delivered = site.dice.random() < 0.5
    return lost(proxy.answer(200, body, matching(site, node), delivered=delivered, count=MANY), proxy)


def _any(exchange: Exchange) -> bool:
    return True


FAULTS: dict[str, Act] = {
    "reply cut": cut_after,
    "request cut": cut_before,
    "reply cut half-way": cut_half,
    "request delivered late": late,
    "delays": delays,
    "stall": stall,
    "idle connections closed": close_idle,
    "answer 500": answer_500,
    "answer 503": answer_503,
    "answer 301": answer_301,
    "garbage": garbage,
}
