"""The claim of a blocking thread, until that thread has its leases."""

from __future__ import annotations

from threading import get_ident

from ..._core import BlockingResult, Claim, ClaimFuture, Settlement
from ...errors import Closed
from .loop_claims import CLOSED, LoopClaims


class ThreadClaim:
    """A claim that may lose its caller at any moment. Its methods run on the event loop.

    Attributes:
        slot: gets the leases on the short way. After `start`, it only says that `future` is done.
        lost: the errors of lost acks, or None if they fail the claim.
    """

    future: ClaimFuture | None = None

    def __init__(self, claims: LoopClaims, call: Claim, slot: BlockingResult, lost: list[Exception] | None) -> None:
        self._claims, self._call, self.slot, self.lost = claims, call, slot, lost
        self.thread: int = get_ident()

    def start(self, acks: list[Settlement]) -> None:
        if not self.slot.done():
            self.future = self._claims.claim(self._call, acks, None if self.lost is None else self.lost.append)
            self.future.add_done_callback(self.slot.set_result)

    def drop(self) -> None:
        """Return the messages that the claim has got, or still gets."""
        if self.future is not None:
            self.future.drop()
        else:
            self._call.reject(Closed(CLOSED))
            self._claims.unclaim_soon(self.slot.leases())
