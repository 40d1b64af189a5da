"""The schedule source."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

from taskiq import (
    BrokerMessage,
    ScheduledTask,
    ScheduleSource,
    TaskiqEvents,
    TaskiqMessage,
)
from taskiq.labels import prepare_label

from ...arguments.schedules import Rule
from ...messages import Message
from ...worker.lifecycle.schedules import Schedule, store_schedules
from ..timed_tasks import RUN_AFTER
from .broker import RqfastBroker
from .kicker import original_labels
from .messages import delay_of, expires_of, for_queue, group_of, is_retry, label_of, priority_of, to_json

log: logging.Logger = logging.getLogger("rqfast.taskiq")

# The owner of the schedules that tasks declare with a label.
DECLARED = "taskiq"


class RqfastSchedules(ScheduleSource):
    """Lets the queue start tasks at certain times, each run exactly once.

    There is no scheduler process. Workers store the schedules that tasks declare with the label `schedule`, and publish
    the runs. `taskiq scheduler` may run, but it has nothing to do.

    Args:
        broker: the broker of the tasks.

    Example:
        >>> schedules = RqfastSchedules(broker)
        >>> @broker.task(schedule=[{"cron": "0 2 * * *", "cron_offset": "Europe/Madrid"}])
        ... async def nightly_report() -> None: ...
        >>> await sync.schedule_by_interval(schedules, timedelta(minutes=5), 7)
    """

    def __init__(self, broker: RqfastBroker) -> None:
        self._broker = broker
        broker.add_event_handler(TaskiqEvents.WORKER_STARTUP, lambda _: self.startup())
        broker._before_listening.append(self.startup)

    async def startup(self) -> None:
        """Store the schedules that tasks declare."""
        declared = []
        for one in self._declared():
            if one.time is None or one.cron or one.interval:
                declared.append(self._schedule(one, DECLARED))
            elif _seconds_until(one.time):
                await self.add_schedule(one)
            else:
                log.info("schedule %r is not stored again, because its time has passed", one.schedule_id)
        await store_schedules(self._broker.queue, DECLARED, declared)

    def _declared(self) -> Iterator[ScheduledTask]:
        """Yield the entries of the label `schedule`.

        taskiq's `LabelScheduleSource` would choose other ids in each process, and would overwrite the labels of an
        entry with those of its task.
        """
        for name, task in self._broker.get_all_tasks().items():
            for number, entry in enumerate(task.labels.get("schedule", ())):
                if task.broker is not self._broker:
                    log.warning("a schedule of task %r is not stored, because the task has another broker", name)
                elif entry.keys() & {"cron", "interval", "time"}:
                    defaults = {"schedule_id": f"{name}/{number}", "labels": {}, "args": [], "kwargs": {}}
                    yield ScheduledTask(**{**defaults, **entry, "task_name": name, "task_id": None})

    async def get_schedules(self) -> list[ScheduledTask]:
        """Return nothing, because `taskiq scheduler` would send each run again. `rqfast schedules list` shows them."""
        return []

    async def add_schedule(self, schedule: ScheduledTask) -> None:
        """Store a schedule. The methods `schedule_by_cron`, `schedule_by_interval` and `schedule_by_time` call this."""
        queue, name, newest = self._broker.queue, schedule.schedule_id, math.inf
        if schedule.time is None:
            await queue.worker_api.schedule(*self._schedule(schedule))
        else:
            await queue.worker_api.opened()  # The delay must not include the time for that.
            newest = await self._broker._publish(self._timed_message(schedule, schedule.time))
            await queue.unschedule(name)
        # Delete only now, so that a crash loses nothing. Of two calls at once, the later one stays.
        for old in await queue.find(name):
            if old.seq < newest and old.state not in ("dead", "deleted", "done") and not self._is_retry(old.event):
                await queue.delete(old.seq)

    def _timed_message(self, schedule: ScheduledTask, moment: datetime) -> Message:
        message = self._message(schedule, schedule.task_id or schedule.schedule_id)
        # SmartRetryMiddleware has already added the label `delay` to the time of a retry.
        delay = 0.0 if "_retries" in message.labels else delay_of(self._broker, message)
        headers = {RUN_AFTER: _timestamp(moment) + delay} if label_of(message.labels, "group") else None
        return replace(for_queue(self._broker, message), delay=_seconds_until(moment) + delay, headers=headers)

    def _is_retry(self, data: bytes) -> bool:
        return is_retry(self._broker.formatter.loads(data).labels)

    async def delete_schedule(self, schedule_id: str) -> None:
        """Remove a schedule. Runs that have started continue."""
        await self._broker.queue.unschedule(schedule_id)
        await self._broker.queue.cancel(schedule_id)

    def _schedule(self, task: ScheduledTask, worker: str | None = None) -> Schedule:
        """Return a schedule of the queue.

        Raises:
            ValueError: the queue has no such schedules, or a label is invalid.
        """
        when = timedelta(seconds=task.interval) if isinstance(task.interval, int) else task.interval
        zone = _zone(task.cron_offset, task.schedule_id) if task.cron else None
        rule = Rule.of(task.cron or when, zone, worker=worker)
        message = self._message(task, task.task_id or "")
        group = group_of(task.task_name, task.schedule_id.removeprefix(f"{task.task_name}/"), message.labels)
        delay, expires = delay_of(self._broker, message), expires_of(message.labels)
        # A run is due after its delay, but the queue counts from the time of the schedule.
        rule = replace(rule, priority=priority_of(message.labels), expires=None if expires is None else delay + expires)
        return Schedule(task.schedule_id, rule, group, to_json(message.message))

    def _message(self, task: ScheduledTask, task_id: str) -> BrokerMessage:
        """Return the message of a scheduled task. If `task_id` is empty, each run gets its own id."""
        labels = {name: prepare_label(value) for name, value in self._labels(task).items()}
        message = TaskiqMessage(
            task_id=task_id,
            task_name=task.task_name,
            labels={name: text for name, (text, _) in labels.items()},
            labels_types={name: kind for name, (_, kind) in labels.items()},
            args=task.args,
            kwargs=task.kwargs,
        )
        return self._broker.formatter.dumps(message)

    def _labels(self, schedule: ScheduledTask) -> dict[str, Any]:
        """Return the labels of a schedule with their original types, and the other labels that its task declares."""
        task = self._broker.find_task(schedule.task_name)
        declared = {} if task is None else task.labels
        task_id, sent = original_labels.get((None, {}))
        originals = {**declared, **sent} if task_id == schedule.task_id else declared
        labels = {**declared, **schedule.labels, "schedule_id": schedule.schedule_id}
        for name, original in originals.items():
            if labels.get(name) == prepare_label(original)[0]:
                labels[name] = original
        # taskiq reads these two only from the task itself.
        return {name: value for name, value in labels.items() if name not in ("schedule", "types_of_exceptions")}


def _timestamp(moment: datetime) -> float:
    """Return the seconds since 1970. As in taskiq, a time without a zone is in UTC."""
    return (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp()


def _seconds_until(moment: datetime) -> float:
    """Return 0 for a time that has passed."""
    return max(0.0, _timestamp(moment) - time.time())


def _zone(offset: str | timedelta | None, schedule: str) -> str | None:
    if not isinstance(offset, timedelta):
        return offset
    hours, rest = divmod(offset, timedelta(hours=1))
    if rest or not -12 <= hours <= 14:
        raise ValueError(f"schedule {schedule!r}: cron_offset must be -12 to 14 whole hours, or the name of a zone")
    return f"Etc/GMT{-hours:+d}"  # These names have the opposite sign.
