"""Counts the crashes of each message. `suspects.py` acts on the count.

Nobody knows which of the messages of a dead process were in its slots. So the first interruption of a message always
counts as a crash, but changes nothing else. From then on, a worker saves each start before it calls the handler, and
only an interrupted start counts.
"""

import logging
from operator import attrgetter

from ...errors import RqfastError
from ..delivery import Delivery, Past, State, messages_of
from ..outages import OUTAGES, OutageBackoff
from ..settle.settlement import Settler
from ..sources.sources import MessageSource
from ..subscription import Subscription

log: logging.Logger = logging.getLogger("rqfast.worker")


class CrashCounter:
    """Reads the past of claimed messages, and saves their starts.

    Args:
        holds_ahead: whether messages can wait in this subscription. If not, an interrupted one was in a slot.
    """

    def __init__(self, subscription: Subscription, source: MessageSource, settler: Settler, holds_ahead: bool) -> None:
        self._subscription = subscription
        self._source = source
        self._settler = settler
        self.holds_ahead = holds_ahead
        self._started: list[Delivery] = []

    async def read(self, claimed: list[Delivery]) -> None:
        """Set `past` of the messages that need one.

        Raises:
            Unavailable, OutcomeUnknown: the database did not answer.
        """
        again = self._source.claimed_before(messages_of(claimed))
        unknown = [one for one in again if not self._settler.failures.has_only_failed(one)]
        if not unknown:
            return
        pasts = {one.seq: Past(one.attempts - 1) for one in unknown}
        try:
            if self._subscription.max_attempts != 1:
                pasts |= await self._source.pasts(unknown)
        except OUTAGES:
            raise
        except RqfastError as error:
            log.warning("%s: cannot tell crashes from failures, so both count: %s", self._subscription.name, error)
        if not self.holds_ahead:
            pasts = {seq: past._replace(expires=None) for seq, past in pasts.items()}
        for one in claimed:
            one.pasts, one.past = pasts, pasts.get(one.message.seq)

    async def save_starts(self, deliveries: list[Delivery]) -> None:
        """Save that the interrupted ones of these messages go to the handler now, however long that takes."""
        starting = [one for one in filter(attrgetter("past"), deliveries) if one.crashes and not one.is_exhausted]
        if not starting:
            return
        # Otherwise a crash would also count for the messages that have just left the slots.
        earlier = [one for one in self._started if one.outcome is not None]
        await self._settler.wait_sent(earlier)
        self._started = [one for one in self._started if one.state is not State.FINISHED] + starting
        for one in starting:
            one.state = State.STARTING
        backoff = OutageBackoff()
        while True:
            is_over = await self._try_to_save(starting)
            for one in earlier:
                await self._settler.wait(one)  # An outage may have held it back.
            if is_over:
                return
            await backoff.wait()

    async def _try_to_save(self, starting: list[Delivery]) -> bool:
        """Save the starts once. Return False if an outage makes another try necessary."""
        try:
            await self._source.save_starts([(one.message, one.crashes) for one in starting])
        except RqfastError as error:
            log.warning("%s: could not save the start of %s: %s", self._subscription.name, starting[0], error)
            return not isinstance(error, OUTAGES)
        return True
