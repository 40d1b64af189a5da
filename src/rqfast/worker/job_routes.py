"""Gives each run of a periodic job to that job, whichever subscription has claimed it.

A claim cannot leave out groups. So a subscription of all groups, or of a prefix, also claims such runs.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._core import Lease
from ..errors import RqfastError
from ..transport.aio import AsyncTransport
from .schedules import Schedule, read_schedules

if TYPE_CHECKING:
    from .consumer import Consumer

log: logging.Logger = logging.getLogger("rqfast.worker")

# A run that this worker cannot handle waits for a tenth of its age, within these bounds in seconds.
MIN_DELAY, MAX_DELAY = 0.1, 60.0


def has_scheduled(messages: list[Lease[Any]]) -> bool:
    """Return whether a schedule may have published one of these messages."""
    for message in messages:  # noqa: SIM110 - this runs for each claim, and a generator is slower
        if _schedule_of(message) is not None:
            return True
    return False


def _schedule_of(message: Lease[Any]) -> str | None:
    try:
        name = message.headers.get("schedule")
    except (ValueError, AttributeError):  # Another program has stored broken headers.
        return None
    return name if type(name) is str else None


class JobRoutes:
    """Sorts the claimed messages of one worker."""

    def __init__(self, transport: AsyncTransport[Any], jobs: Sequence[Schedule], consumers: Sequence[Consumer]) -> None:
        self._transport = transport
        by_name = {one.name: one for one in consumers}
        self._jobs = {(job.name, job.group): by_name[job.name] for job in jobs if job.name in by_name}
        self._logged: set[str] = set()

    async def keep_own(self, consumer: Consumer, messages: list[Lease[Any]]) -> list[Lease[Any]]:
        """Return the messages that are for this consumer. The others go to their job, or back to the queue."""
        own: list[Lease[Any]] = []
        for position, message in enumerate(messages):
            job = await self._handler_of(message, consumer)
            if job is consumer:
                own.append(message)
            elif consumer.subscription.run is None:
                await self._pass_on(message, job, consumer)
            else:
                # Consecutive messages keep their order. Unclaiming one also returns all behind it.
                await consumer.unclaim(messages[position or 1 :][:1])
                if not own:
                    await self._pass_on(message, job, consumer)
                break
        return own

    async def _handler_of(self, message: Lease[Any], claimer: Consumer) -> Consumer | None:
        """Return the consumer for a message, or None if it may belong to a job of another worker."""
        name = _schedule_of(message)
        if name is None:
            return claimer
        if job := self._jobs.get((name, message.group_id)):
            return job
        if claimer.subscription.selection.groups is not None and claimer not in self._jobs.values():
            return claimer
        try:
            stored = (await read_schedules(self._transport, [name])).get(name)
        except RqfastError:
            return None
        if stored is None or stored.rule.worker is None or stored.group != message.group_id:
            return claimer
        if name not in self._logged:
            self._logged.add(name)
            log.warning(
                "%s: claims the runs of the job %r of worker %r and returns them, which delays that job; limit this "
                "subscription with prefix= or groups=, or give each service its own queue=",
                claimer.name, name, stored.rule.worker,
            )  # fmt: skip
        return None

    async def _pass_on(self, message: Lease[Any], job: Consumer | None, claimer: Consumer) -> None:
        try:
            if job is None or job.paused:
                age = self._transport.worker_api.now() - (message.published_at or 0.0)
                await claimer.source.nack(message, min(max(MIN_DELAY, age / 10), MAX_DELAY), None, False)
            elif job.visibility == claimer.visibility or not await job.source.extend([message], job.visibility):
                await job.adopt(message)
        except RqfastError as error:
            log.warning("%s: a run in group %r waits until its lease ends: %s", claimer.name, message.group_id, error)
