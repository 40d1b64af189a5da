"""Merges the requests of one queue's clients.

While a transaction is in flight, the next requests wait and share the next one. There is no timer.
"""

from __future__ import annotations

import asyncio
import logging
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING

from .._core import Reply, Request, RequestGroup
from ..backends.base import Backend
from ..errors import OutcomeUnknown, RqfastError, SchemaError, StatementError, Unavailable

if TYPE_CHECKING:
    from .connection import ClientConnection

log: logging.Logger = logging.getLogger("rqfast")

# How long the connections of a queue without clients are kept.
UNUSED_SECONDS = 10.0
# How long requests are repeated before their clients ask the database themselves.
MAX_SECONDS = 9.0


@dataclass(slots=True, eq=False)
class OpenRequest:
    """A request without an answer. It is in doubt if a copy may still be applied."""

    request: Request
    client: ClientConnection
    in_doubt: bool = False

    def answer(self, reply: Reply | None) -> None:
        """Answer it, if the client is still there."""
        if self.client.is_open:
            self.client.answer(self.request, reply, self.in_doubt)


@dataclass(slots=True)
class Counts:
    """What a hub has done since its start.

    Attributes:
        requests: how many requests of clients were applied.
        transactions: how many transactions they shared.
        returned: how many requests it left to its clients, because the database refused or did not answer them.
    """

    requests: int = 0
    transactions: int = 0
    returned: int = 0


class Merger:
    """Sends the requests of one queue's clients in shared transactions. All queues of a hub share `counts`."""

    def __init__(self, backend: Backend, counts: Counts) -> None:
        self.backend = backend
        self._counts = counts
        self._waiting: dict[str, OpenRequest] = {}
        # The client of each lane. Another one could use up its numbers, and the client would get the wrong replies.
        self._owners: dict[str, ClientConnection] = {}
        # With two transactions at a time, each would have fewer requests, which costs more.
        self._running: asyncio.Task[None] | None = None
        self._is_closing = False
        self._clients: set[ClientConnection] = set()
        # The clients with `trim_log=False`.
        self._log_keepers: set[ClientConnection] = set()
        self._waiting_clients: dict[ClientConnection, bool] = {}
        self._unused_since = time.monotonic()

    def welcome(self, client: ClientConnection, keeps_log: bool = False) -> None:
        self._clients.add(client)
        if keeps_log:
            self._log_keepers.add(client)
        self.backend.keep_log(bool(self._log_keepers))

    @property
    def is_unused(self) -> bool:
        """Whether it has had no client for a while."""
        return not self._clients and time.monotonic() - self._unused_since > UNUSED_SECONDS

    def add(self, request: Request, client: ClientConnection) -> None:
        """Queue a request. It replaces an older one of its lane, which the client has given up.

        A lane belongs to the first client that uses it, until that client leaves.
        """
        one = OpenRequest(request, client)
        if self._owners.setdefault(request.lane, client) is not client:
            self._answer_without_result(one)
            return
        self._waiting[request.lane] = one
        if self._running is None:
            # It starts in the loop's next iteration, so that requests that arrive together share a transaction.
            self._running = asyncio.create_task(self._run(), name="rqfast: shared transactions")

    def remove(self, client: ClientConnection) -> None:
        """Forget a client that has left, and its waiting requests."""
        self._clients.discard(client)
        self._log_keepers.discard(client)
        if self._clients:
            self.backend.keep_log(bool(self._log_keepers))
        self._unused_since = time.monotonic()
        self._waiting_clients.pop(client, None)
        self._waiting = {lane: one for lane, one in self._waiting.items() if one.client is not client}
        self._owners = {lane: owner for lane, owner in self._owners.items() if owner is not client}

    def add_waiting(self, client: ClientConnection, takes_any: bool) -> None:
        """Wake a client when a message is published. See `HubClient.wake_on_work` for `takes_any`."""
        self._waiting_clients[client] = takes_any

    async def close(self) -> None:
        """Finish the transaction in flight, and close the backend. The clients of other requests ask the database."""
        self._is_closing = True
        if self._running is not None:
            await asyncio.wait([self._running])
        await self.backend.close()

    async def _run(self) -> None:
        """Merge the waiting requests, one transaction after another, until there are none."""
        while self._waiting and not self._is_closing:
            taken = self._take_group()
            try:
                await self._apply(taken)
            except Exception as error:
                # The clients ask the database.
                if not isinstance(error, RqfastError):
                    log.exception("a shared transaction failed in an unexpected way")
                for one in taken:
                    one.in_doubt = True
                    self._answer_without_result(one)
        self._running = None

    def _take_group(self) -> list[OpenRequest]:
        """Remove the waiting requests that can share a transaction, and return them."""
        group = RequestGroup()
        taken = [one for one in self._waiting.values() if group.add(one.request)]
        for one in taken:
            del self._waiting[one.request.lane]
        return taken

    async def _apply(self, taken: list[OpenRequest]) -> None:
        """Run requests as one transaction. If that fails, find those that it fails for, and run the others.

        Raises:
            Unavailable: the database did not apply them in time.
        """
        give_up = time.monotonic() + MAX_SECONDS
        while taken:
            try:
                replies = await self.backend.run_together([one.request for one in taken])
                break
            except Exception as error:
                # A single request can also cause an unexpected error.
                is_expected = isinstance(error, RqfastError)
                if not is_expected and len(taken) == 1:
                    log.exception("a request failed in an unexpected way")
                was_refused = isinstance(error, StatementError) or not isinstance(error, OutcomeUnknown | Unavailable)
                if not was_refused and time.monotonic() > give_up:
                    raise
            for one in taken:
                one.in_doubt = one.in_doubt or not (was_refused and is_expected)
            found = await self._with_next_number(taken)
            if was_refused and len(found) == len(taken):
                if len(taken) == 1:
                    self._answer_without_result(taken[0])
                    return
                half = len(taken) // 2
                await self._apply(taken[:half])
                found = taken[half:]
            taken = found
        else:
            return
        self._counts.transactions += 1
        self._counts.requests += len(taken)
        for one, reply in zip(taken, replies, strict=True):
            one.answer(reply)
        published = sum(one.request.publish_count for one in taken)
        has_more = replies[0].hint is not None and replies[0].hint >= 0
        self.wake(published or int(has_more))

    async def _with_next_number(self, taken: list[OpenRequest]) -> list[OpenRequest]:
        """Return the requests whose number can still be applied. Tell the clients of the others to ask the database."""
        try:
            numbers = await self.backend.lane_numbers([one.request.lane for one in taken])
        except SchemaError:
            # This adds no doubt. Each client gets the same error from the database.
            for one in taken:
                self._answer_without_result(one)
            return []
        found = []
        for one in taken:
            if numbers.get(one.request.lane) != one.request.number - 1:
                # Another copy was applied, perhaps by the client itself.
                one.in_doubt = True
                self._answer_without_result(one)
            elif one.client.is_open:
                found.append(one)
        return found

    def _answer_without_result(self, one: OpenRequest) -> None:
        """Tell a client to ask the database."""
        self._counts.returned += 1
        one.answer(None)

    def wake(self, messages: int) -> None:
        """Wake a client for each message, and those that take only certain messages.

        If a client does not claim the message, the others find it when they poll.
        """
        if messages <= 0 or not self._waiting_clients:
            return
        for client, takes_any in list(self._waiting_clients.items()):
            if messages > 0 or not takes_any:
                messages -= takes_any
                del self._waiting_clients[client]
                client.wake()
