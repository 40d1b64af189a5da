"""Bring a blocking transport onto the short way, where the calling thread sends a request, and see that it did."""

from __future__ import annotations

import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

import pytest

from tests.fault.calls import CALLS, GROUP, Call, empty, rows, take
from tests.support.cluster import wait_until
from tests.support.views import Lease, QueueUnderTest, View

# A call takes the event loop now and then, for example after a stall of the machine. Its case is then repeated.
MAX_TRIALS = 20
WARM = "warm"

needs_short_way = pytest.mark.skipif(sys.platform == "win32", reason="on Windows, the event loop sends all requests")


def _first_of_two(view: View) -> Lease:
    view.publish(GROUP, "a")
    view.publish(GROUP, "b")
    return take(view)


LONE = {
    call.name: call for call in CALLS if call.name in ("publish", "claim", "ack", "nack", "extend", "ack and claim")
}
LONE["ack and claim"] = replace(LONE["ack and claim"], prepare=_first_of_two)
each_lone_call = pytest.mark.parametrize("call", LONE.values(), ids=LONE)
# The event and the attempts of each message, and whether it is claimed, before a call and after it.
STATES = {
    "publish": ([], [('"new"', 0, False)]),
    "claim": ([('"a"', 0, False)], [('"a"', 1, True)]),
    "ack": ([('"a"', 1, True)], []),
    "nack": ([('"a"', 1, True)], [('"a"', 1, False)]),
    "extend": ([('"a"', 1, True)], [('"a"', 1, True)]),
    "ack and claim": ([('"a"', 1, True), ('"b"', 0, False)], [('"b"', 1, True)]),
}
# An interrupted claim has returned its message, and the attempt does not count.
RETURNED = {"claim": [('"a"', 0, False)], "ack and claim": [('"b"', 0, False)]}


def state_of(q: QueueUnderTest, others: list[int] | None = None) -> list[tuple[Any, ...]]:
    """Return the messages of the call under test. Check that the other ones have these seqs."""
    stored = rows(q, "seq, group_id, event, attempts, token NOTNULL")
    assert others is None or [seq for seq, group, *_ in stored if group != GROUP] == others
    return [row[2:] for row in stored if row[1] == GROUP]


@contextmanager
def own_sends() -> Iterator[list[str]]:
    """Give a list with an entry for each write of this thread to a TCP socket. The loop is woken by another kind."""
    sends: list[str] = []

    def profile(_frame: object, event: str, function: Any) -> None:
        if event == "c_call" and function.__name__ in ("send", "sendall", "write"):
            # The object that encrypts has the socket as its owner.
            target = getattr(function.__self__, "owner", function.__self__)
            if isinstance(target, socket.socket) and target.family == socket.AF_INET:
                sends.append(function.__name__)

    before = sys.getprofile()
    sys.setprofile(profile)
    try:
        yield sends
    finally:
        sys.setprofile(before)


def warm_up(view: View) -> list[int]:
    """Publish until this thread sends a request itself, and return the seqs. No earlier call is in flight then."""
    seqs: list[int] = []

    def is_short() -> bool:
        with own_sends() as sends:
            seqs.append(view.publish(WARM, len(seqs)))
        return bool(sends)

    wait_until("a publish on the short way", is_short, 60, every=0)
    return seqs


def prepared(q: QueueUnderTest, view: View, call: Call) -> Any:
    """Warm up, and return the state for a call in an otherwise empty queue."""
    warm_up(view)
    empty(q)
    return call.prepare(view)


def trials() -> Iterator[Callable[..., Any]]:
    """Yield `watched(function, *arguments)`, which makes a call, until such a call has taken the short way."""
    sends: list[str] = []

    def watched(function: Callable[..., Any], *arguments: Any) -> Any:
        nonlocal sends
        with own_sends() as sends:
            return function(*arguments)

    for _ in range(MAX_TRIALS):
        yield watched
        if sends:
            return
    raise AssertionError(f"none of {MAX_TRIALS} calls took the short way")


def check_call(q: QueueUnderTest, view: View, call: Call) -> None:
    """Check that a call works on the short way."""
    for watched in trials():
        state = prepared(q, view, call)
        call.check(q, view, state, watched(call.make, view, state))
        # In the default queue, plain SQL cannot delete a claimed message.
        view.release(GROUP)


@contextmanager
def noted(case: str) -> Iterator[None]:
    """Name the case of a loop in its failure."""
    try:
        yield
    except BaseException as error:
        error.add_note(case)
        raise
