"""Queues for the tests. Most tests run on a file, and on a server if rqlited is installed."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.backends import ENGINES
from tests.support.place import Place


@pytest.fixture(
    params=["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))], ids=["embedded", "one node"]
)
def place(request: pytest.FixtureRequest) -> Iterator[Place]:
    """A new queue on each backend."""
    found = Place(request.param, ENGINES[request.param](request))
    yield found
    found.close()


@pytest.fixture
def embedded(request: pytest.FixtureRequest) -> Iterator[Place]:
    """A queue on the embedded backend, for tests that do not depend on it."""
    found = Place("embedded", ENGINES["embedded"](request))
    yield found
    found.close()
