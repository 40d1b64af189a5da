"""This version continues what the programs of 0.3.0 have left, in a file and on a node."""

import json
import os
import subprocess
import sys
import time
from contextlib import closing
from datetime import UTC, datetime
from functools import partial
from pathlib import Path

import pytest

import rqfast
from tests.contract.operating import ALWAYS
from tests.support.backends import ENGINES
from tests.support.older import source_of
from tests.support.place import Place

# The first test may compile the release.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

CRASHING_WORKER = """
import os, rqfast
with rqfast.connect(queue=os.environ["RQFAST_QUEUE"]) as queue:
    queue.release("export")
worker = rqfast.Worker(queue=os.environ["RQFAST_QUEUE"])

@worker.subscriber(max_attempts=3, dead_letter=True, backoff=0)
def export(event, ctx: rqfast.Context):
    print(ctx.attempt, flush=True)
    return rqfast.Retry() if ctx.attempt == 1 else os._exit(0)

worker.run(burst=True)
"""
TWO_REPLAYS = """
import os, rqfast
from datetime import UTC, datetime
with rqfast.connect(queue=os.environ["RQFAST_QUEUE"]) as queue:
    queue.keep_history(86400)
    queue.publish("order", "paid")
    queue.ack(queue.claim())
    for year in (2101, 2102):
        assert queue.replay("order", since=datetime(2000, 1, 1, tzinfo=UTC), until=datetime(year, 1, 1, tzinfo=UTC))
        queue.ack(queue.claim())
"""
HANDLE_A_CODE = """
import os, sys, rqfast
with rqfast.connect(queue=os.environ["RQFAST_QUEUE"]) as queue:
    queue.keep_history(86400)
    queue.publish("mail", sys.argv[1], expires=600)
    queue.ack(queue.claim())
"""
LONE_CALLS = """
import os, sys, rqfast
with rqfast.connect(queue=os.environ["RQFAST_QUEUE"]) as queue:
    for line in sys.stdin:
        lease = queue.claim(visibility=600)
        if lease is not None:
            getattr(queue, line.strip())(lease)
        print(lease and (lease.event, lease.attempts), flush=True)
"""
WORKER = """
import os, rqfast
worker = rqfast.Worker(queue=os.environ["RQFAST_QUEUE"])
worker.subscriber(name=os.environ["RQFAST_QUEUE"])(lambda event: print(event))
worker.run(burst=True)
"""


@pytest.fixture(params=["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def place(request, tmp_path, monkeypatch):
    with closing(Place(request.param, ENGINES[request.param](request))) as place:
        monkeypatch.chdir(tmp_path)
        monkeypatch.setenv("RQFAST_URL", place.url)
        monkeypatch.setenv("RQFAST_QUEUE", place.queue)
        yield place


def python(source, *arguments):
    return subprocess.check_output(
        [sys.executable, *arguments], env=os.environ | {"PYTHONPATH": str(source)}, text=True
    )


def old(*arguments):
    return python(source_of("aed4fd5"), *arguments)


new = partial(python, Path(rqfast.__file__).parents[1])


def test_failures_and_crashes_keep_counting(place):
    old("-m", "rqfast", "publish", "export", "1", "--create")
    attempts = [version("-c", CRASHING_WORKER).split() for version in (old, old, new, new, new)]
    assert attempts == [["1", "2"], ["3"], ["4"], ["5"], []]
    with rqfast.connect(**place.options) as queue:
        assert [letter.group_id for letter in queue.dead_letters()] == ["export"]


def test_lone_calls_take_turns_with_a_client_that_was_open_before_the_upgrade(place):
    def old_claim_and(call):
        print(call, file=client.stdin, flush=True)
        return client.stdout.readline().strip()

    environment = os.environ | {"PYTHONPATH": str(source_of("aed4fd5"))}
    with subprocess.Popen(
        [sys.executable, "-c", LONE_CALLS], env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as client:
        assert old_claim_and("ack") == "None"
        with rqfast.connect(**place.options) as queue:
            queue.publish_many(("order", n) for n in range(4))
            lease = queue.claim()
            queue.extend(lease, 600)
            assert old_claim_and("ack") == "None"
            queue.nack(lease)
            assert old_claim_and("nack") == "(0, 2)"
            queue.ack(queue.claim(ack=queue.claim()))
            assert old_claim_and("ack") == "(2, 1)"
            queue.nack(queue.claim(), 600)
            assert old_claim_and("ack") == "None"
    new("-m", "rqfast", "verify", "--queue", place.queue)


def test_a_subscription_stays_paused(place):
    old("-c", WORKER)
    old("-m", "rqfast", "pause", "--subscription", place.queue)
    old("-m", "rqfast", "publish", "invoice", "7")
    listed = map(json.loads, new("-m", "rqfast", "subscriptions", "--json").splitlines())
    assert [(one["paused"], one["backlog"]) for one in listed if one["name"] == place.queue] == [(True, 1)]
    assert new("-c", WORKER) == ""
    new("-m", "rqfast", "resume", "--subscription", place.queue)
    assert new("-c", WORKER) == "7\n"


def test_no_replay_is_repeated(place):
    old("-c", TWO_REPLAYS)
    with rqfast.connect(**place.options) as queue:
        replay = partial(queue.replay, "order", since=datetime(2000, 1, 1, tzinfo=UTC))
        assert [replay(until=datetime(year, 1, 1, tzinfo=UTC)) for year in (2101, 2102, 2103)] == [0, 0, 1]
        assert queue.claim().event == "paid"


def test_the_history_keeps_expiries_from_the_upgrade_on(place):
    old("-c", HANDLE_A_CODE, "before")
    rqfast.connect(**place.options).close()
    old("-c", HANDLE_A_CODE, "after")
    new("-m", "rqfast", "verify", "--queue", place.queue)
    with rqfast.connect(**place.options | {"clock": lambda: time.time() + 601}) as queue:
        assert queue.replay(**ALWAYS) == 1
        assert [one.event for one in queue.peek("mail")] == ["before"]


def test_keep_history_upgrades_a_history_that_the_release_has_turned_on(place):
    with rqfast.connect(**place.options) as queue:
        old("-c", HANDLE_A_CODE, "old")
        new("-c", HANDLE_A_CODE, "new")
        assert [one.event for one in queue.history() if one.expires_at] == ["new"]


def test_the_release_replays_no_dead_letter_of_this_version(place):
    worker = rqfast.Worker(**place.options)
    worker.subscriber(group="a", max_attempts=1, dead_letter="failed")(lambda bad: rqfast.Dead("bad") if bad else None)
    with rqfast.connect(**place.options) as queue:
        queue.keep_history(86400)
        queue.publish_many([("a", True), ("a", False)])
        worker.run(burst=True)
        old("-m", "rqfast", "replay", "--since", "2000-01-01", "--until", "2100-01-01", "--yes")
        assert [one.event for one in queue.peek("a")] == [False]


def test_an_import_continues_behind_the_lines_that_only_the_queue_knows(place):
    def publish(version, count):
        Path("rows.jsonl").write_text("".join(f'{{"shop":"a","n":{n}}}\n' for n in range(count)))
        options = "--create", "--file", "rows.jsonl", "--group-field", "shop", "--resume", "progress", "--json"
        return json.loads(version("-m", "rqfast", "publish", *options))["published"]

    assert publish(old, 4) == 4
    before_a_kill = Path("progress").read_bytes()
    assert publish(old, 9) == 5
    Path("progress").write_bytes(before_a_kill)
    assert publish(new, 12) == 3
    with rqfast.connect(**place.options) as queue:
        assert [message.event["n"] for message in queue.peek("a", 100)] == list(range(12))
