"""Transports that failed to open: their repr and the error that the caller gets."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.support.backends import ENGINES, IN_PROCESS
from tests.support.script import run_python
from tests.support.views import queue_name

KINDS: tuple[Any, ...] = (
    rqfast.RqliteTransport,
    rqfast.AsyncRqliteTransport,
    rqfast.SqliteTransport,
    rqfast.AsyncSqliteTransport,
)

# Opens a queue with 0 free file descriptors, with 1, and so on until it succeeds.
WITHOUT_FILES = """
import asyncio, os, resource, sys
import rqfast

url, colour, queue = sys.argv[1:]
options = {"queue": queue} if url.startswith("sqlite") else {"queue": queue, "timeout": 1, "connect_retries": 0}

def connect():
    rqfast.connect(url, **options).close()

async def connect_async():
    async with rqfast.connect_async(url, **options):
        pass

def attempt(free):
    taken = []
    try:
        while True:
            taken.append(os.open(os.devnull, os.O_RDONLY))
    except OSError:
        pass
    for _ in range(free):
        os.close(taken.pop())
    try:
        connect() if colour == "sync" else loop.run_until_complete(connect_async())
        return "opened"
    except Exception as error:
        return "refused" if isinstance(error, rqfast.RqfastError) else repr(error)
    finally:
        for file in taken:
            os.close(file)

loop = asyncio.new_event_loop()
resource.setrlimit(resource.RLIMIT_NOFILE, (64, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
outcomes = []
while "opened" not in outcomes and len(outcomes) < 30:
    outcomes.append(attempt(len(outcomes)))
loop.close()
print(*outcomes)
"""


@pytest.mark.parametrize("kind", KINDS)
def test_the_repr_of_a_transport_that_did_not_open(kind: Any) -> None:
    """Test runners print `self` with the error that `__init__` raised."""
    assert repr(kind.__new__(kind)) == f"<{kind.__name__} not open>"


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no RLIMIT_NOFILE")
@pytest.mark.parametrize("colour", ["sync", "async"])
@pytest.mark.parametrize("engine", IN_PROCESS)
def test_opening_without_free_file_descriptors(
    request: pytest.FixtureRequest, engine: str, colour: str, tmp_path: Path
) -> None:
    url = ENGINES[engine](request).url
    # CPython warns when it cannot create a loop, so warnings are not errors here.
    ran = run_python(tmp_path, "-W", "default", "-c", WITHOUT_FILES, url, colour, queue_name())
    *before, last = ran.stdout.split()
    assert (set(before), last) == ({"refused"}, "opened"), ran.stdout + ran.stderr
