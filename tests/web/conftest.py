"""A queue with messages in all states, and clients of its page."""

from __future__ import annotations

import warnings
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.web.pages import HOSTILE, Open

collect_ignore: list[str] = []
try:
    import jinja2

    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # Old versions use names that are deprecated now.
        from starlette.testclient import TestClient
except ModuleNotFoundError:  # Without the extra there is no page to test.
    collect_ignore += [path.name for path in Path(__file__).parent.glob("test_*.py")]
else:
    del jinja2

ORIGIN = "http://localhost"


@pytest.fixture
def url(tmp_path: Path) -> str:
    """A queue with a ready, a running, a retrying, a delayed, a paused and a dead message."""
    url = str(tmp_path / "shop.db")
    with rqfast.connect(url) as queue:
        for n, name in enumerate(("running", "retrying", "dead")):
            queue.publish(name, {"order": n}, key=f"order-{n}")
        _, retrying, dead = queue.claim_many("shop-7", 600, 3)
        queue.nack(retrying, 600)
        queue.dead_letter(dead, "no such order 4711")
        queue.publish(HOSTILE, HOSTILE, key=HOSTILE, headers={HOSTILE: HOSTILE})
        queue.publish("delayed", 1, delay=3600)
        queue.publish("paused", 1)
        queue.pause("paused")
    return url


@pytest.fixture
def queue(url: str) -> Iterator[rqfast.Transport[Any]]:
    """The queue itself."""
    with rqfast.connect(url) as queue:
        yield queue


@pytest.fixture
def browse(url: str) -> Iterator[Open]:
    """Open the page with options of `app`."""
    from rqfast.web import app

    with ExitStack() as stack:

        def open_page(**options: Any) -> TestClient:
            page = app(url, **{"allow": lambda request, permission: "ann", **options})
            return stack.enter_context(TestClient(page, ORIGIN))

        yield open_page
