"""This version continues what the programs of 0.3.0 have left, in a file and on a node. See `stored/write_0_3.py`."""

import json
from datetime import UTC, datetime
from functools import partial

import pytest

import rqfast
from tests.contract.operating import ALWAYS
from tests.moving.stored import Version, unpack
from tests.moving.stored.write_0_3 import CRASHING_WORKER, FOLDER, IMPORT, WRITTEN_AT, python, serve_mail, write_rows
from tests.support.cluster import Cluster
from tests.support.command import call

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", params=["file", pytest.param("node", marks=pytest.mark.cluster("one node"))])
def url(request, tmp_path_factory):
    """Each test has its own queue or group in it."""
    file = unpack(Version(4, 8, "-left"), tmp_path_factory.mktemp("left"))
    if request.param == "file":
        assert call("schema", "upgrade", "--url", str(file), "--yes").ok
        yield str(file)
        return
    with Cluster(1) as cluster:
        assert cluster.nodes[0].request("POST", "/db/load", file.read_bytes())[0] == 200
        assert call("schema", "upgrade", "--url", cluster.url, "--yes").ok
        yield cluster.url


def test_failures_and_crashes_keep_counting(url):
    assert [python("-c", CRASHING_WORKER, url).split() for _ in range(3)] == [["4"], ["5"], []]
    with rqfast.connect(url, queue="crashing") as queue:
        assert [letter.group_id for letter in queue.dead_letters()] == ["export"]


def test_a_subscription_stays_paused(url):
    where = ("--url", url, "-q", "paused")
    listed = call("subscriptions", "--json", *where).ok.json
    assert [(one["paused"], one["backlog"]) for one in listed if one["name"] == "mail"] == [(True, 1)]
    assert serve_mail(url) == []
    assert call("resume", "--subscription", "mail", *where).ok
    assert serve_mail(url) == [7]


def test_no_replay_is_repeated_and_the_history_keeps_expiries_from_the_upgrade_on(url):
    now = WRITTEN_AT
    with rqfast.connect(url, queue="history", clock=lambda: now) as queue:
        replay = partial(queue.replay, "order", since=datetime(2000, 1, 1, tzinfo=UTC))
        assert [replay(until=datetime(year, 1, 1, tzinfo=UTC)) for year in (2101, 2102, 2103)] == [0, 0, 1]
        assert queue.claim(visibility=3600).event == "paid"
        queue.publish("mail", "after", expires=600)
        queue.ack(queue.claim())
        now += 601
        assert queue.replay("mail", **ALWAYS) == 1
        assert [one.event for one in queue.peek("mail")] == ["before"]


def test_an_import_continues_behind_the_lines_that_only_the_queue_knows(url, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    progress = json.loads((FOLDER / "left-by-0.3.progress").read_text())
    paths = {"source": str(tmp_path / "rows.jsonl"), "target": f"queue imported of {url}"}
    (tmp_path / "progress").write_text(json.dumps(progress | paths))
    write_rows(12)
    assert call(*IMPORT, "--url", url, "--json").ok.json[0]["published"] == 3
    with rqfast.connect(url, queue="imported") as queue:
        assert [message.event["n"] for message in queue.peek("a", 100)] == list(range(12))
