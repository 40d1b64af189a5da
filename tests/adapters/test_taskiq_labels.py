"""A task of taskiq has the same labels, with the same effect, however it was sent."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Annotated, Any

import pytest

pytest.importorskip("taskiq")
pytest.importorskip("cronsim")

from taskiq import Context, ScheduledTask, SimpleRetryMiddleware, SmartRetryMiddleware, TaskiqDepends
from taskiq.kicker import AsyncKicker
from taskiq.serializers import PickleSerializer

from rqfast.adapters.taskiq import RqfastSchedules
from rqfast.arguments.schedules import Rule
from tests.adapters.brokers import is_empty, make_broker, working
from tests.support.place import Place, run, until
from tests.support.views import Clock

# The clock starts at a full hour, and each schedule is due one hour later.
START, HOUR = 1_699_999_200.0, 3600
SCHEDULES = [f"{how} {when}" for how in ("kicker", "hand-made", "declared") for when in ("cron", "interval", "time")]
each_way = pytest.mark.parametrize("way", ["kiq", *SCHEDULES])


class App:
    """A broker with a manual clock and one task, which records its labels."""

    def __init__(self, place: Place, **options: Any) -> None:
        self.clock = Clock(START)
        self.broker = make_broker(place, clock=self.clock, **options)
        self.schedules = RqfastSchedules(self.broker)
        self.seen: list[dict[str, Any]] = []

    async def task(self, context: Context) -> None:
        pass

    async def send(self, way: str, declared: dict[str, Any], own: dict[str, Any]) -> None:
        """Declare the task and send it with more labels. Move the clock to the time of its first run."""
        how, _, when = way.partition(" ")
        times: dict[str, Any] = {"cron": "0 * * * *", "interval": HOUR, "time": datetime.now(UTC) + timedelta(hours=1)}
        if how == "declared":
            declared = {**declared, "schedule": [{when: times[when], "labels": own}]}

        @self.broker.task("job", **declared)
        async def job(context: Annotated[Context, TaskiqDepends()]) -> None:
            self.seen.append(dict(context.message.labels))
            await self.task(context)

        kicker = (AsyncKicker("job", self.broker, declared) if how == "plain" else job.kicker()).with_labels(**own)
        if how == "kiq":
            self.clock.advance(HOUR)
            await kicker.kiq()
            return
        if how in ("kicker", "plain"):
            await getattr(kicker, f"schedule_by_{when}")(self.schedules, times[when])
        elif how == "hand-made":
            schedule = ScheduledTask(task_name="job", labels=own, args=[], kwargs={}, **{when: times[when]})
            await self.schedules.add_schedule(schedule)
        else:
            await self.schedules.startup()
            if when == "time":
                # A starting worker would store it again, and the real clock has not moved with the manual one.
                del job.labels["schedule"]
        self.clock.advance(HOUR)

    async def delayed(self) -> Any:
        """Wait for a delayed message, and return it."""

        async def find() -> list[Any]:
            return [one for one in await self.broker.queue.groups() if one.state == "delayed"]

        await until(find, "a delayed message")
        [group] = await find()
        [message] = await self.broker.queue.peek(group.group_id)
        return message


def typed(labels: dict[str, Any]) -> dict[str, tuple[type, Any]]:
    """Return the labels with their types, because 1, 1.0 and True are equal."""
    return {name: (type(value), value) for name, value in labels.items() if name != "schedule_id"}


@each_way
def test_a_task_gets_its_labels_with_their_types(place: Place, way: str) -> None:
    declared = {"int": 1, "float": 1.0, "bool": False, "text": "1", "bytes": b"\xff", "both": 1, "retyped": 1}
    own = {"own_int": 2, "own_float": 2.5, "own_bool": True, "own_text": "True", "both": 2}
    if not way.startswith(("hand-made", "declared")):
        # Only a kicker can tell this from a declared label that taskiq has turned into text.
        own["retyped"] = "1"

    async def scenario() -> None:
        app = App(place)
        await app.send(way, {**declared, "types_of_exceptions": (OSError,)}, own)
        async with working(app.broker):
            await until(lambda: app.seen, "the task")
        assert typed(app.seen[0]) == typed(declared | own)

    run(scenario())


def test_a_kicker_of_taskiq_itself_keeps_the_types_of_declared_labels(place: Place) -> None:
    async def scenario() -> None:
        app = App(place)
        await app.send("plain interval", {"int": 1, "bool": False}, {})
        async with working(app.broker):
            await until(lambda: app.seen, "the task")
        assert typed(app.seen[0]) == typed({"int": 1, "bool": False})

    run(scenario())


@each_way
@pytest.mark.parametrize("is_declared", [True, False])
def test_group_and_priority_apply(place: Place, way: str, is_declared: bool) -> None:
    async def scenario() -> None:
        app, labels = App(place), {"group": "crm", "priority": 3}
        await app.send(way, *((labels, {}) if is_declared else ({"group": "other", "priority": 1}, labels)))
        async with app.broker:
            lease = await app.broker.queue.claim(min_priority=3, wait=10)
            assert lease is not None and (lease.group_id, lease.priority) == ("crm", 3)

    run(scenario())


@each_way
def test_none_removes_the_effect_of_a_label(place: Place, way: str) -> None:
    async def scenario() -> None:
        app, labels = App(place), {"group": "crm", "priority": 3, "delay": 60, "expires": 30}
        await app.send(way, labels, dict.fromkeys(labels))
        async with app.broker:
            lease = await app.broker.queue.claim(wait=10)
            assert lease is not None and lease.group_id.startswith("job/") and lease.priority == 0

    run(scenario())


@each_way
def test_a_task_expires(place: Place, way: str) -> None:
    async def scenario() -> None:
        app = App(place, min_priority=4)
        await app.send(way, {"expires": 30, "group": "crm"}, {})
        queue = app.broker.queue
        async with working(app.broker):
            await until(lambda: queue.peek("crm"), "the message")
            [message] = await queue.peek("crm")
            assert message.expires_at == pytest.approx(message.due_at + 30, abs=0.001)
            app.clock.advance(31)
            await until(queue.dead_letters, "the dead letter")
            assert [one.reason for one in await queue.dead_letters()] == ["expired"]

    run(scenario())


@each_way
def test_a_task_waits_for_its_delay(place: Place, way: str) -> None:
    async def scenario() -> None:
        app = App(place, min_priority=3)
        await app.broker.queue.keep_history(HOUR)
        await app.send(way, {"delay": 600, "expires": 300, "priority": 3}, {})
        async with working(app.broker):
            message = await app.delayed()
            assert message.due_at == pytest.approx(START + HOUR + 600, abs=100) and not app.seen
            assert message.expires_at == pytest.approx(message.due_at + 300, abs=0.001)
            app.clock.advance(600)
            await until(lambda: app.seen, "the task")
            await until(lambda: is_empty(app.broker), "its acknowledgement")
            assert [one.seq for one in await app.broker.queue.history() if one.state == "done"] == [message.seq]
        assert len(app.seen) == 1

    run(scenario())


@pytest.mark.parametrize("way", ["kiq", "kicker interval"])
@pytest.mark.parametrize("retry", ["requeue", "simple", "smart", "scheduled"])
def test_a_retry_keeps_the_labels(place: Place, way: str, retry: str) -> None:
    declared = {"retry_on_error": True, "priority": 3, "expires": 900.0, "group": "crm"}
    own = {"customer": 7, "urgent": False, "token": b"abcd", "delay": 600.0}

    class Failing(App):
        async def task(self, context: Context) -> None:
            if len(self.seen) == 1:
                if retry == "requeue":
                    await context.requeue()
                raise ConnectionError

    async def scenario() -> None:
        app = Failing(place, min_priority=3)
        smart = SmartRetryMiddleware(schedule_source=app.schedules if retry == "scheduled" else None)
        app.broker.add_middlewares(smart if retry in ("smart", "scheduled") else SimpleRetryMiddleware())
        await app.send(way, declared, own)
        async with working(app.broker):
            # For SmartRetryMiddleware, the label is only the time between attempts.
            for waits, attempt in enumerate((2,) if retry in ("smart", "scheduled") else (1, 2), start=1):
                message = await app.delayed()
                assert (message.group_id, message.priority) == ("crm", 3)
                assert message.due_at == pytest.approx(START + HOUR + 600 * waits, abs=100)
                assert message.expires_at == pytest.approx(message.due_at + 900, abs=0.001)
                app.clock.advance(600)
                await until(lambda attempt=attempt: len(app.seen) == attempt, "the attempt")
        counter = {"X-Taskiq-requeue": "1"} if retry == "requeue" else {"_retries": 1}
        assert typed(app.seen[1]) == typed(declared | own | counter)

    run(scenario())


@each_way
@pytest.mark.parametrize(
    ("by_default", "label", "waits"),
    [(False, True, False), (True, None, False), (False, None, True), (True, False, True)],
)
def test_the_time_between_retries_does_not_delay_the_first_attempt(
    place: Place, way: str, by_default: bool, label: bool | None, waits: bool
) -> None:
    async def scenario() -> None:
        app = App(place)
        app.broker.add_middlewares(SmartRetryMiddleware(default_retry_label=by_default))
        await app.send(way, {"delay": 600} | ({} if label is None else {"retry_on_error": label}), {})
        async with working(app.broker):
            await (app.delayed() if waits else until(lambda: app.seen, "the task"))
        assert [labels["delay"] for labels in app.seen] == ([] if waits else [600])

    run(scenario())


def test_a_manual_run_has_its_priority_with_any_serializer(place: Place) -> None:
    async def scenario() -> None:
        app = App(place, min_priority=3)
        app.broker.with_serializer(PickleSerializer())
        await app.send("declared interval", {"priority": 3}, {})
        app.clock.now = START
        await app.broker.queue.run_schedule("job/0")
        async with working(app.broker):
            await until(lambda: app.seen, "the run")
        assert app.seen == [{"priority": 3, "schedule_id": "job/0"}]

    run(scenario())


@pytest.mark.parametrize(("has_other_message", "priority"), [(False, 3), (True, 0)])
def test_only_a_missed_run_gives_up_the_priority_of_its_group(
    place: Place, has_other_message: bool, priority: int
) -> None:
    async def scenario() -> None:
        app = App(place, min_priority=4)
        await app.send("declared interval", {"group": "crm"}, {})
        queue = app.broker.queue

        async def has_run() -> bool:
            return (await queue.schedules())[0].last_at == app.clock.now

        async with working(app.broker):
            await until(has_run, "the first run")
            if has_other_message:
                await queue.publish("crm", {})
            await app.send("declared interval", {"group": "crm", "priority": 3}, {})
            await until(has_run, "the second run")
            assert [one.priority for one in await queue.peek("crm")] == [priority] * (1 + has_other_message)

    run(scenario())


@pytest.mark.parametrize("way", SCHEDULES)
def test_a_schedule_with_an_invalid_label_is_refused(place: Place, way: str) -> None:
    async def scenario() -> None:
        app = App(place)
        async with app.broker:
            for name, value in {"priority": 9, "delay": -1, "expires": 0}.items():
                with pytest.raises(ValueError, match=f"{name} must be"):
                    await app.send(way, {}, {name: value})
            assert await app.broker.queue.schedules() == [] and await is_empty(app.broker)

    run(scenario())


def test_a_rule_keeps_its_options() -> None:
    rule = Rule(60, None, "last", "taskiq", priority=3, expires=1.5)
    assert Rule.decode(rule.encode()) == rule
