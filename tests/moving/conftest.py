"""Databases of their own, which rqfast takes over from harel or from its older form."""

from contextlib import closing

import pytest

from tests.moving.mixed import KINDS, OLDER_FORM, MixedQueue
from tests.support.backends import BOTH, empty_database
from tests.support.views import Clock

HTTP = [both for both in BOTH if not str(both.id).startswith(("embedded", "hub on file"))]


def mixed_queue(request, kind=OLDER_FORM):
    engine, colour = request.param
    with closing(MixedQueue(engine, colour, empty_database(request, engine), kind)) as under_test:
        yield under_test


@pytest.fixture(params=HTTP)
def q(request):
    """The default queue on a backend that speaks HTTP."""
    yield from mixed_queue(request)


@pytest.fixture(params=BOTH)
def any_q(request):
    """The default queue on every backend."""
    yield from mixed_queue(request)


@pytest.fixture(params=KINDS)
def kind(request):
    return request.param


@pytest.fixture(params=BOTH)
def move(request, kind):
    """The queue of harel, and that of its older form, on every backend."""
    yield from mixed_queue(request, kind)


@pytest.fixture
def clock():
    """One clock for rqfast and the old clients."""
    return Clock()
