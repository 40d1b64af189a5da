"""Server clocks are wrong and the leader changes. No lease or delay ends early or late.

tests/contract/test_time.py covers clients with wrong wall clocks. Here they also run under load, over elections.
"""

from __future__ import annotations

import json
import logging
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self

import pytest

from tests.fault.queues import FaultyQueue
from tests.fault.recorded import HOUR, Crew
from tests.support.cluster import wait_until
from tests.support.databases import ClusterDatabase
from tests.support.devserver import DevDatabase, DevServer
from tests.support.proxy import Change, Exchange, contains
from tests.support.views import QueueUnderTest, View, queue_name

MINUTE = 61.0  # more than `rqfast.backends.clock.JUMP_THRESHOLD`
SHORT = 1.5
LATE = 20.0  # margin for a busy machine, far from a minute


def tells_the_time(exchange: Exchange) -> bool:
    return b"unixepoch" in exchange.body


def off_by(seconds: float) -> Change:
    """Shift the clock that a server reports."""

    def change(body: bytes) -> bytes:
        reply = json.loads(body)
        wall = reply["results"][1]["values"][0]
        assert abs(wall[0] - time.time()) < MINUTE
        wall[0] += seconds
        return json.dumps(reply).encode()

    return change


class Held:
    """A lease and a delayed message that must last over a minute, whatever servers report."""

    def __init__(self, view: View) -> None:
        self.view = view
        view.publish("held", "held")
        lease = view.claim("holder", 90)
        assert lease is not None and lease.group_id == "held"
        self.lease = lease
        view.publish("delayed", "delayed", delay=90)

    def check(self, *views: View) -> None:
        """Check that short leases and delays end on time and the long ones continue, for all clients.
        Some clients connected after a server's time changed."""
        begun: dict[str, float] = {}
        for n, view in enumerate(views):
            begun[f"lease {n}"] = time.monotonic()
            view.publish(f"lease {n}", n)
            lease = view.claim("crashes", SHORT)
            assert lease is not None and lease.group_id == f"lease {n}"
            begun[f"delay {n}"] = time.monotonic()
            view.publish(f"delay {n}", n, delay=SHORT)
        for turn in range(len(begun)):
            view = views[turn % len(views)]
            lease = view.claim("next", 60, wait=LATE)
            assert lease is not None, f"waited {LATE:g} s for one of {list(begun)}"
            assert lease.group_id in begun, f"{lease.group_id} came too early"
            lasted = time.monotonic() - begun.pop(lease.group_id)
            assert lasted > SHORT - 0.05, f"{lease.group_id} ended after {lasted:.3f} s"
            view.ack(lease)
        assert views[0].claim("thief", 60) is None
        assert self.lease.remaining() > 0

    def settle(self) -> None:
        """The lease must still be valid."""
        self.view.extend(self.lease, 90)
        self.view.ack(self.lease)


class Moving:
    """A context manager that keeps the queue's time moving, as regular work does."""

    def __init__(self, view: View) -> None:
        self._view = view
        self._moves = 0
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._move, daemon=True)

    def wait(self) -> None:
        """Wait until a call that began after this one has moved the time."""
        seen = self._moves
        wait_until("somebody to move the queue's time", lambda: self._moves > seen + 1, 30)

    def _move(self) -> None:
        while not self._over.wait(0.05):
            self._view.publish("moving", 1, delay=HOUR)
            self._moves += 1

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join(30)


def check_each(open_view: Callable[[], View], steps: list[Callable[[], Any]]) -> None:
    """Apply each step. Before and after, old and new clients must see the right time."""
    held = Held(open_view())
    with Moving(open_view()) as moving:
        old = open_view()
        held.check(old)
        for step in steps:
            step()
            moving.wait()
            held.check(open_view(), old)
    held.settle()


def tell(q: FaultyQueue, seconds: float) -> Callable[[], None]:
    """Return a step that shifts all server clocks."""

    def step() -> None:
        q.proxied.clear()
        for proxy in q.proxied.proxies:
            proxy.rewrite(off_by(seconds), tells_the_time, count=None)

    return step


@pytest.mark.cluster
def test_the_time_of_a_server_is_off(one: FaultyQueue, caplog: pytest.LogCaptureFixture) -> None:
    """Other clients move the queue's time."""
    with caplog.at_level(logging.WARNING, logger="rqfast"):
        check_each(lambda: one.open(timeout=30), [tell(one, off) for off in (MINUTE, HOUR, -HOUR)])
    told = [record.getMessage() for record in caplog.records if "ahead of the queue's time" in record.getMessage()]
    assert len(told) == 2 and one.proxied.proxies[0].url in told[0], told


@pytest.mark.cluster
@pytest.mark.parametrize("off", [10.0, 55.0])
def test_a_server_that_is_seconds_ahead_does_not_move_the_time(
    one: FaultyQueue, off: float, caplog: pytest.LogCaptureFixture
) -> None:
    """If it did, each lease would end `off` seconds early."""
    old = one.open(timeout=30)
    held = Held(old)
    tell(one, off)()
    with Moving(old) as moving, caplog.at_level(logging.WARNING, logger="rqfast"):
        moving.wait()
        new = one.open(timeout=30)
        new.publish("now", 1)
        assert new.peek("now")[0].published_at < time.time() + SHORT
    assert "correct that clock" in caplog.text
    held.settle()


@pytest.mark.cluster
def test_a_client_that_is_seconds_behind_its_server_skips_idle_time(
    one: FaultyQueue, caplog: pytest.LogCaptureFixture
) -> None:
    off = 30.0
    tell(one, off)()
    Held(one.open(timeout=30))
    time.sleep(2 * SHORT)
    opened_at = time.time()
    with caplog.at_level(logging.WARNING, logger="rqfast"):
        new = one.open(timeout=30)
    new.publish("now", 1)
    assert opened_at < new.peek("now")[0].published_at - off < time.time() + SHORT
    assert "correct that clock" not in caplog.text


@pytest.mark.cluster
def test_a_client_takes_the_time_of_a_server_that_another_client_confirms(one: FaultyQueue) -> None:
    """Another client writes first, so the jump fails. The time of that write is old when the new client reads it."""
    off = 30.0
    tell(one, off)()
    old = one.open(timeout=30)
    Held(old)
    time.sleep(2 * SHORT)
    jump = one.proxy.delay(None, contains("SET t=NULL"), count=None)
    with ThreadPoolExecutor(1) as pool:
        opening = pool.submit(one.open, timeout=30)
        jump.wait()
        old.publish("old", 1)
        written_at = time.time()
        time.sleep(2 * SHORT)
        jump.remove()
        jump.release()
        new = opening.result()
    new.publish("now", 1)
    assert new.peek("now")[0].published_at - off > written_at + SHORT


@pytest.mark.cluster
def test_a_slow_write_that_skips_idle_time_does_not_leave_the_clock_behind(one: FaultyQueue) -> None:
    earlier = one.open(clock=lambda: time.time() - HOUR)
    earlier.publish("earlier", 1)
    earlier.close()
    slow = one.proxy.delay(None, reply=True)
    with ThreadPoolExecutor(1) as pool:
        opening = pool.submit(one.open, timeout=30)
        slow.wait()
        written_at = time.time()
        time.sleep(SHORT)
        slow.release()
        view = opening.result()
    view.publish("now", 1)
    assert view.peek("now")[0].published_at > written_at + SHORT / 2


@pytest.mark.cluster
def test_a_client_that_comes_when_nobody_could_write_counts_like_the_others(one: FaultyQueue) -> None:
    """As after an election: the queue's time stood still and the server's clock is behind."""
    old = one.open(timeout=30)
    Held(old)
    old.publish("g", 1)
    time.sleep(2 * SHORT)
    tell(one, -HOUR)()

    def new_claims() -> float:
        lease = one.open(timeout=30).claim("new", SHORT)
        assert lease is not None and lease.group_id == "g"
        return time.monotonic()

    with ThreadPoolExecutor(1) as pool:
        claimed = pool.submit(new_claims)
        one.proxy.wait_for(lambda: one.proxy.rules[0].hits != [], "a client to ask for the time")
        with Moving(old):
            begun = claimed.result(30)
            lease = old.claim("next", 60, wait=LATE)
    assert lease is not None and lease.group_id == "g"
    lasted = time.monotonic() - begun
    assert lasted > SHORT / 2, f"the lease ended after {lasted:.3f} s"


@pytest.mark.cluster
def test_a_client_that_comes_during_a_stall_counts_like_the_others(one: FaultyQueue) -> None:
    """The server's clock is behind, and the other clients cannot write for longer than a second."""
    old = one.open(timeout=30)
    Held(old)
    old.publish("g", 1)
    tell(one, -HOUR)()

    def new_claims() -> float:
        lease = one.open(timeout=30).claim("new", SHORT)
        assert lease is not None and lease.group_id == "g"
        return time.monotonic()

    with ThreadPoolExecutor(1) as pool, Moving(old):
        stall = one.proxy.delay(None, contains("moving"))
        stall.wait()
        time.sleep(SHORT / 2)
        claimed = pool.submit(new_claims)
        one.proxy.wait_for(lambda: one.proxy.rules[0].hits != [], "a client to ask for the time")
        time.sleep(1.3)
        stall.release()
        begun = claimed.result(30)
        lease = old.claim("next", 60, wait=LATE)
    assert lease is not None and lease.group_id == "g"
    lasted = time.monotonic() - begun
    assert lasted > SHORT - 0.2, f"the lease ended after {lasted:.3f} s"


@pytest.mark.cluster
@pytest.mark.parametrize("offs", [(0.0, MINUTE, HOUR), (HOUR, 0.0, -HOUR)], ids=["ahead", "behind"])
def test_the_next_leader_tells_another_time(mortal: FaultyQueue, offs: tuple[float, ...]) -> None:
    def another_leads(off: float) -> Callable[[], None]:
        def step() -> None:
            leader = mortal.cluster.leader()
            leader.kill()
            tell(mortal, off)()
            mortal.cluster.wait_leader()
            leader.restart()

        return step

    tell(mortal, offs[0])()
    check_each(lambda: mortal.open(timeout=30), [another_leads(off) for off in offs[1:]])


@pytest.mark.slow
def test_the_dev_server_comes_back_with_another_time(tmp_path: Path) -> None:
    """Restart it with `--clock-skew`."""
    servers = [DevServer(tmp_path / "q.db").__enter__()]
    q = QueueUnderTest("dev server", "async", ClusterDatabase(DevDatabase(servers[0])), queue_name())

    def again(off: float) -> Callable[[], None]:
        def step() -> None:
            last = servers[-1]
            last.__exit__(None, None, None)
            servers.append(DevServer(tmp_path / "q.db", last.port, clock_skew=off).__enter__())

        return step

    try:
        check_each(lambda: q.open(timeout=30), [again(off) for off in (MINUTE, HOUR, -HOUR)])
        q.close()
    finally:
        servers[-1].__exit__(None, None, None)


# -- under load ------------------------------------------------------------------------------------------------


@pytest.mark.cluster
def test_all_clocks_are_wrong_under_load(mortal: FaultyQueue, crew: Crew) -> None:
    """Clocks of clients and servers are an hour off, the clients' are stepped, and the leader dies."""
    crew.start_processes(mortal.address._replace(options={**mortal.options, "timeout": 30}), (HOUR, -HOUR, MINUTE))
    crew.wait_done(30)
    for off in (HOUR, -HOUR):
        tell(mortal, off)()
        leader = mortal.cluster.leader()
        leader.kill()
        mortal.cluster.wait_leader()
        late = mortal.open(timeout=30)
        late.publish("late", 1, delay=90)
        crew.wait_done(30)
        leader.restart()
    assert late.purge("late") == 2, "none of them came"
    crew.finish(mortal.open(timeout=30))
    assert crew.unsure() == []
