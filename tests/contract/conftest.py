"""One suite for all backends, sync and async."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.backends import (
    BOTH,
    COLOURS,
    queue_of,
)
from tests.support.views import Clock, QueueUnderTest, queue_name


@pytest.fixture(params=BOTH)
def q(request: pytest.FixtureRequest) -> Iterator[QueueUnderTest]:
    """A queue with a unique name, which no other test uses."""
    engine, colour = request.param
    yield from queue_of(request, engine, colour, queue_name())


@pytest.fixture(params=BOTH)
def default_q(request: pytest.FixtureRequest) -> Iterator[QueueUnderTest]:
    """The default queue (`queue=None`) in a database without other queues."""
    engine, colour = request.param
    yield from queue_of(request, engine, colour, None)


@pytest.fixture(params=COLOURS)
def embedded_q(request: pytest.FixtureRequest) -> Iterator[QueueUnderTest]:
    """A queue on the embedded backend, for tests of code that all backends share."""
    yield from queue_of(request, "embedded", request.param, queue_name())


@pytest.fixture
def clock() -> Clock:
    """A manual clock at 1,700,000,000."""
    return Clock()
