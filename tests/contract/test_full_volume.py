"""When a backlog fills the volume of a file, publishing fails first, and the queue can still be emptied."""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast import Column, PublishIncomplete, StatementError, Unavailable
from rqfast.testing import Clock
from tests.support.command import call
from tests.support.hub import HubInThread
from tests.support.processes import ChildProcess, join_all
from tests.support.storage import small_disk
from tests.support.views import Address, View, open_address

REFUSED = "disk is full, except for .* let workers finish messages"
EVENT = "x" * 10_000
# Messages of `publish_many` and `publish_soon` wait this long for room.
SHORT = {"busy_timeout": 0.3}
JOBS = rqfast.Inbox.describe("jobs", id=Column("id", generated=True), locked_until="until", payload="payload")


@pytest.fixture
def path(tmp_path: Path) -> Iterator[Path]:
    with small_disk(tmp_path / "disk", "8m") as disk:
        yield disk / "queue.db"


@pytest.fixture(params=["new file", "old file"])
def any_path(request: pytest.FixtureRequest, path: Path) -> Path:
    if request.param == "old file":
        with closing(sqlite3.connect(path)) as db:
            db.execute("PRAGMA journal_mode=WAL")
    return path


@pytest.fixture(params=["sync", "async", "hub"])
def view(request: pytest.FixtureRequest, any_path: Path) -> Iterator[View]:
    rqfast.connect(any_path).close()
    with ExitStack() as stack:
        options: dict[str, Any] = dict(SHORT)
        if request.param == "hub":
            options["hub"] = stack.enter_context(HubInThread(str(any_path))).address
        colour = "async" if request.param == "async" else "sync"
        yield stack.enter_context(open_address(Address(str(any_path), options, colour)))


def until_refused(publish: Callable[[int], object]) -> int:
    """Return how many calls were accepted."""
    number = 0
    with pytest.raises(StatementError, match=REFUSED) as caught:  # noqa: PT012
        for number in range(100_000):
            publish(number)
    assert isinstance(caught.value, Unavailable)
    return number


def fill(view: View, event: str = EVENT, groups: int = 1_000_000, **options: Any) -> int:
    """Publish in batches until they are refused. Return how many messages are stored."""
    with pytest.raises(PublishIncomplete, match=REFUSED) as caught:
        view.publish_many(((f"g{number % groups}", event) for number in count()), **options)
    assert caught.value.unknown == 0
    return caught.value.index


def drain(view: View, limit: int = 5000) -> int:
    done, leases = 0, view.claim_many(limit=limit)
    while leases:
        done += len(leases)
        leases = view.claim_many(limit=limit, ack=leases)
    return done


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 2100, 1_000_000])
def test_large_claims_and_a_purge_empty_a_full_queue(view: View, size: int) -> None:
    stored = fill(view, "x" * size)
    assert stored * (size + 150) > 1_500_000
    assert view.nack_many(view.claim_many(limit=5000)) == []
    assert drain(view) == stored
    again = fill(view, "x" * size, resume="import")
    assert again >= stored * 0.8
    assert view.purge(everything=True) == again
    view.publish("g", "x" * size)


@pytest.mark.slow
def test_single_calls_empty_a_full_queue(view: View, any_path: Path) -> None:
    stored = until_refused(lambda number: view.publish(f"g{number % 20}", EVENT * 5))
    assert stored > 80
    with rqfast.connect(any_path) as other:
        other.nack(other.claim())
    for _ in range(stored):
        view.ack(view.claim())
    view.publish("g", EVENT * 5)


@pytest.mark.slow
def test_small_messages_leave_room_to_claim_a_very_large_one(any_path: Path) -> None:
    with rqfast.connect(any_path, **SHORT) as queue:
        queue.publish("large", "x" * 2_000_000)
        assert fill(queue, "x" * 500) + 1 == drain(queue)


@pytest.mark.slow
def test_runs_empty_one_long_group(view: View) -> None:
    stored = fill(view, groups=1)
    view.nack(view.claim_run(limit=1000)[0])
    while leases := view.claim_run(limit=1000):
        assert view.ack_many(leases) == []
        stored -= len(leases)
    assert stored == 0


@pytest.mark.slow
def test_each_way_to_publish_is_refused(any_path: Path) -> None:
    with rqfast.connect(any_path, **SHORT) as queue, closing(sqlite3.connect(any_path)) as db:
        db.execute("CREATE TABLE jobs(id INTEGER PRIMARY KEY, payload TEXT, until REAL)")
        stored, large = fill(queue), EVENT * 5
        for publish in (
            lambda: queue.publish("a", large, dedup_id="a", delay=5),
            lambda: queue.publish("b", large, with_statements=[["INSERT INTO jobs(payload) VALUES(?)", "new"]]),
            lambda: queue.publish_many([("c", large)], atomic=True),
            lambda: (queue.publish_soon("d", large), queue.flush()),
            lambda: queue.publish("e", large, connection=db),
            lambda: queue.publish_to(JOBS, large),
            lambda: rqfast.connect(any_path, queue="new"),
        ):
            with pytest.raises(StatementError, match=REFUSED):
                publish()
            db.commit()
        ran = call("publish", "f", f'"{large}"', "--url", str(any_path))
        assert ran.status == 3 and "let workers finish messages" in ran.err
        assert db.execute("SELECT count(*) FROM jobs").fetchall() == [(0,)]
        assert drain(queue) == stored


def test_publishes_on_a_connection_of_the_user_leave_room(any_path: Path) -> None:
    with rqfast.connect(any_path) as queue, closing(sqlite3.connect(any_path)) as db:
        stored = until_refused(lambda number: (queue.publish(f"g{number}", EVENT, connection=db), db.commit()))
        db.commit()
        assert drain(queue) == stored > 100
        queue.publish("g", EVENT, connection=db)
        db.commit()


@pytest.mark.slow
@pytest.mark.parametrize("has_hub", [False, True])
def test_claims_and_acks_succeed_next_to_refused_publishes(path: Path, has_hub: bool) -> None:
    """The producers try again at once, so each transaction has some of their messages."""

    async def scenario(hub: str | bool) -> None:
        async with await rqfast.connect_async(path, hub=hub) as queue:

            async def produce() -> None:
                while True:
                    with suppress(StatementError):
                        await queue.publish_many([("more", EVENT * 4)], atomic=True)
                    with suppress(StatementError):
                        await queue.publish("more", EVENT * 4)

            async def work() -> None:
                for _ in range(3):
                    lease = await queue.claim(prefix="g")
                    await queue.nack(lease)
                await queue.ack(await queue.claim(prefix="g"))

            producers = [asyncio.create_task(produce()) for _ in range(4)]
            await asyncio.gather(*(work() for _ in range(8)))
            for producer in producers:
                producer.cancel()
            await asyncio.wait(producers)
            await queue.purge("more")

    with rqfast.connect(path, **SHORT) as queue, HubInThread(str(path)) as hub:
        stored = fill(queue)
        asyncio.run(scenario(has_hub and hub.address))
        assert drain(queue) == stored - 8


@pytest.mark.slow
def test_messages_in_the_background_wait_for_room(path: Path) -> None:
    with rqfast.connect(path, **SHORT) as worker, rqfast.connect(path) as producer:
        fill(worker)
        future = producer.publish_soon("late", EVENT * 5)
        with pytest.raises(TimeoutError):
            future.result(0.3)
        worker.purge("g1")
        drain(worker, 10)
        producer.flush()
        assert future.result() > 0


def test_messages_in_the_background_do_not_hold_up_their_own_connection(path: Path) -> None:
    with rqfast.connect(path, **SHORT) as queue:
        stored = fill(queue)
        future = queue.publish_soon("late", EVENT * 5)
        assert queue.purge(everything=True) == stored
        with pytest.raises(StatementError, match=REFUSED):
            queue.flush()
        assert isinstance(future.exception(), StatementError)
        queue.publish("late", EVENT)


@pytest.mark.slow
def test_follow_ups_may_use_half_of_the_reserve(view: View) -> None:
    stored = fill(view)
    leases = view.claim_many(limit=100)
    acked = until_refused(lambda number: view.ack(leases[number], publish=[("next", EVENT * 5)]))
    assert acked > 20
    assert view.ack_many(leases[acked:]) == []
    assert drain(view) == stored - len(leases) + acked


@pytest.mark.slow
def test_a_worker_empties_a_full_queue(any_path: Path) -> None:
    with rqfast.connect(any_path, **SHORT) as queue:
        stored = fill(queue, groups=50)
        worker = rqfast.Worker(str(any_path), concurrency=50)

        @worker.subscriber()
        async def handle(event: str) -> rqfast.Ack:
            return rqfast.Ack(publish=[("next", "done")] if event == EVENT else [])

        counts = worker.run(burst=True)
        assert (counts.acked, counts.failed, queue.stats().messages) == (2 * stored, 0, 0)


@pytest.mark.slow
def test_a_history_leaves_room(any_path: Path) -> None:
    with rqfast.connect(any_path, **SHORT) as queue:
        queue.keep_history(3600)
        assert fill(queue, "x", groups=500) == drain(queue)
        fill(queue)
        queue.keep_history(None)
        queue.publish("g", EVENT * 5)


@pytest.mark.slow
def test_dead_letters_can_be_redriven_and_dropped(any_path: Path) -> None:
    with rqfast.connect(any_path, **SHORT) as queue:
        stored = fill(queue)
        for is_last in (False, True):
            while leases := queue.claim_many(limit=5000):
                assert queue.dead_letter_many(leases, "broken") == []
            assert is_last or queue.redrive() == stored
        assert queue.drop_dead_letters(range(1, stored + 1)) == stored
        queue.publish("g", EVENT * 5)


@pytest.mark.slow
def test_the_first_purge_works_with_many_dedup_ids(any_path: Path) -> None:
    with rqfast.connect(any_path, **SHORT) as queue:
        with pytest.raises(PublishIncomplete, match=REFUSED) as caught:
            queue.publish_many(rqfast.Message("g", 1, dedup_id=f"{number:0100}") for number in count())
        assert queue.purge("g") == caught.value.index


def test_a_full_queue_can_be_dropped_and_compacted(any_path: Path) -> None:
    with rqfast.connect(any_path, queue="full", **SHORT) as queue:
        fill(queue)
    assert call("queues", "drop", "full", "--yes", "--url", str(any_path)).status == 0
    assert call("compact", "--url", str(any_path)).status == 0
    assert any_path.stat().st_size < 500_000


def produce(path: str, size: int) -> None:
    with rqfast.connect(path) as queue:
        until_refused(lambda number: queue.publish(f"g{number}", "x" * size))


def consume(path: str) -> None:
    with rqfast.connect(path) as queue:
        drain(queue)


@pytest.mark.slow
def test_several_processes_fill_and_empty_a_larger_volume(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", "80m") as disk:
        path = str(disk / "queue.db")
        for work, arguments in (
            (produce, [(path, size) for size in (20_000, 60_000, 900_000)]),
            (consume, [(path,)] * 3),
        ):
            processes = [ChildProcess(target=work, args=one, daemon=True) for one in arguments]
            for process in processes:
                process.start()
            join_all(processes, 100)
        with rqfast.connect(path) as queue:
            assert queue.stats().messages == 0
            queue.publish("g", EVENT)


def test_a_long_run_that_is_never_settled_does_not_block_a_full_volume(path: Path) -> None:
    clock = Clock()
    with rqfast.connect(path, clock=clock, **SHORT) as queue:
        with pytest.raises(PublishIncomplete) as caught:
            queue.publish_many(("g", 1) for _ in count())
        assert queue.claim_run("w", 10, 100_000)
        clock.advance(20)
        done = 0
        while run := queue.claim_run("w", 10, 100_000):
            assert not queue.ack_many(run)
            done += len(run)
        assert done == caught.value.index
