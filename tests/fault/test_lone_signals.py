"""Ctrl-C, a signal handler or another thread comes between any two lines of a call on the short way."""

from __future__ import annotations

import ctypes
import gc
import itertools
import signal
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import wait
from contextlib import suppress
from functools import partial
from typing import Any

import aiohttp
import pytest

import rqfast
from tests.contract.at_line import LAST_LINES, interrupt, run_at_line
from tests.fault.calls import GROUP, Call, empty
from tests.fault.faults import removed
from tests.fault.lone import (
    LONE,
    MAX_TRIALS,
    RETURNED,
    STATES,
    WARM,
    each_lone_call,
    needs_short_way,
    prepared,
    state_of,
    trials,
    warm_up,
)
from tests.fault.queues import FaultyQueue
from tests.fault.threads import in_thread, joined
from tests.support.cluster import wait_until
from tests.support.proxy import Rule
from tests.support.selection import size
from tests.support.views import View

pytestmark = [pytest.mark.slow, needs_short_way]


@pytest.fixture(autouse=True)
def _no_finalizers() -> Iterator[None]:
    """Python ignores an exception in a finalizer, so no garbage may be collected during a call."""
    gc.disable()
    yield
    gc.enable()


@pytest.fixture
def q(blocking: FaultyQueue) -> FaultyQueue:
    """A queue without the proxy, because these tests make thousands of requests."""
    blocking.url = blocking.cluster.url
    return blocking


class AtLine:
    """One call, with other code before its line with this number."""

    def __init__(self, number: int, watched: Callable[..., Any]) -> None:
        self.number, self._watched, self.was_reached = number, watched, False

    def run(self, call: Call, view: View, state: Any, inside: Callable[[], object]) -> Any:
        answers = []

        def reached() -> None:
            self.was_reached = True
            inside()

        self._watched(run_at_line, self.number, lambda: answers.append(call.make(view, state)), reached)
        return answers[0]


def each_line(step: int = 1) -> Iterator[AtLine]:
    """Yield one line after another, until a call on the short way has ended before its line."""
    for number in itertools.count(step=step):
        for watched in trials():
            print(f"line {number}")
            yield (line := AtLine(number, watched))
            if line.was_reached:
                break
        else:
            assert number > LAST_LINES
            return


def signal_at(rule: Rule, number: int) -> None:
    """Send a signal to this thread once a request has met the rule."""
    caller = threading.get_ident()
    in_thread(lambda: rule.wait() and signal.pthread_kill(caller, number))


@each_lone_call
@pytest.mark.normal_run("one node-ack and claim")
def test_ctrl_c_at_any_line(q: FaultyQueue, call: Call) -> None:
    """The call is applied at most once. Later calls get their own results, and return to the short way."""
    view, kept = q.open(), []
    warm_up(view)
    for line in each_line():
        empty(q)
        state = call.prepare(view)
        with suppress(KeyboardInterrupt):
            line.run(call, view, state, interrupt)
            assert not line.was_reached, "the call swallowed Ctrl-C"
        found = state_of(q, warm_up(view))
        assert found in (*STATES[call.name], RETURNED.get(call.name))
        if call.name in RETURNED and found == STATES[call.name][1]:
            # Closing waits until the message is returned.
            view.close()
            kept += [line.number] if state_of(q) == found else []
            warm_up(view := q.open())
    assert len(kept) <= LAST_LINES, f"a lease was left at lines {kept} of {line.number}"


@each_lone_call
@pytest.mark.parametrize("is_applied", [True, False], ids=["applied", "late"])
def test_ctrl_c_while_the_caller_waits(blocking: FaultyQueue, call: Call, is_applied: bool) -> None:
    q, view = blocking, blocking.open()
    before, after = STATES[call.name]
    for watched in trials():
        state = prepared(q, view, call)
        rule = q.proxy.delay(reply=is_applied, count=None)
        signal_at(rule, signal.SIGINT)
        with pytest.raises(KeyboardInterrupt):
            watched(call.make, view, state)
        rule.remove()
        # This one must not get the reply or the number of the interrupted call.
        later = in_thread(lambda: view.publish(WARM, "later"))
        rule.release()
        seqs = [joined(later, "the next publish"), *warm_up(view)]
        wait_until("the first copy", lambda rule=rule: rule.hits[0].status)
        wait_until("no lease", lambda seqs=seqs: state_of(q, seqs) in (before, RETURNED.get(call.name, after)))


def give_up(*_: object) -> None:
    raise TimeoutError("of the handler")


def give_up_without_arguments(number: int, frame: object) -> None:
    del number, frame
    raise aiohttp.ClientConnectionError("of the handler")


class Deadline:
    def __call__(self, number: int, frame: object) -> None:
        del number, frame
        raise OSError("of the handler")


HANDLERS = {
    "timeout": give_up,
    "aiohttp": give_up_without_arguments,
    "partial": partial(give_up_without_arguments),
    "object": Deadline(),
}


@pytest.mark.parametrize("handler", HANDLERS.values(), ids=HANDLERS)
def test_an_error_of_a_signal_handler_is_not_taken_for_that_of_the_socket(blocking: FaultyQueue, handler: Any) -> None:
    q, view = blocking, blocking.open()
    before = signal.getsignal(signal.SIGUSR1)
    try:
        for watched in trials():
            signal.signal(signal.SIGUSR1, handler)
            prepared(q, view, LONE["publish"])
            signal_at(rule := q.proxy.delay(reply=True, count=None), signal.SIGUSR1)
            with pytest.raises(Exception, match="of the handler") as caught:
                watched(view.publish, GROUP, "new")
            removed([rule])
            assert not isinstance(caught.value, rqfast.RqfastError)
            assert state_of(q, warm_up(view)) == STATES["publish"][1]
    finally:
        signal.signal(signal.SIGUSR1, before)


class JobTimeout(Exception):
    def __init__(self) -> None:
        super().__init__("the job took too long")


def test_nor_is_an_error_that_another_thread_raises_in_this_one(blocking: FaultyQueue) -> None:
    """This does without `trials`, because the error would be raised in its profiler."""
    q, view, kind = blocking, blocking.open(), JobTimeout
    arguments = ctypes.c_ulong(threading.get_ident()), ctypes.py_object(kind)
    for _ in range(MAX_TRIALS):
        prepared(q, view, LONE["publish"])
        rule = q.proxy.delay(reply=True, count=None)
        in_thread(lambda rule=rule: rule.wait() and ctypes.pythonapi.PyThreadState_SetAsyncExc(*arguments))
        with pytest.raises(kind) as caught:
            view.publish(GROUP, "new")
        removed([rule])
        assert state_of(q, warm_up(view)) == STATES["publish"][1]
        if any(entry.name == "_receive" for entry in caught.traceback):
            return
    pytest.fail("no call took the short way")


@pytest.mark.parametrize("is_applied", [True, False], ids=["applied", "late"])
def test_a_signal_handler_waits_for_the_call_of_another_thread(
    blocking: FaultyQueue, is_applied: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other call must not depend on the copy that follows a silence, so none follows here."""

    def wait_for_other(*_: object) -> None:
        removed([rule])
        others.append(joined(in_thread(lambda: view.publish("other", 0)), "the other thread"))

    monkeypatch.setattr("rqfast.backends.rqlite.requests.exchange.FIRST_PATIENCE", 600)
    q, view = blocking, blocking.open(discover=False)
    before = signal.signal(signal.SIGUSR1, wait_for_other)
    try:
        for watched in trials():
            others: list[int] = []
            prepared(q, view, LONE["publish"])
            signal_at(rule := q.proxy.delay(reply=is_applied, count=None), signal.SIGUSR1)
            assert watched(view.publish, GROUP, "new") < others[0]
            assert state_of(q, others) == STATES["publish"][1]
    finally:
        signal.signal(signal.SIGUSR1, before)


@each_lone_call
@pytest.mark.parametrize("who", ["handler", "thread", "joined thread"])
@pytest.mark.normal_run("one node-handler-publish", "one node-joined thread-publish")
def test_another_call_at_any_line(q: FaultyQueue, call: Call, who: str) -> None:
    """A signal handler's call ends before the outer one continues. A thread's call may only begin there."""
    view, others = q.open(), []

    def publish() -> int:
        return view.publish("other", 0, delay=600)

    def inside() -> None:
        if who == "handler":
            others.append(publish())
        else:
            others.append(in_thread(publish))
            assert not wait(others, 0.01 if who == "thread" else 60).not_done or who == "thread"

    # A call that waits for the blocked thread takes time.
    for line in each_line(step=size(5, 1) if who == "joined thread" else 1):
        state = prepared(q, view, call)
        answer = line.run(call, view, state, inside)
        seqs = others if who == "handler" else [joined(other, "the other thread") for other in others]
        assert state_of(q, seqs) == STATES[call.name][1]
        q.execute(f"DELETE FROM {q.table('messages')} WHERE group_id='other'")
        call.check(q, view, state, answer)
        others.clear()


@each_lone_call
@pytest.mark.normal_run("one node-publish")
def test_a_signal_handler_closes_at_any_line(q: FaultyQueue, call: Call) -> None:
    """The call succeeds, or raises `Closed`. Then it has no effect, or is a claim that has returned its message."""
    before, after = STATES[call.name]
    # Each line needs a new transport, which takes time.
    for line in each_line(step=size(5, 1)):
        with q.open() as view:
            state = prepared(q, view, call)
            try:
                line.run(call, view, state, view.close)
            except rqfast.Closed:
                assert state_of(q) in (before, RETURNED.get(call.name))
            else:
                assert state_of(q) == after


@pytest.mark.parametrize("options", [{}, {"group_id": GROUP}], ids=["short way", "loop"])
def test_a_signal_handler_settles_and_closes_during_a_claim(blocking: FaultyQueue, options: dict[str, str]) -> None:
    """The claim ends during the handler's nack. Its caller could neither use nor return that lease."""

    def stop(*_: object) -> None:
        removed([rule])
        view.nack(held)
        view.close()

    q, view = blocking, blocking.open()
    prepared(q, view, LONE["publish"])
    view.publish("held", 0)
    held = view.claim()
    view.publish(GROUP, "a")
    before = signal.signal(signal.SIGUSR1, stop)
    try:
        signal_at(rule := q.proxy.delay(reply=True, count=None), signal.SIGUSR1)
        with pytest.raises(rqfast.Closed):
            view.claim(**options)
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert state_of(q) == RETURNED["claim"]
