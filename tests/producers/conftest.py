import contextlib

import pytest

import rqfast
from tests.producers.site import Site, TaskCaller, ThreadCaller
from tests.support.backends import ENGINES, IN_PROCESS
from tests.support.selection import BACKENDS
from tests.support.views import queue_name, run_async


def backends(*names):
    return [
        pytest.param(name, marks=() if name in IN_PROCESS else pytest.mark.cluster(name))
        for name in names
        if name in BACKENDS
    ]


@pytest.fixture(params=backends("embedded", "hub on file", "dev server", "one node"))
def site(request):
    database, name = ENGINES[request.param](request), queue_name()
    made = Site(str(getattr(database, "path", database.url)), name)
    with made.stack:
        yield made
    database.drop(name)


@pytest.fixture(params=["threads", "tasks"])
def mode(request):
    return request.param


@pytest.fixture
def connect(site, mode):
    """Return a function that opens a connection, and returns a caller or several that share it."""

    async def open_async(options):
        return await rqfast.connect_async(site.url, **options)

    def close(caller):
        with contextlib.suppress(rqfast.RqfastError):
            caller.close()

    def connect(callers=None, **options):
        options = site.options(**options)
        queue = rqfast.connect(site.url, **options) if mode == "threads" else run_async(open_async(options))
        made = [(ThreadCaller if mode == "threads" else TaskCaller)(queue) for _ in range(callers or 1)]
        for one in made:
            site.stack.callback(one.end)
        site.stack.callback(close, made[0])
        return made if callers else made[0]

    return connect
