"""Each network fault for each important call: one effect and the right answer."""

from __future__ import annotations

import random
import secrets
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import pytest

import rqfast
from tests.fault.calls import CALLS, GROUP, Call, empty, rows, take
from tests.fault.faults import FAULTS, own_queue, removed, side_by_side
from tests.fault.queues import FaultyQueue
from tests.fault.recorded import Crew
from tests.support.cluster import wait_until
from tests.support.proxy import Fault, Match, Proxy, Rule, contains, is_write
from tests.support.views import QueueUnderTest, View

PATIENCE = 30.0  # timeout for calls on a busy machine
MADE = {call.name: call for call in CALLS}
ESSENTIAL = [MADE[name] for name in ("publish", "publish with a dedup id", "claim", "ack", "nack", "extend")]


def on_all(q: FaultyQueue, fault: Callable[[Proxy, Match], Rule], match: Match) -> list[Rule]:
    return [fault(proxy, match) for proxy in q.proxied.proxies]


def test_each_fault_meets_each_call_once(any_q: FaultyQueue) -> None:
    def meet_all(call: Call) -> None:
        with own_queue(any_q) as q:
            view = q.open(timeout=PATIENCE)
            for name, fault in FAULTS.items():
                state = call.prepare(view)
                rules = on_all(any_q, fault, contains(str(q.queue)))
                answer = call.make(view, state)
                assert removed(rules) >= 1, f"{call.name} never met '{name}'"
                call.check(q, view, state, answer)
                empty(q)

    side_by_side(meet_all, ESSENTIAL)


def test_idle_connections_are_closed_before_each_call(any_q: FaultyQueue) -> None:
    view = any_q.open(timeout=PATIENCE)
    for call in ESSENTIAL:
        state = call.prepare(view)
        assert sum(proxy.close_idle() for proxy in any_q.proxied.proxies) >= 1
        call.check(any_q, view, state, call.make(view, state))
        empty(any_q)


# -- the server stays away past the time-out -----------------------------------------------------------------

SILENCE: dict[str, Callable[[Proxy, Match], Rule]] = {
    "replies lost": lambda proxy, match: proxy.cut_after(match, count=None),
    "requests lost": lambda proxy, match: proxy.cut_before(match, count=None),
    "applied, never answered": lambda proxy, match: proxy.stall(match, count=None),
}
TIMEOUT = 1.0
Fails = Callable[[Callable[[], Any]], None]


def publish_again(q: QueueUnderTest, view: View, fails: Fails, hasty: View) -> None:
    dedup_id = secrets.token_hex(8)
    fails(lambda: hasty.publish(GROUP, "once", dedup_id=dedup_id))
    seq = view.publish(GROUP, "once", dedup_id=dedup_id)
    assert rows(q, "seq, event") == [(seq, '"once"')]
    assert view.publish(GROUP, "once", dedup_id=dedup_id) == seq
    assert rows(q) == [(seq,)]


def claim_again(q: QueueUnderTest, view: View, fails: Fails, hasty: View) -> None:
    """A message claimed by a call that failed comes back when its lease ends, at the latest."""
    seq = view.publish(GROUP, "once")
    fails(lambda: hasty.claim("w", 2))
    lease = view.claim("w", 60, wait=30)
    assert lease is not None and (lease.seq, lease.attempts) in [(seq, 1), (seq, 2)]
    view.ack(lease)


def settle_again(
    how: Callable[[View, Any], Any],
    q: QueueUnderTest,
    view: View,
    fails: Fails,
    hasty: View,
) -> None:
    """One of the two settlements is applied."""
    seq = view.publish(GROUP, "once")
    lease = take(view)
    fails(lambda: how(hasty, lease))
    with suppress(rqfast.LeaseLost):
        how(view, lease)
    if rows(q):
        again = view.claim("w", 60)
        assert (again is None) == (rows(q, "token")[0][0] == lease.token)
        view.ack(again or lease)
    assert rows(q) == []
    assert seq == lease.seq


AGAIN: dict[str, Callable[[QueueUnderTest, View, Fails, View], None]] = {
    "publish": publish_again,
    "claim": claim_again,
    "ack": partial(settle_again, lambda view, lease: view.ack(lease)),
    "nack": partial(settle_again, lambda view, lease: view.nack(lease)),
    "extend": partial(settle_again, lambda view, lease: view.extend(lease, 60)),
}


@pytest.mark.steady_clock
def test_again_after_an_outcome_that_could_not_be_told(any_q: FaultyQueue) -> None:
    """The call fails only after its timeout. Repeating it leaves one effect."""

    def meet_all(name: str) -> None:
        with own_queue(any_q) as q:
            view = q.open(timeout=PATIENCE)
            for what, silence in SILENCE.items():
                rules: list[Rule] = []

                def fails(call: Callable[[], Any], silence: Any = silence, rules: list[Rule] = rules) -> None:
                    rules += on_all(any_q, silence, contains(str(q.queue)))
                    start = time.monotonic()
                    with pytest.raises(rqfast.OutcomeUnknown):
                        call()
                    assert time.monotonic() - start > 0.9 * TIMEOUT
                    removed(rules)

                # Use a new client: the old lane is still checking the outcome.
                AGAIN[name](q, view, fails, q.open(timeout=TIMEOUT))
                assert sum(len(rule.hits) for rule in rules) >= 1, f"{name} never met '{what}'"
                empty(q)

    side_by_side(meet_all, AGAIN)


# -- under load ------------------------------------------------------------------------------------------------


def test_each_fault_under_load(any_q: FaultyQueue, crew: Crew) -> None:
    """Inject each fault in turn, on every request after the next few, until it was hit several times."""
    draw = random.Random(7)
    met: Counter[str] = Counter()
    crew.start(lambda: any_q.open(timeout=4))
    crew.wait_done(20)
    proxies = any_q.proxied.proxies
    hold: dict[str, Callable[[Proxy, Match], Rule]] = {"held": lambda proxy, match: proxy.hold_request(match)}
    for name, fault in [*FAULTS.items(), *hold.items()] * 2:
        rules = on_all(any_q, fault, is_write)
        for rule in rules:
            rule.left, rule.skip = draw.randrange(1, 4), draw.randrange(3)
        wait_until(f"a request that meets '{name}'", lambda rules=rules: any(rule.hits for rule in rules))
        if draw.random() < 0.3:
            draw.choice(proxies).cut_all()
        for proxy in proxies:
            proxy.close_idle()
        for rule in rules:
            rule.remove()
            rule.release()
            met[name] += len(rule.hits)
            if rule.fault is Fault.HOLD and rule.hits:
                rule.deliver()
    any_q.proxied.clear()
    crew.finish(any_q.open(timeout=PATIENCE))
    assert min(met[name] for name in FAULTS) >= 2
