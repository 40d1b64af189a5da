"""The messages that one subscription has in work. Its claim loop shares this object with all that calls or renews."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass, field

from .claim.crashes import CrashCounter
from .claim.held import HeldMessages
from .delivery import Claimed, Delivery, State
from .settle.hook_events import EventEmitter
from .settle.settlement import Settler
from .sources.sources import MessageSource
from .subscription import Subscription


@dataclass(slots=True, eq=False)
class Work:
    """The messages of a subscription, and whether more may start.

    Attributes:
        notify: lets the claim loop send what has changed.
        is_claiming: whether a claim is under way, or its messages are not admitted yet.
        is_blocked: whether the quarantine needs the worker for one message.
        is_renewal_late: whether leases cannot be extended. After an outage, a claim would take the worker's own.
    """

    subscription: Subscription
    source: MessageSource
    visibility: float
    events: EventEmitter
    settler: Settler
    held: HeldMessages
    crashes: CrashCounter
    notify: Callable[[], None]
    loop: asyncio.AbstractEventLoop = field(default_factory=asyncio.get_running_loop)
    is_claiming: bool = False
    is_paused: bool = False
    is_blocked: bool = False
    is_renewal_late: bool = False

    @property
    def active(self) -> set[Delivery]:
        """All messages between their claim and their settlement."""
        return self.settler.active

    def may_start(self, passes_block: bool = False) -> bool:
        """Return whether the handler may get more messages. Any thread may call this."""
        return not (self.held.is_closed or self.is_paused or (self.is_blocked and not passes_block))

    def is_callable(self, delivery: Delivery) -> bool:
        """Return whether a message that has waited in its slot may still go to the handler."""
        # A saved start has ended its expiry, so a last chance waits for it as for a handler that runs.
        has_saved_start = delivery.state is State.STARTING and not delivery.has_started
        return not self.held.is_late(delivery) and self.may_start(delivery.is_suspect or has_saved_start)

    def may_call(self, delivery: Delivery) -> bool:
        """Like `is_callable`, but unclaim the message if it may not."""
        if self.held.may_start(delivery) and not self.is_callable(delivery):
            self.settler.unclaim([delivery])
        return delivery.state is not State.FINISHED

    def close(self) -> None:
        """Start no message from now on. Any thread may call this."""
        self.held.is_closed = True

    def set_blocked(self, is_blocked: bool) -> None:
        if is_blocked != self.is_blocked:
            self.is_blocked = is_blocked
            if is_blocked:
                self.held.return_all()
            self.notify()

    def set_renewal_late(self, is_late: bool) -> None:
        self.is_renewal_late = is_late
        self.notify()

    def track_behind(self, before: Delivery, message: Claimed) -> Delivery:
        """Return the delivery of the next message of a run, for the same slot. Any thread may call this."""
        delivery = Delivery(message, self.subscription, self.source, before.task, before.threads)
        delivery.position = before.position + 1
        if before.pasts:
            delivery.pasts, delivery.past = before.pasts, before.pasts.get(message.seq)
        self.settler.active.add(delivery)
        return delivery

    def handling(self, deliveries: list[Delivery], waited: float) -> AbstractContextManager[None]:
        """Count and report messages that go to the handler, unless a direct call has. See `EventEmitter.claimed`."""
        self.settler.counts.claimed += sum([one.size for one in deliveries if not one.has_started])
        return self.events.claimed(deliveries, waited)
