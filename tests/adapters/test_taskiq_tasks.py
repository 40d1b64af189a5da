"""The order, the retries, the arguments and the results of taskiq's tasks, in a file and on a node."""

import asyncio
import math
import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

import pytest

pytest.importorskip("taskiq")
pytest.importorskip("cronsim")

from pydantic import BaseModel, Field, SecretBytes, SecretStr, field_serializer
from taskiq import Context, SimpleRetryMiddleware, TaskiqDepends, TaskiqResult
from taskiq.exceptions import SendTaskError
from taskiq.kicker import AsyncKicker

from rqfast.adapters.taskiq import RqfastResults, RqfastSchedules
from tests.adapters.brokers import is_empty, make_broker, working
from tests.support.place import Place, run, until
from tests.support.views import Clock

# The clock starts at a full hour. It stands still, so each later task for the same time gets a shorter delay.
START, HOUR, DAY = 1_699_999_200.0, 3600, 86400


class App:
    """A broker with results and schedules, and a task that records its argument and returns its answer."""

    def __init__(self, place: Place, clock: Clock | None = None, **labels: Any) -> None:
        self.clock = clock or Clock(START)
        self.results = RqfastResults(place.url, queue=place.queue, clock=self.clock)
        self.broker = make_broker(place, clock=self.clock).with_result_backend(self.results)
        self.schedules = RqfastSchedules(self.broker)
        self.calls: list[Any] = []
        self.answer: Any = None

        @self.broker.task("note", group="Ann", **labels)
        async def note(value: Any) -> Any:
            self.calls.append(value)
            return self.answer

        self.note = note

    async def finish(self, count: int) -> list[Any]:
        await until(lambda: len(self.calls) == count, "the tasks")
        await until(lambda: is_empty(self.broker), "their acknowledgements")
        return self.calls


@pytest.mark.parametrize("at_once", [False, True])
@pytest.mark.parametrize("labels", [{}, {"delay": 60, "expires": 900}], ids=["plain", "delayed"])
def test_tasks_with_the_same_time_keep_their_order(place: Place, labels: dict[str, int], at_once: bool) -> None:
    async def scenario() -> None:
        app, moment = App(place, **labels), datetime.now(UTC) + timedelta(hours=1)
        other = App(place, app.clock, **labels)
        async with working(app.broker), other.broker:
            senders = [app] * 12 if at_once else [app, other] * 6
            calls = [one.note.schedule_by_time(one.schedules, moment, number) for number, one in enumerate(senders)]
            if at_once:
                await asyncio.gather(*calls)
            else:
                for call in calls:
                    await call
            for message in await app.broker.queue.peek("Ann"):
                assert message.expires_at == (pytest.approx(message.due_at + 900, abs=1e-5) if labels else None)
            app.clock.advance(HOUR + 60)
            assert await app.finish(12) == list(range(12))

    run(scenario())


def test_a_time_that_passes_between_two_tasks_keeps_their_order(place: Place) -> None:
    async def scenario() -> None:
        app = App(place)
        async with app.broker:
            moment = datetime.now(UTC) + timedelta(seconds=0.2)
            await app.note.schedule_by_time(app.schedules, moment, 1)
            await asyncio.sleep(0.21)
            await app.note.schedule_by_time(app.schedules, moment, 2)
        app.clock.advance(1)
        async with working(app.broker):
            assert await app.finish(2) == [1, 2]

    run(scenario())


@pytest.mark.parametrize("delay", [0, 60])
@pytest.mark.parametrize("when", ["cron", "interval"])
def test_schedules_that_are_due_together_keep_their_order(place: Place, when: str, delay: int) -> None:
    async def scenario() -> None:
        app = App(place, delay=delay)
        schedule = getattr(app.note.kicker(), f"schedule_by_{when}")

        async def all_wait() -> bool:
            return (await app.broker.queue.stats()).delayed == 12

        async with working(app.broker):
            for number in range(12):
                await schedule(app.schedules, "0 * * * *" if when == "cron" else HOUR, number)
            app.clock.advance(HOUR)
            if delay:
                await until(all_wait, "the delayed runs")
                app.clock.advance(delay)
            assert await app.finish(12) == list(range(12))

    run(scenario())


def test_runs_keep_their_order_if_their_delay_ends_between_them(place: Place) -> None:
    async def scenario() -> None:
        app = App(place, delay=60)
        async with app.broker:
            await app.note.schedule_by_cron(app.schedules, "0 * * * *", 1)
            await app.note.schedule_by_cron(app.schedules, "0 * * * *", 2)
            app.clock.advance(HOUR)
            first = await app.broker.queue.claim(wait=30)
            await app.broker.queue.nack(first, count=False)
            # This stops a worker between the two runs.
            pause = f"UPDATE {place.table('state')} SET paused=1"
            place.execute(
                f"CREATE TRIGGER stop_{place.queue} AFTER DELETE ON {place.table('messages')} BEGIN {pause}; END"
            )

        async def one_waits() -> bool:
            return (await app.broker.queue.stats()).delayed == 1

        async with working(app.broker):
            await until(one_waits, "the first delayed run")
            place.execute(f"DROP TRIGGER stop_{place.queue}")
            app.clock.advance(61)
            await app.broker.queue.resume()
            assert await app.finish(2) == [1, 2]

    run(scenario())


async def retried(app: App, task_id: str, attempts: int) -> Any:
    """Wait until a worker has returned a task that often, and return its message."""

    async def has_returned() -> bool:
        [message] = await app.broker.queue.find(task_id)
        return (message.state, message.attempts) == ("retrying", attempts)

    await until(has_returned, f"attempt {attempts}")
    return (await app.broker.queue.find(task_id))[0]


def test_a_task_waits_for_a_worker_that_knows_it(place: Place) -> None:
    async def scenario() -> None:
        app = App(place)
        async with working(app.broker):
            new = await AsyncKicker("new", app.broker, {"group": "Ann"}).kiq(1)
            await app.note.kiq(2)
            assert "no task 'new'" in (await retried(app, new.task_id, 1)).error
            assert not app.calls and not await new.is_ready()

            @app.broker.task("new")
            async def new_code(value: int) -> None:
                app.calls.append(value)

            app.clock.advance(2)
            assert await app.finish(2) == [1, 2]

    run(scenario())


def test_a_task_that_no_worker_knows_fails_in_the_end(place: Place) -> None:
    async def scenario() -> None:
        app = App(place)
        async with working(app.broker):
            removed = await AsyncKicker("removed", app.broker, {"group": "Ann"}).kiq()
            await app.note.kiq(2)
            for attempt in range(1, 10):
                await retried(app, removed.task_id, attempt)
                app.clock.advance(2 ** (attempt - 1) + 0.1)
            assert await app.finish(1) == [2]
            assert "no task 'removed'" in str((await removed.wait_result(timeout=30)).error)
            assert len(await app.broker.queue.dead_letters()) == 1

    run(scenario())


def test_each_result_is_kept_for_its_own_time(place: Place) -> None:
    """The table is that of 0.5.0, and the backends upgrade it at the same time."""
    place.execute("CREATE TABLE rqfast_results(id TEXT PRIMARY KEY, result TEXT NOT NULL, done_at REAL NOT NULL)")
    result = TaskiqResult(is_err=False, return_value=5, execution_time=0)
    place.execute("INSERT INTO rqfast_results VALUES('old',?,?)", result.model_dump_json(), time.time())

    async def scenario() -> None:
        short, long = backends = [RqfastResults(place.url, queue=place.queue, keep=keep) for keep in (DAY, 30 * DAY)]
        assert await long.is_result_ready("old")
        await asyncio.gather(short.set_result("short", result), long.set_result("long", result))
        for days, left in ((10, ["long", "old"]), (21, [])):
            place.execute("UPDATE rqfast_results SET done_at=done_at-?", days * DAY)
            await short.set_result("next", result)
            await long.set_result("later", result)
            assert [name for name in ("short", "long", "old") if await long.is_result_ready(name)] == left
        for backend in backends:
            await backend.shutdown()

    run(scenario())


class Login(BaseModel):
    password: SecretStr


class Price(BaseModel):
    amount: Any


class OpenLogin(Login):
    hidden: SecretStr = Field(SecretStr("left out"), exclude=True)

    @field_serializer("password", when_used="json")
    def reveal(self, value: SecretStr) -> str:
        return value.get_secret_value()


@dataclass
class Order:
    total: Any


SECRET = SecretStr("hunter2")


@pytest.mark.parametrize("way", ["kiq", "time", "cron"])
@pytest.mark.parametrize(
    ("value", "error"),
    [
        (math.nan, "args[0] is NaN"),
        ({"a": (1, {math.inf})}, "args[0]['a'][1][0] is NaN or infinity"),
        (Order(math.nan), "args[0]['total'] is NaN"),
        (Price(amount=math.nan), "args[0]['amount'] is NaN"),
        (SECRET, "args[0] is a secret"),
        (SecretBytes(b"hunter2"), "args[0] is a secret"),
        (Login(password=SECRET), "args[0]['password'] is a secret"),
        (Order([Login(password=SECRET)]), "args[0]['total'][0]['password'] is a secret"),
        ({7: "hunter2", "7": "b"}, "args[0] has two keys"),
    ],
    ids=["nan", "nested", "dataclass", "model", "secret", "secret bytes", "secret field", "nested field", "keys"],
)
@pytest.mark.parametrize("place", ["embedded"], indirect=True)
def test_an_argument_that_would_change_is_refused(place: Place, way: str, value: Any, error: str) -> None:
    async def scenario() -> None:
        app = App(place)
        async with app.broker:
            if way == "kiq":
                sending = app.note.kiq(value)
            else:
                when = datetime.now(UTC) if way == "time" else "0 * * * *"
                sending = getattr(app.note, f"schedule_by_{way}")(app.schedules, when, value)
            with pytest.raises((ValueError, SendTaskError)) as refused:
                await sending
            text = str(refused.value.__cause__ or refused.value)
            assert error in text and "hunter2" not in text
            assert await is_empty(app.broker) and not await app.broker.queue.schedules()

    run(scenario())


class Stock(BaseModel):
    counts: dict[int, int]

    @field_serializer("counts", when_used="json")
    def without_zeros(self, counts: dict[int, int]) -> dict[int, int]:
        return {item: count for item, count in counts.items() if count}


def test_arguments_and_results_that_lose_nothing_arrive(place: Place) -> None:
    stock = Stock(counts={1: 0, 2: 5})

    async def scenario() -> None:
        app = App(place)
        app.answer = [math.nan, {"low": -math.inf}, 2**70]
        async with working(app.broker):
            for value in (OpenLogin(password=SECRET), {7: (1.5, None)}, SecretStr(""), iter([1, 2]), stock):
                result = await (await app.note.kiq(value)).wait_result(check_interval=0.01, timeout=30)
                assert repr(result.return_value) == repr(app.answer)
        assert app.calls == [{"password": "hunter2"}, {"7": [1.5, None]}, "", [1, 2], {"counts": {"2": 5}}]

    run(scenario())


@pytest.mark.parametrize(
    ("answer", "cause"),
    [
        (Login(password=SECRET), "return_value['password'] is a secret"),
        ([Price(amount=math.nan)], "return_value[0]['amount'] is NaN"),
        ({1: "a", "1": "b"}, "return_value has two keys"),
        (b"\xff", "utf-8"),
    ],
    ids=["secret", "nan in a model", "keys", "bytes"],
)
def test_a_task_whose_result_cannot_be_saved_runs_once(place: Place, answer: Any, cause: str) -> None:
    async def scenario() -> None:
        app = App(place)
        app.answer = answer
        async with working(app.broker):
            result = await (await app.note.kiq(1)).wait_result(check_interval=0.01, timeout=30)
            assert result.is_err and "the result cannot be saved" in str(result.error) and cause in str(result.error)
            assert await app.finish(1) == [1]

    run(scenario())


@pytest.mark.parametrize("retry", ["requeue", "middleware"])
def test_a_retry_gets_the_arguments_of_the_first_attempt(place: Place, retry: str) -> None:
    async def scenario() -> None:
        app = App(place)
        app.broker.add_middlewares(SimpleRetryMiddleware())

        @app.broker.task(retry_on_error=True, limit=math.inf)
        async def log_in(login: Login, context: Annotated[Context, TaskiqDepends()]) -> None:
            app.calls.append((login.password, context.message.labels["limit"]))
            if len(app.calls) == 1:
                if retry == "requeue":
                    await context.requeue()
                raise ConnectionError

        async with working(app.broker):
            await log_in.kiq({"password": "hunter2"})
            assert await app.finish(2) == [(SECRET, math.inf)] * 2

    run(scenario())
