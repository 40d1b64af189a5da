"""The default queue with the legacy client on it, on every backend that speaks HTTP."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator

import pytest

from tests.contract.conftest import BEHIND_HUB, BOTH, empty_database
from tests.contract.views import Clock, Database, QueueUnderTest, stop_background_loop
from tests.plain import Plain, open_plain


class MixedQueue(QueueUnderTest):
    """The default queue, opened by rqfast and the legacy client. Both are sync or async."""

    def __init__(self, engine: str, colour: str, database: Database) -> None:
        super().__init__(BEHIND_HUB.get(engine, engine), colour, database, None)
        self._plain: list[Plain] = []

    def open_plain(self, clock: Callable[[], float] = time.time) -> Plain:
        """A legacy client, closed when the test ends."""
        plain = open_plain(self.url, self.colour, clock)
        self._plain.append(plain)
        return plain

    def close(self) -> None:
        for plain in self._plain:
            plain.close()
        super().close()


def mixed_queue(request: pytest.FixtureRequest, engine: str, colour: str) -> Iterator[MixedQueue]:
    database = empty_database(request, engine)
    under_test = MixedQueue(engine, colour, database)
    yield under_test
    under_test.close()


@pytest.fixture(scope="session", autouse=True)
def _background_loop() -> Iterator[None]:
    yield
    stop_background_loop()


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
