"""The forms of the first release work next to today's."""

from __future__ import annotations

import asyncio
import base64
import importlib
import json
import os
import pickle
import subprocess
import sys
from collections.abc import Coroutine, Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Protocol

import pytest

import rqfast
from rqfast import old_forms
from rqfast.devserver import DevServer
from rqfast.observe.prometheus import QueueCollector
from rqfast.worker.lifespan import starlette
from tests.support.command import call
from tests.support.ports import CLOSED_PORT

# The tests named "switch" run twice: here, and in a process with RQFAST_OLD_FORMS=1.
OLD = os.environ.get("RQFAST_OLD_FORMS") == "1"
STORED = (1, "g", "[1]", 0, 2, 0, 1.0, 2.0)
LETTER = rqfast.DeadLetter(*STORED, None, "bad", "why", 3.0)
STATS = rqfast.Stats(9, 1, 2, 3, 0, 0, 0, 6, 1.5, 2.5, True)
# Each line was written by one release.
PICKLES = Path(__file__).with_name("pickles.txt").read_text(encoding="ascii").split()


@pytest.fixture
def url(tmp_path: Path) -> str:
    return str(tmp_path / "q.db")


@pytest.fixture
def queue(url: str) -> Iterator[Any]:
    """A queue whose groups are named after their states. The running one has a run of four."""
    with rqfast.connect(url) as queue:
        queue.publish_many([("running", 1)] * 4)
        queue.claim_run(limit=4, visibility=900)
        queue.publish("retrying", 1)
        queue.nack(queue.claim(), 900)
        queue.publish("ready", 1)
        yield queue


@pytest.mark.parametrize("line", PICKLES, ids=["first", "second", "third", "0.2.0", "0.3.0", "0.4.0"])
def test_pickles_of_each_release_load(line: str) -> None:
    *values, error = pickle.loads(base64.b64decode(line))
    group = rqfast.GroupInfo("g", "retrying", None, 1, 0, 1, 1, None, 1.0)
    stored = rqfast.StoredMessage(*STORED)
    assert values == [rqfast.Message("g", 1, rank=3), STATS, group, stored, LETTER, rqfast.Counts(acked=2)]
    assert pickle.loads(pickle.dumps(values)) == values
    assert (values[1].parked, values[2].state, values[4].event) == (3, "parked", [1])
    assert isinstance(error, rqfast.LeaseLost) and error.seq == 7


def test_a_pickled_subscription_of_0_3_0_serves_its_groups(tmp_path):
    # Subscription(None, copy.copy, prefix="a", backoff=Exponential(), max_attempts=3, dead_letter=True, name="n")
    stored = Path(__file__).with_name("subscription.txt").read_text(encoding="ascii")
    with rqfast.connect(tmp_path / "queue.db") as queue:
        queue.publish_many([("a1", None), ("b1", None)])
        worker = rqfast.Worker(tmp_path / "queue.db")
        worker.add(pickle.loads(base64.b64decode(stored)))
        assert worker.run(burst=True).acked == 1
        assert [group.group_id for group in queue.groups()] == ["b1"]


def test_stats_take_either_set_of_names() -> None:
    pairs = old_forms.STATES | old_forms.AGES
    for left_out in (pairs.keys(), pairs.values()):
        given = {name: value for name, value in asdict(STATS).items() if name not in left_out}
        assert asdict(rqfast.Stats(**given)) == asdict(STATS)
    assert (STATS.claimable, STATS.in_work, STATS.oldest_claimable_age, STATS.oldest_in_work_age) == (1, 2, 1.5, 2.5)
    assert replace(STATS, ready=5).claimable == 5


def test_in_work_counts_each_message_of_a_run(queue: Any) -> None:
    stats = pickle.loads(pickle.dumps(queue.stats()))
    assert (stats.in_work, stats.running) == (4, 1)


def test_dead_letters_take_the_old_arguments() -> None:
    old = [("reason", "why"), ("error", "bad"), ("died_at", 3.0)]
    for split in range(4):
        assert rqfast.DeadLetter(*STORED, *dict(old[:split]).values(), **dict(old[split:])) == LETTER


@pytest.mark.parametrize("kind", [rqfast.Stats, rqfast.DeadLetter, rqfast.FoundMessage])
def test_missing_arguments_are_still_refused(kind: Any) -> None:
    with pytest.raises(TypeError, match="missing the argument"):
        kind(*STORED)


@pytest.mark.parametrize(("new", "old"), [("ready", "claimable"), ("running", "in_work"), ("retrying", "parked")])
def test_a_state_has_two_words(queue: Any, url: str, new: str, old: str) -> None:
    for word in (new, old):
        [group] = queue.groups(state=word)
        assert group.group_id == new and group.state in {word}
        assert group.state == old and group.state == new and group.state != "paused"
        assert [group.state != old, group.state != new] == [False, False]
        assert [one.group_id for one in queue.groups(state=group.state)] == [new]
        assert json.loads(call("groups", "--state", word, "--json", "--url", url).ok.out)["state"] == word
    assert call("groups", "--state", "other", "--url", url).status == 2


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_lone_node_next_to_a_dead_address_needs_the_queue() -> None:
    with DevServer() as server:
        both = f"{server.url},127.0.0.1:{CLOSED_PORT}"
        for name in ("orders", None):
            with pytest.raises(rqfast.Unavailable):
                rqfast.connect(both, queue=name, connect_retries=2)
            rqfast.connect(server.url, queue=name).close()
            with rqfast.connect(both, queue=name) as queue:
                assert queue.publish("g", 1) == 1
            assert "orders" in call("queues", "--url", both).ok.out


def test_the_module_connect_does_not_hide_the_function() -> None:
    assert importlib.import_module("rqfast.connect").connect is rqfast.connect


def test_a_wrapper_is_a_transport(queue: Any) -> None:
    class Wrapper:
        def __getattr__(self, name: str) -> Any:
            return getattr(queue, name)

    assert isinstance(Wrapper(), rqfast.Transport)
    assert not isinstance(Wrapper(), rqfast.AsyncTransport | rqfast.SqliteTransport)
    assert not isinstance(queue, rqfast.AsyncTransport) and not isinstance("q.db", rqfast.Transport)


@pytest.mark.parametrize("base", [rqfast.Transport, rqfast.AsyncTransport])
def test_a_fake_derives_from_a_transport(base: Any) -> None:
    class Port(Protocol): ...

    class Fake(base[int], Port):
        def publish(self, group_id: str, event: int) -> int:
            return event

    assert Fake().publish("g", 3) == 3 and "Fake" in str(Fake())
    for needs_a_real_one in (rqfast.Worker, QueueCollector):
        with pytest.raises(rqfast.ConfigError, match="got Fake"):
            needs_a_real_one(Fake())


def test_the_old_members_of_a_worker_ignore_the_switch(queue: Any, url: str) -> None:
    worker, done, seen = rqfast.Worker(url), asyncio.Event(), []

    @worker.subscriber(group="ready", transactional=True)
    async def handle(event: int, ctx: rqfast.Context) -> None:
        ctx.publish(("forgotten", 1))
        seen.append([len(part) for part in ctx.collected])
        ctx.forget_collected()
        done.set()

    async def main() -> None:
        async with starlette(worker)(None) as state:
            assert state == {"worker": worker} and worker.reached
            await asyncio.wait_for(done.wait(), 60)

    asyncio.run(main())
    assert seen == [[1, 0]] and queue.peek("forgotten") == queue.peek("ready") == []
    [subscription] = worker.subscriptions
    assert subscription.source is None and "ready" in subscription.where
    assert rqfast.Ack().is_plain and not rqfast.Ack(publish=[("g", 1)]).is_plain


def test_the_switch_chooses_between_wait_and_create_task(url: str) -> None:
    async def main() -> None:
        async with rqfast.connect_async(url) as queue:
            for start in (lambda: queue.publish("g", 1), queue.claim, queue.stats):
                future = start()
                assert isinstance(future, Coroutine) != OLD
                [done], _ = await asyncio.wait([asyncio.ensure_future(future) if OLD else asyncio.create_task(future)])
                assert done.result()

    asyncio.run(main())


def test_the_switch_chooses_the_words_for_states(queue: Any) -> None:
    counts = {"claimable": 1, "in_work": 4, "parked": 1} if OLD else {"ready": 1, "running": 1, "retrying": 1}
    assert {str(group.state) for group in queue.groups()} == set(counts)
    families = {family.name: family for family in QueueCollector(queue, registry=None, timeout=60).collect()}
    samples = {sample.labels["state"]: sample.value for sample in families["rqfast_messages"].samples}
    assert samples == counts | {"delayed": 0, "waiting": 0 if OLD else 3}


@pytest.mark.parametrize("variable", ["", "orders"])
def test_the_switch_decides_if_commands_need_the_name(url: str, variable: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RQFAST_QUEUE", variable)
    with rqfast.connect(url, queue="orders") as queue:
        queue.publish("g", 1)
        status = call("purge", "--all", "--yes", "--url", url).status
        assert (status, queue.stats().messages) == ((1, 1) if OLD else (0, 0))


def test_the_switch_chooses_the_order_of_fields() -> None:
    event = rqfast.Event("s", "g", 1, 1, None, "", 0.0, None, None, None, "eleventh")
    assert (event.error if OLD else event.settling) == "eleventh"
    matched = [getattr(LETTER, name) for name in LETTER.__match_args__[8:]]
    assert matched == (["why", "bad", 3.0] if OLD else [None, "bad", "why", 3.0])
    assert replace(STATS, **{"parked" if OLD else "retrying": 7}).retrying == 7


def test_the_switch_chooses_the_names_of_measurements(url: str) -> None:
    first = json.loads(call("bench", "--seconds", "0.1", "--json", "--url", url).ok.out.splitlines()[0])
    assert (first["id"], first["what"]) == ("publish_1", "publish, one after the other" if OLD else "publish, 1 caller")


@pytest.mark.slow
def test_with_the_old_forms_turned_on(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "pytest", __file__, "-k", "switch", "--basetemp", str(tmp_path / "inner")]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")}
    done = subprocess.run(command, env=environment | {"RQFAST_OLD_FORMS": "1"}, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
