"""A mistyped URL never becomes a new queue file, wherever it comes in."""

import asyncio
import os
import sys
from pathlib import Path

import pytest

import rqfast
from tests.cli.place import Place
from tests.support.command import call

MISTAKES = {
    "without a scheme": [
        "node:4001/", "a:4001, b:4001", "a:4001;b:4001", "a,b:4001", "a:4001,b", "node:4001?password=hunter2",
        "node:4001/db", "//node:4001", ":4001", "localhost", "127.0.0.1", "[::1]:4001/", "sqlite:///node:4001",
    ],
    "is an address": [" node:4001\r", "'node:4001'"],
    "mistyped scheme": ["http//node", "HTTP:node", "SQLITE:q.db"],
    "not replaced": [
        "${QUEUE_URL}", "$QUEUE_URL", "$(QUEUE_URL)", "%QUEUE_URL%", "{{ url }}", "./q-${STAGE}.db", "$HOME/q.db",
        "sqlite:///{name}.db", "<url>",
    ],
    "options": ["q.db?timeout=5", "sqlite:///q.db?key=hunter2", ":memory:?cache=shared"],
    "stray quote": ['"q.db', "q.db'", "q.db,", '"http://node'],
    "line break": ["q.db\nOTHER=hunter2"],
    "comment": ["q.db # the queue"],
    "name of a setting": ["RQFAST_URL=q.db"],
    "missing value": ["None"],
    "mistyped :memory:": [":memory", ":MEMORY:"],
    "slash": ["queues/"],
    "empty": [" ", '""'],
}  # fmt: skip


async def _open_async(url: str) -> None:
    async with rqfast.connect_async(url):
        pass


def _work(url: str) -> None:
    worker = rqfast.Worker(url)

    @worker.subscriber()
    async def handle(number: int) -> None:
        pass

    worker.run()


@pytest.mark.parametrize(("cause", "url"), [(cause, url) for cause, urls in MISTAKES.items() for url in urls])
def test_a_mistake_is_refused_with_its_cause(cause: str, url: str) -> None:
    for entrance in (rqfast.connect, rqfast.SqliteTransport, lambda url: asyncio.run(_open_async(url)), _work):
        with pytest.raises(rqfast.ConfigError, match=cause) as caught:
            entrance(url)
        assert "hunter2" not in str(caught.value)
    done = call("publish", "a", "1", "--create", "--url", url)
    assert done.status == 1 and cause in done.err
    assert os.listdir() == []


def test_a_variable_in_a_host_is_refused() -> None:
    with pytest.raises(rqfast.ConfigError, match="not replaced"):
        rqfast.connect("http://127.0.0.1:${PORT}")


def test_blanks_and_quotes_are_trimmed(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    forms = ["{} ", " {}", "{}\r", "{}\r\n", '"{}"', "'{}'\r", "\ufeff{}", '" {} "']
    kind = rqfast.RqliteTransport if place.url.startswith("http") else rqfast.SqliteTransport
    for url in (form.format(place.url) for form in forms):
        monkeypatch.setenv("RQFAST_URL", url)
        with rqfast.connect(queue=place.name) as first, kind.from_url(url, queue=place.name) as second:
            first.publish("a", 1)
            second.publish("a", 1)
        assert call("publish", "a", "1", "--queue", place.name).status == 0
    with place.open() as queue:
        assert queue.stats().messages == 3 * len(forms)


@pytest.mark.parametrize("url", ["~/q.db", "sqlite:///~/q.db", Path("~/q.db")])
def test_the_home_folder_is_expanded(url: str | Path, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(folder))
    rqfast.connect(url).close()
    assert os.listdir() == ["q.db"]


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no such file names")
class TestUnusualNames:
    @pytest.mark.parametrize("name", ["q.db ", "q.db\r", '"q.db"', "q.db?timeout=5", "${URL}", "node:4001/", "~"])
    def test_an_existing_file_still_opens(self, name: str) -> None:
        with rqfast.connect("old.db") as queue:
            queue.publish("a", 1)
        Path("old.db").rename(Path(name))
        for url in (name, f"sqlite:///{name}"):
            with rqfast.connect(url) as queue:
                assert queue.stats().messages == 1

    @pytest.mark.parametrize(
        "name",
        ["queue", "ann's queue #2.db", "10:30.db", "./node:4001", "localhost.db", "${A}/q.db", "a:1/q.db", "~.db"],
    )
    def test_a_name_without_a_mistake_is_created(self, name: str) -> None:
        Path(name).parent.mkdir(exist_ok=True)
        rqfast.connect(name).close()
        assert Path(name).is_file()
