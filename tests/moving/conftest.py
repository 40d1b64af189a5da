"""The default queue with the legacy client on it, on every backend that speaks HTTP."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.moving.mixed import MixedQueue
from tests.support.backends import BOTH, empty_database
from tests.support.views import Clock


def mixed_queue(request: pytest.FixtureRequest, engine: str, colour: str) -> Iterator[MixedQueue]:
    database = empty_database(request, engine)
    under_test = MixedQueue(engine, colour, database)
    yield under_test
    under_test.close()


HTTP = [both for both in BOTH if not str(both.id).startswith(("embedded", "hub on file"))]


@pytest.fixture(params=HTTP)
def q(request: pytest.FixtureRequest) -> Iterator[MixedQueue]:
    """A backend that speaks HTTP."""
    yield from mixed_queue(request, *request.param)


@pytest.fixture(params=BOTH)
def any_q(request: pytest.FixtureRequest) -> Iterator[MixedQueue]:
    """Every backend. Without HTTP, the legacy client's statements are run directly."""
    yield from mixed_queue(request, *request.param)


@pytest.fixture
def clock() -> Clock:
    """One clock for rqfast and the legacy workers."""
    return Clock()
