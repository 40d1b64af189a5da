"""Calls that begin while the same thread is inside another one, as in a signal handler or in `__del__`."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import Any

import pytest

from rqfast.dispatch import blocking_loop
from tests.support.backends import ENGINES
from tests.support.views import Queue, queue_name

HUNG_SECONDS = 30.0
MAX_LINES = 200


@pytest.fixture(params=["dev server", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def sq(request: pytest.FixtureRequest) -> Iterator[Queue]:
    q = Queue(request.param, "sync", ENGINES[request.param](request), queue_name())
    yield q
    q.close()


def interrupted_at(line: int, call: Callable[[], object], handler: Callable[[], object]) -> bool:
    """Make a call and run `handler` before its `line`th line in `blocking_loop.py`. Return False if there is none."""
    passed = 0

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        nonlocal passed
        if frame.f_code.co_filename != blocking_loop.__file__:
            return None
        if event == "line":
            passed += 1
            if passed == line:
                handler()
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    finally:
        sys.settrace(before)
    return passed >= line


def test_a_call_within_a_call_at_each_of_its_lines(sq: Queue) -> None:
    view = sq.open()
    # A call that hangs ends with `Closed`.
    rescue = threading.Timer(HUNG_SECONDS, view.close)
    rescue.start()
    try:
        seqs: list[int] = []
        for line in range(1, MAX_LINES):
            if not interrupted_at(
                line,
                lambda: seqs.append(view.publish("outer", 0)),
                lambda: seqs.append(view.publish("inner", 0)),
            ):
                break
        else:
            raise AssertionError(f"a publish has more than {MAX_LINES} lines")
    finally:
        rescue.cancel()
    assert line > 5
    assert len(set(seqs)) == len(seqs) == 2 * line - 1 == view.stats().messages
