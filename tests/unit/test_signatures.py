"""Sync and async transports have the same methods, with the same parameters."""

import inspect
from annotationlib import Format
from functools import partial

import pytest

import rqfast

# Each class has its own ways to open a queue.
OPENING = {"from_url", "open"}


def methods(kind: type) -> dict[str, list[tuple[str, object, object]]]:
    """Return the name, kind and default of the parameters of each public method."""
    return {
        name: [(one.name, one.kind, one.default) for one in inspect.signature(method).parameters.values()]
        for name, method in inspect.getmembers(kind, callable)
        if not name.startswith("_") and name not in OPENING
    }


@pytest.mark.parametrize(
    "kind",
    [
        rqfast.AsyncTransport,
        rqfast.AsyncRqliteTransport,
        rqfast.AsyncSqliteTransport,
        rqfast.RqliteTransport,
        rqfast.SqliteTransport,
    ],
)
def test_each_transport_has_the_same_methods_and_parameters(kind: type) -> None:
    expected = methods(rqfast.Transport)
    assert {"publish", "claim", "ack", "save_step"} <= expected.keys()
    assert methods(kind) == expected


def test_async_methods_declare_the_results_of_the_sync_ones() -> None:
    signature = partial(inspect.signature, annotation_format=Format.STRING)
    for name in methods(rqfast.Transport):
        result = signature(getattr(rqfast.Transport, name)).return_annotation.removeprefix("futures.")
        awaitable = signature(getattr(rqfast.AsyncTransport, name)).return_annotation
        assert awaitable in (result, f"CallFuture[{result}]"), name
