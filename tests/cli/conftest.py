"""A folder and a queue for each test of a command."""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Iterator
from pathlib import Path

import pytest

from rqfast.arguments.database_url import parse_database_url
from rqfast.maintenance.schema_admin import drop_queue
from rqfast.transport.operating.subscriptions import paused_names, set_paused
from tests.cli.place import Place

collect_ignore: list[str] = []
try:
    import rich
    import typer
except ModuleNotFoundError:  # without the extra there is no command to test
    collect_ignore += [path.name for path in Path(__file__).parent.glob("test_*.py")]
else:
    del rich, typer


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The working folder of the test. Variables that affect the command have their usual values."""
    monkeypatch.chdir(tmp_path)
    for name in ("RQFAST_URL", "RQFAST_QUEUE", "NO_COLOR", "FORCE_COLOR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.setenv("COLUMNS", "80")
    return tmp_path


ENGINES = ["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))]


@pytest.fixture(params=ENGINES)
def place(request: pytest.FixtureRequest, folder: Path) -> Iterator[Place]:
    """A queue on each backend."""
    embedded = request.param == "embedded"
    url = os.fspath(folder / "q.db") if embedded else request.getfixturevalue("one_node").url
    found = Place(url, f"cli_{secrets.token_hex(4)}", folder)
    with found.open() as queue:
        # All queues share the pauses of subscriptions, so those of other tests would be in the output.
        for name in paused_names(queue):
            set_paused(queue, name, False)
    yield found
    if not embedded:
        asyncio.run(drop_queue(parse_database_url(url), found.name))
