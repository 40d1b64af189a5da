"""Make several calls on one transport at the same time."""

import threading
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

import rqfast
from tests.support.views import Queue, run_async

Step = Callable[[Any], Any]


def outcome(step: Step, transport: Any) -> Any:
    """Make a call. Return its result or its error."""
    try:
        return step(transport)
    except rqfast.RqfastError as error:
        return error


def together(q: Queue, steps: Sequence[Step], **options: Any) -> list[Any]:
    """Make all calls on one transport in order. Return their results or errors.

    Async calls start in one loop turn, so that they share requests. Sync calls run one after another.
    """
    merged = {**q.options, **options}
    if q.colour == "sync":
        with rqfast.connect(q.url, **merged) as transport:
            return [outcome(step, transport) for step in steps]

    async def script() -> list[Any]:
        async with rqfast.connect_async(q.url, **merged) as transport:
            futures = [step(transport) for step in steps]
            outcomes: list[Any] = []
            for future in futures:
                try:
                    outcomes.append(await future)
                except rqfast.RqfastError as error:
                    outcomes.append(error)
            return outcomes

    return run_async(script(), "calls made together")


def in_threads(calls: Sequence[Callable[[], Any]], seconds: float = 60) -> list[Any]:
    """Make all calls at once, each in its own thread. Return the results or raise an error."""
    start = threading.Barrier(len(calls))
    results: list[Any] = [None] * len(calls)
    errors: list[BaseException] = []

    def one(number: int) -> None:
        try:
            start.wait(30)
            results[number] = calls[number]()
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=one, args=(number,), daemon=True) for number in range(len(calls))]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(seconds)
        assert not thread.is_alive(), f"still at work after {seconds:g} s"
    if errors:
        raise errors[0]
    return results


def at_once(q: Queue, steps: Sequence[Step]) -> list[Any]:
    """Make all calls on one transport at the same time. Return their results or errors."""
    if q.colour == "async":
        return together(q, steps)
    view = q.open()
    return in_threads([partial(outcome, step, view) for step in steps])
