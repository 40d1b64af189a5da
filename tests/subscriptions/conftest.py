"""Subscriptions run on every backend. Add new ones to `ENGINES` of the contract suite."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.backends import BEHIND_HUB, ENGINES, IN_PROCESS
from tests.support.place import UNCLAIM_SECONDS, Place
from tests.support.selection import BACKENDS

EACH = [
    pytest.param(engine, id=engine, marks=() if engine in IN_PROCESS else pytest.mark.cluster(engine))
    for engine in BACKENDS
]


@pytest.fixture(params=EACH)
def place(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[Place]:
    """Every backend."""
    monkeypatch.setattr("rqfast.worker.consumer.UNCLAIM_TIMEOUT", UNCLAIM_SECONDS)
    found = Place(BEHIND_HUB.get(request.param, request.param), ENGINES[request.param](request))
    yield found
    found.close()


@pytest.fixture
def embedded_place(request: pytest.FixtureRequest) -> Iterator[Place]:
    """Embedded only, if the backend does not matter."""
    found = Place("embedded", ENGINES["embedded"](request))
    yield found
    found.close()
