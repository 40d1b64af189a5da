"""Gives each run of a periodic job to that job, whichever subscription has claimed it.

A claim cannot leave out groups. So a subscription of all groups, or of a prefix, also claims such runs, and a job also
claims the other messages of its group.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import suppress
from operator import attrgetter
from typing import TYPE_CHECKING, Any

from ...errors import RqfastError
from ...transport.aio import AsyncTransport
from ..delivery import Claimed, Delivery
from ..lifecycle.schedules import Schedule, read_schedules

if TYPE_CHECKING:
    from ..consumer import Consumer

log: logging.Logger = logging.getLogger("rqfast.worker")

# A run that this worker cannot handle waits for a tenth of its age, within these bounds in seconds.
MIN_DELAY, MAX_DELAY = 0.1, 60.0
# The same while its job waits for the last chance of a suspect.
BLOCKED_DELAY = 1.0


def _has_scheduled(messages: Sequence[Claimed]) -> bool:
    with suppress(ValueError):
        if not any(map(attrgetter("headers"), messages)):
            return False  # This is the usual case, and it needs no call for each message.
    return any(map(_schedule_of, messages))


def _schedule_of(message: Claimed) -> str | None:
    try:
        name = message.headers.get("schedule")
    except ValueError, AttributeError:  # Another program has stored broken headers.
        return None
    return name if type(name) is str else None


class JobRoutes:
    """Sorts the claimed messages of one worker."""

    def __init__(self, transport: AsyncTransport[Any], jobs: Sequence[Schedule], consumers: Sequence[Consumer]) -> None:
        self._transport = transport
        by_name = {one.name: one for one in consumers}
        self._jobs = {(job.name, job.group): by_name[job.name] for job in jobs if job.name in by_name}
        self._logged: set[str] = set()
        # For each job, the consumers of its group. The first that fits gets the other messages, and jobs come last.
        plain = [one for one in consumers if one.subscription.address is None and one not in self._jobs.values()]
        candidates = [*sorted(plain, key=attrgetter("subscription.min_priority")), *self._jobs.values()]
        self._owners = {
            job: [one for one in candidates if one.subscription.selection.includes(group)]
            for (_, group), job in self._jobs.items()
        }

    def may_be_for_others(self, consumer: Consumer, claimed: list[Delivery]) -> bool:
        """Return whether `keep_own` is needed for these messages."""
        return consumer in self._owners or any(
            _schedule_of(one.message) is not None or (one.rest and _has_scheduled(one.rest)) for one in claimed
        )

    async def keep_own(self, consumer: Consumer, claimed: list[Delivery]) -> list[Delivery]:
        """Return the messages that are for this consumer. The others go to their job, or back to the queue."""
        own = []
        for delivery in claimed:
            job = await self._handler_of(delivery.message, consumer)
            # Consecutive messages keep their order, so they end before the first one that is for another handler.
            for position, message in enumerate(delivery.rest):
                if job is not consumer or await self._handler_of(message, consumer) is not consumer:
                    consumer.cut_run(delivery, position)
                    break
            if job is consumer:
                own.append(delivery)
            else:
                await self._pass_on(delivery, job, consumer)
        return own

    async def _handler_of(self, message: Claimed, claimer: Consumer) -> Consumer | None:
        """Return the consumer for a message, or None if it may belong to a job of another worker."""
        name, priority = _schedule_of(message), getattr(message, "priority", 0)
        owner = next(
            (one for one in self._owners.get(claimer, ()) if one.subscription.min_priority <= priority), claimer
        )
        if name is None:
            return owner
        if job := self._jobs.get((name, message.group_id)):
            return job
        if claimer.subscription.selection.groups is not None and claimer not in self._jobs.values():
            return claimer
        try:
            stored = (await read_schedules(self._transport, [name])).get(name)
        except RqfastError:
            return None
        if stored is None or stored.rule.worker is None or stored.group != message.group_id:
            return owner
        if name not in self._logged:
            self._logged.add(name)
            log.warning(
                "%s: claims the runs of the job %r of worker %r and returns them, which delays that job; limit this "
                "subscription with prefix= or groups=, or give each service its own queue=",
                claimer.name, name, stored.rule.worker,
            )  # fmt: skip
        return None

    async def _pass_on(self, delivery: Delivery, job: Consumer | None, claimer: Consumer) -> None:
        message, delay = delivery.message, 0.0
        if job is None or job.paused:
            age = claimer.source.now() - (getattr(message, "published_at", None) or 0.0)
            delay = min(max(MIN_DELAY, age / 10), MAX_DELAY)
        elif job.work.is_blocked and not claimer.work.is_blocked:
            delay = BLOCKED_DELAY
        else:
            with suppress(RqfastError):  # Then it goes back.
                is_valid = job.visibility == claimer.visibility or not await job.source.extend(
                    [message], job.visibility
                )
                if is_valid and job.is_serving:
                    claimer.settler.finish(delivery)
                    job.adopt(message)
        claimer.settler.unclaim([delivery], delay)
