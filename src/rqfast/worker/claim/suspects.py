"""Keeps messages apart that may crash a process, so that a crash ends only the one that causes it.

A message is a *suspect* from its second crash until its next outcome. A worker runs one suspect at a time, next to its
other messages. If one more crash would make the suspect a dead letter, this is its *last chance*, and it runs alone.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from operator import attrgetter
from typing import Protocol

from ..delivery import SUSPECT_CRASHES, Delivery, State
from ..outages import LOG_INTERVAL
from ..work import Work

log: logging.Logger = logging.getLogger("rqfast.worker")

# A subscription is slow if its handlers do not end within this many seconds. Waits are also checked this often.
SLOW_SECONDS = 1.0

# A handler that has run for this many seconds may hang. The whole worker no longer waits for it, but suspects do.
HANG_SECONDS = 3600.0


class Member(Protocol):
    """What the quarantine needs of a subscription."""

    work: Work

    def fill(self) -> None:
        """Give held messages to the free slots."""


class Quarantine:
    """The line of suspects that all subscriptions of a worker share. They keep their leases, but take no slots."""

    def __init__(self, on_fatal: Callable[[BaseException], None]) -> None:
        self.members: list[Member] = []
        self._on_fatal = on_fatal
        self._line: dict[Delivery, Member] = {}
        self._current: Delivery | None = None
        # These are no suspects, but one more crash would end them. So they never run next to a suspect.
        self._at_risk: list[Delivery] = []
        self._changed = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        self._next_log = -math.inf

    def admit(self, member: Member, claimed: list[Delivery]) -> list[Delivery]:
        """Keep the messages that must wait for their turn, and return the others."""
        crashed = [one for one in filter(attrgetter("past"), claimed) if one.crashes and not one.is_exhausted]
        if not crashed:
            return claimed
        self._line |= {one: member for one in crashed if one.is_suspect}
        at_risk = [one for one in crashed if _is_at_risk(one)]
        if any(one is not None and one.is_suspect for one in (self._current, *self._line)):
            self._line |= dict.fromkeys(at_risk, member)
        else:
            self._at_risk = [*filter(_is_in_work, self._at_risk), *at_risk]
        for one in crashed:
            one.held_since = one.source.now()
        return [one for one in claimed if one not in self._line]

    def return_all(self, member: Member) -> None:
        """Unclaim the waiting messages of a subscription."""
        member.work.settler.unclaim([one for one, owner in self._line.items() if owner is member])
        self.notify()

    def notify(self) -> None:
        """Continue, because a claim loop has had an answer."""
        self._changed.set()
        if self._line and (self._task is None or self._task.done()):
            self._task = asyncio.Task(self._run(), name="rqfast: suspects")

    def close(self) -> None:
        self._line.clear()
        if self._task is not None:
            self._task.cancel()

    async def _run(self) -> None:
        try:
            while self._line:
                await self._take_turn(self._first())
        except Exception as error:
            self._on_fatal(error)
        finally:
            self._current = None
            self._block(())

    def _first(self) -> Delivery:
        return min(self._line, key=attrgetter("crashes"))

    async def _take_turn(self, delivery: Delivery) -> None:
        member = self._line[delivery]
        if not _is_in_work(delivery) or member.work.held.is_outdated(delivery):
            self._line.pop(delivery).work.settler.unclaim([delivery])
            return
        if delivery.is_suspect and _is_at_risk(delivery):
            self._log(delivery, "this is its last chance, so the worker handles nothing else meanwhile")
            await self._empty_the_worker(delivery)
        else:
            self._block(())
            self._log(delivery, "such messages run one at a time")
            if delivery.subscription.max_attempts is None:
                # It may crash forever, so the leases of other suspects get time to end.
                pause = min(delivery.crashes - SUSPECT_CRASHES, member.work.visibility)
                if await self._until(lambda: self._first() is not delivery, pause):
                    return
            await self._until(lambda: not any(map(_is_in_work, self._at_risk)))
        del self._line[delivery]
        self._current = delivery
        if delivery.state is not State.FINISHED:
            member.work.held.add_first(delivery)
            member.fill()
            member.work.notify()
        if not await self._until(lambda: not _is_in_work(delivery), HANG_SECONDS):
            self._block(())
            await self._until(lambda: not _is_in_work(delivery))

    async def _empty_the_worker(self, suspect: Delivery) -> None:
        """Wait until no other message is in work. Quick subscriptions continue for as long as slow ones need."""
        slow: list[Member] = []

        def running(members: list[Member]) -> list[Member]:
            return [
                one for one in members if _is_in_work(suspect) and any(map(self._is_running, one.work.active.copy()))
            ]

        def is_empty() -> bool:
            is_quiet = all(one.work.settler.is_idle and not one.work.is_claiming for one in self.members)
            return is_quiet and not running(self.members)

        self._block(self.members)
        while not await self._until(is_empty, SLOW_SECONDS):
            if found := running(self.members):
                slow.extend(found)
                self._block(slow)
                await self._until(lambda: not running(slow))
                self._block(self.members)

    def _is_running(self, delivery: Delivery) -> bool:
        """Return whether a message of a blocked subscription has a slot, and its handler is not known to hang."""
        is_in_slot = delivery.outcome is None and delivery not in self._line
        return is_in_slot and _is_in_work(delivery) and delivery.seconds_since_start < HANG_SECONDS

    def _block(self, members: Collection[Member]) -> None:
        """Let only the other subscriptions start messages."""
        for one in self.members:
            one.work.set_blocked(one in members)

    async def _until(self, condition: Callable[[], bool], seconds: float = math.inf) -> bool:
        """Wait for a condition, and return whether it has come true in time."""
        end = time.monotonic() + seconds
        while not condition():
            if (left := end - time.monotonic()) <= 0:
                return False
            if self._line:
                self.members[0].work.held.read_limits()
            self._changed.clear()
            with suppress(TimeoutError):
                async with asyncio.timeout(min(left, SLOW_SECONDS)):
                    await self._changed.wait()
        return True

    def _log(self, delivery: Delivery, consequence: str) -> None:
        if time.monotonic() >= self._next_log:
            self._next_log = time.monotonic() + LOG_INTERVAL
            log.warning(
                "%s: %s was interrupted %d times, and may crash its process; %s",
                delivery.subscription.name, delivery, delivery.crashes, consequence, extra=delivery.log_fields,
            )  # fmt: skip


def _is_at_risk(delivery: Delivery) -> bool:
    return delivery.crashes == delivery.subscription.max_attempts


def _is_in_work(delivery: Delivery) -> bool:
    return not (delivery.state is State.FINISHED or delivery.is_overdue or delivery.lease_lost)
