"""Each public value and exception survives `pickle` and `copy`. What belongs to a process says so."""

import asyncio
import copy
import dataclasses
import importlib
import importlib.util
import inspect
import json
import multiprocessing
import pickle
from array import array
from concurrent.futures import ProcessPoolExecutor
from datetime import timedelta
from typing import Annotated

import pytest

import rqfast
from rqfast import observe, testing
from tests.support.public import MODULES

# These have connections, threads or tasks. The first ones are those that programs pass to a process by mistake.
OF_A_PROCESS = {
    "RqliteTransport", "SqliteTransport", "AsyncRqliteTransport", "AsyncSqliteTransport", "Transport", "AsyncTransport",
    "CoroutineTransport", "Database", "Worker", "Context",
    "CallFuture", "DevServer", "BlockingTest", "TestWorker", "Metering", "Tracing", "Metrics", "QueueCollector",
    "RqfastBackend", "RqfastBroker", "RqfastResults", "RqfastSchedules",
}  # fmt: skip
# It needs the settings of a project, so tests/adapters/test_django.py copies it.
OF_DJANGO = {"RqfastTask"}
WAYS = {"copy": copy.copy, "deepcopy": copy.deepcopy} | {
    f"protocol {n}": lambda value, n=n: pickle.loads(pickle.dumps(value, n))
    for n in range(2, pickle.HIGHEST_PROTOCOL + 1)
}


@dataclasses.dataclass
class Row:
    id: Annotated[int, rqfast.Id]
    group: Annotated[str, rqfast.Group(fifo=True)]
    payload: Annotated[str, rqfast.Payload]
    until: Annotated[float | None, rqfast.LockedUntil]
    note: str = "new"


class OutOfStock(rqfast.Dead):
    def __init__(self, article, warehouse):
        super().__init__(f"{warehouse} has no {article}")


class Collect(rqfast.Hooks):
    def __init__(self):
        self.seen = []

    def publishing(self, sending):
        self.seen.append(sending)

    def settled(self, event):
        self.seen.append(event)


def ship(order: Row): ...


def made_by_hand():
    inbox, statements = rqfast.Inbox(Row, "inbox"), [["DELETE FROM t WHERE a=?", 1]]
    message = rqfast.Message("g", {"a": [1]}, 2, delay=timedelta(1), headers={"h": 1}, key="k", queue="mails")
    roles = "Id Group Priority RetryAt Attempt LockedUntil Token Payload Header Headers ProcessedAt"
    failed = rqfast.Dead("no address", with_statements=statements)
    failed.error = "KeyError: 'street'"
    noted = rqfast.Unavailable("no leader", ("node1:4001",))
    noted.add_note("3 rows are stored")
    stopped = rqfast.PublishIncomplete("stopped", array("q", [1, 2]), 2, 1)
    stopped.__cause__ = noted
    plain = (rqfast.RqfastError, rqfast.Closed, rqfast.ConfigError, rqfast.SchemaError, rqfast.OutcomeUnknown)
    return [
        rqfast.Outcome(), rqfast.Ack(publish=[message, ("g", 1)], with_statements=statements), rqfast.Drop(), failed,
        rqfast.Retry(3, count=False), rqfast.RetryAfter(timedelta(hours=1), count=False), OutOfStock("tea", "Leeds"),
        noted, *(kind("text") for kind in plain), rqfast.LeaseLost("a", "g", table="t"), rqfast.OutOfOrder(1, "g"),
        rqfast.StatementError("refused", "no such table", "publish to mails"), rqfast.InvalidMessage("bad", "key", 3),
        stopped, message, inbox, inbox.prefix("a"), inbox.groups(["a", "b"]), rqfast.Column("c", generated=True),
        *(getattr(rqfast, name)(column="c") for name in roles.split()),
        rqfast.Exponential(2, 3), rqfast.Hooks(), observe.Handling(), testing.Clock(5),
        testing.Handled("ship", {"a": 1}, "g", 1, 7, failed, {"pay": 1}),
        rqfast.Subscription(None, ship, prefix="a", max_attempts=3, dead_letter=True, backoff=30),
    ]  # fmt: skip


@pytest.fixture(scope="module")
def values(tmp_path_factory):
    """Values as programs get them from a queue and a worker, and those that they make themselves."""
    path, hooks, found = tmp_path_factory.mktemp("values") / "q.db", Collect(), made_by_hand()
    with rqfast.connect(path, hooks=[hooks], decode=lambda text: json.loads(text)) as queue:
        queue.keep_history(60)
        queue.limit("g", 5, rate=(100, 60))
        queue.schedule("nightly", timedelta(days=1), "jobs", {"a": 1})
        queue.publish_many([("g1", 1), ("g2", 2)], resume="orders")
        queue.publish("g3", {"a": [1]}, headers={"h": "v"}, key="k")
        lease = queue.claim(group_id="g1")
        queue.save_step(lease, "pay", {"id": 7})
        found += [lease, *queue.steps(lease).values(), *queue.peek("g1")]
        queue.dead_letter(lease, "why")
        worker = rqfast.Worker(path, hooks=[hooks])

        @worker.subscriber(group="g2", max_attempts=1, dead_letter=True)
        def fail(_):
            while not (workers := queue.workers()):
                pass
            found.extend(workers)
            raise rqfast.Dead("raised")

        found += [worker.run(burst=True), *hooks.seen, queue.stats(), *queue.find("k"), *queue.groups()]
        return found + queue.dead_letters() + queue.limits() + queue.schedules() + queue.imports()


def contents(value):
    """Return all that a program can read from a value."""
    if isinstance(value, BaseException):
        return type(value), value.args, str(value), vars(value), value.__cause__ and contents(value.__cause__)
    names = [name for name in dir(value) if not name.startswith("_") and not callable(getattr(value, name))]
    return type(value), {name: getattr(value, name) for name in names}


def test_each_public_class_is_covered(values):
    modules = [name for name, needs in MODULES.items() if needs is None or importlib.util.find_spec(needs)]
    public = {getattr(module, name) for module in [*map(importlib.import_module, modules)] for name in module.__all__}
    classes = {one.__name__ for one in public if inspect.isclass(one)}
    assert classes - OF_A_PROCESS - OF_DJANGO - {type(value).__name__ for value in values} == set()


@pytest.mark.parametrize("way", WAYS)
def test_a_copy_has_the_same_contents(values, way):
    for value in values:
        twin = WAYS[way](value)
        assert twin is not value and contents(twin) == contents(value)


@pytest.mark.parametrize("way", WAYS)
def test_an_event_that_cannot_be_decoded_fails_only_when_it_is_read(way):
    with rqfast.connect(":memory:", decode=int) as queue:
        queue.publish("g", "seven")
        for twin in map(WAYS[way], [*queue.peek("g"), queue.claim()]):
            assert twin.raw == '"seven"'
            with pytest.raises(ValueError, match="invalid literal"):
                _ = twin.event


def test_what_belongs_to_a_process_says_what_to_do(tmp_path):
    worker, contexts = rqfast.Worker(tmp_path / "q.db"), []
    worker.subscriber(name="keep")(lambda _, ctx: contexts.append(ctx))

    async def main():
        opening = rqfast.connect_async(":memory:", decode=lambda text: text)
        with rqfast.connect(tmp_path / "q.db", decode=lambda text: text) as queue:
            queue.publish("g", 1)
            async with opening as other:
                unopened = rqfast.AsyncRqliteTransport("http://unused.invalid:1")
                for one in (queue, other, opening, unopened, rqfast.CoroutineTransport(other), rqfast.Database(queue)):
                    with pytest.raises(TypeError, match="connect in the child"):
                        pickle.dumps(one)
            assert copy.copy(queue) is queue
        await worker.serve(burst=True)

    asyncio.run(main())
    for one in (worker, *contexts):
        with pytest.raises(TypeError, match=f"cannot pickle.* {type(one).__name__}, .*child process"):
            pickle.dumps(one)
    assert copy.copy(contexts[0]).group == "g" and copy.copy(worker).subscriptions is worker.subscriptions


def outcome_of(number):
    if number == 2:
        raise rqfast.RetryAfter(3600)
    return rqfast.Dead("no address") if number == 1 else rqfast.Ack()


@pytest.mark.slow
def test_a_process_pool_can_return_and_raise_outcomes(tmp_path):
    worker = rqfast.Worker(tmp_path / "q.db")
    with (
        ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool,
        rqfast.connect(tmp_path / "q.db") as queue,
    ):

        @worker.subscriber(max_attempts=3, dead_letter=True)
        async def invoice(number: int):
            return await asyncio.get_running_loop().run_in_executor(pool, outcome_of, number)

        queue.publish_many(("customer-7", number) for number in range(20))
        counts = worker.run(burst=True)
        assert (counts.acked, counts.retried, counts.failed) == (18, 1, 0)
        assert [letter.reason for letter in queue.dead_letters()] == ["no address"]
