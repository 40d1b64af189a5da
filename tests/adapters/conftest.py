"""One application for each adapter, with a worker that all tests of the session share."""

from __future__ import annotations

import importlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.adapters.adapter import Adapter
from tests.support.backends import ENGINES
from tests.support.place import Place

ADAPTERS = sorted(path.stem.removesuffix("_app") for path in Path(__file__).parent.glob("*_app.py"))


@pytest.fixture(scope="session", params=ADAPTERS)
def adapter(request: pytest.FixtureRequest) -> type[Adapter]:
    """The class `App` of each adapter."""
    try:
        found: type[Adapter] = importlib.import_module(f"tests.adapters.{request.param}_app").App
    except ModuleNotFoundError as error:
        pytest.skip(f"{request.param}: {error}")
    return found


@pytest.fixture(scope="session")
def running(adapter: type[Adapter], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Adapter]:
    """An application with a worker."""
    app = adapter(tmp_path_factory.mktemp("running"))
    with app.worker():
        yield app


@pytest.fixture(params=["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def place(request: pytest.FixtureRequest) -> Iterator[Place]:
    """A queue in a file and on a node."""
    found = Place(request.param, ENGINES[request.param](request))
    yield found
    found.execute("DROP TABLE IF EXISTS rqfast_results")
    found.close()
