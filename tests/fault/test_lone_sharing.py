"""The short way shares its transport with other threads, `publish_soon` and forks, and ends with it."""

from __future__ import annotations

import gc
import threading
from concurrent.futures import wait
from functools import partial

import pytest

import rqfast
from tests.contract.forked import in_child
from tests.contract.resources import open_files
from tests.fault.calls import GROUP, Call, rows
from tests.fault.faults import removed
from tests.fault.lone import LONE, RETURNED, WARM, each_lone_call, needs_short_way, prepared, state_of, trials, warm_up
from tests.fault.queues import FaultyQueue
from tests.fault.threads import in_thread, joined
from tests.support.cluster import wait_until
from tests.support.processes import run
from tests.support.proxy import contains
from tests.support.views import Address, View, open_address

pytestmark = [pytest.mark.slow, needs_short_way]


@pytest.mark.parametrize("fault", ["delay", "stall"])
def test_later_publishes_of_other_threads_do_not_overtake(blocking: FaultyQueue, fault: str) -> None:
    q, view = blocking, blocking.open()
    for watched in trials():
        prepared(q, view, LONE["publish"])
        rule = q.proxy.delay() if fault == "delay" else q.proxy.stall(delivered=False)
        first = in_thread(partial(watched, view.publish, GROUP, 0))
        rule.wait()
        calls = [first, view.publish_soon(GROUP, 1), in_thread(partial(view.publish, GROUP, 2))]
        wait(calls[2:], 0.1)
        rule.release()
        seqs = [call.result(60) for call in calls]
        assert rows(q, "seq, event") == [(seq, str(n)) for n, seq in enumerate(seqs)]


def test_a_publish_does_not_overtake_publish_soon(blocking: FaultyQueue) -> None:
    view, seqs = blocking.open(), []
    for n in range(20):
        seqs += warm_up(view)
        if n % 4 == 0:
            blocking.proxy.cut_before()
        futures = [view.publish_soon(WARM, "soon") for _ in range(1 + n % 3)]
        last = view.publish(WARM, "last")
        seqs += [*(future.result(60) for future in futures), last]
    assert rows(blocking) == [(seq,) for seq in seqs]


@each_lone_call
@pytest.mark.parametrize("fault", ["delay", "stall"])
@pytest.mark.steady_clock
def test_close_in_another_thread_during_a_call(blocking: FaultyQueue, call: Call, fault: str) -> None:
    """The call finishes. Only a claim is refused, and returns its message."""
    q = blocking
    for watched in trials():
        view = q.open()
        state = prepared(q, view, call)
        rule = q.proxy.delay() if fault == "delay" else q.proxy.stall()
        made = in_thread(partial(watched, call.make, view, state))
        rule.wait()
        closed = in_thread(view.close)
        wait([closed], 0.05)
        removed([rule])
        joined(closed, "close")
        if call.name in RETURNED and isinstance(made.exception(60), rqfast.Closed):
            assert state_of(q) == RETURNED[call.name]
        else:
            call.check(q, q.open(), state, joined(made, call.name))
        with pytest.raises(rqfast.Closed):
            view.publish(GROUP, "too late")


def publish_and_check(view: View, group: str) -> None:
    warm_up(view)
    seqs = [view.publish(group, n) for n in range(5)]
    assert [(message.seq, message.event) for message in view.peek(group)] == list(zip(seqs, range(5), strict=True))


def fork_between_calls(address: Address) -> None:
    with open_address(address) as view:
        for n, work in enumerate([partial(publish_and_check, view, "child"), view.close, gc.collect]):
            warm_up(view)
            in_child(work)
            publish_and_check(view, f"parent {n}")


def fork_during_a_call(address: Address) -> None:
    with open_address(address) as view, open_address(address) as reader:
        for n, watched in enumerate(trials()):
            warm_up(view)
            call = in_thread(partial(watched, view.publish, f"slow {n}", 0))
            wait_until("the publish", partial(reader.peek, f"slow {n}"))
            in_child(partial(publish_and_check, view, f"child {n}"))
            assert [joined(call, "the publish")] == [message.seq for message in view.peek(f"slow {n}")]
        publish_and_check(view, "parent")


def test_a_fork_between_calls(blocking: FaultyQueue) -> None:
    run(fork_between_calls, blocking.address)


def test_a_fork_while_another_thread_waits_for_its_reply(blocking: FaultyQueue) -> None:
    blocking.proxy.delay(0.3, contains("slow "), reply=True, count=None)
    run(fork_during_a_call, blocking.address)


def end_transports(address: Address) -> None:
    gc.disable()
    open_address(address).close()
    before = open_files()
    for how in ("close", "drop"):
        view = open_address(address)
        warm_up(view)
        view.publish(GROUP, "its reply is lost")
        warm_up(view)
        if how == "close":
            view.close()
            assert open_files() == before
        del view
        wait_until(f"the sockets to end after a {how}", lambda: (open_files(), threading.active_count()) == (before, 1))


def test_no_socket_is_left(blocking: FaultyQueue, capfd: pytest.CaptureFixture[str]) -> None:
    rule = blocking.proxy.cut_after(contains("its reply is lost"))
    run(end_transports, blocking.address)
    assert rule.hits and capfd.readouterr().err == ""
