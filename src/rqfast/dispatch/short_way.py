"""Lets a blocking thread send a lone call itself. The event loop takes over as soon as anything is unusual."""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from threading import get_ident

from .._core import BlockingResult, Operation, ReplySummary
from ..backends.base import Backend, LoneRequest
from ..errors import Closed
from .batch_sender import BatchSender
from .claims.loop_claims import CLOSED, LoopClaims
from .threads.loop_thread import LoopThread


class ShortWay:
    """The lone calls of one blocking transport."""

    def __init__(self, backend: Backend, sender: BatchSender, claims: LoopClaims, thread: LoopThread) -> None:
        self._backend, self._sender, self._claims, self._thread = backend, sender, claims, thread
        # The request that each thread is sending.
        self.sending: dict[int, LoneRequest] = {}

    # -- in the calling thread ------------------------------------------------------------------------------

    def run(self, call: Operation, slot: BlockingResult) -> bool:
        """Run a call until `slot` has its result. Return False if it must take the usual way instead."""
        request = self._sender.lone_request(call)
        if request is None:
            return False
        thread = get_ident()
        try:
            self.sending[thread] = request
            has_begun = request.begin()
            reply = request.send(partial(self._on_late, request, slot)) if has_begun else None
            if reply is not None and _is_usual(summary := self._backend.resolve(request.batch, reply)):
                self._claims.learn(request.batch, summary)
            elif has_begun:
                self._to_loop(self._take_over, request)
                self._thread.wait(slot)
            self.sending.pop(thread, None)
        except BaseException as error:
            if error is not slot.error:
                slot.abandon()
                request.on_interrupt()
                self._to_loop(self._take_over, request)
            self.sending.pop(thread, None)
            raise
        return has_begun

    def _on_late(self, request: LoneRequest, slot: BlockingResult) -> bool:
        if not request.is_on_loop:
            self._to_loop(self._sender.recall)
        return slot.done()

    def step_aside(self) -> None:
        """Let the loop finish this thread's request, because a signal handler has begun another call inside it."""
        if (request := self.sending.pop(get_ident(), None)) is not None:
            self._to_loop(self._take_over, request)

    def _to_loop(self, work: Callable[..., object], *arguments: object) -> None:
        # Let the loan expire, so that the next call goes through the loop too. If the thread sent it itself, it could
        # overtake `work`.
        if (loan := self._sender.loan) is not None:
            loan.until = -math.inf
        self._thread.call_soon(work, *arguments)

    # -- on the loop ----------------------------------------------------------------------------------------

    def _take_over(self, request: LoneRequest) -> None:
        """Do what is left of a call, wherever its thread has stopped. This can run several times."""
        self._sender.recall()
        request.end_copy()
        if request.is_on_loop or request.reply is None:
            return
        request.is_on_loop = True
        if self._sender.closed:
            request.batch.reject_claims(Closed(CLOSED))
        if not self._sender.stopped:
            self._sender.after_commit(request.batch, self._backend.resolve(request.batch, request.reply))
            self._sender.send_next()


def _is_usual(summary: ReplySummary) -> bool:
    """Return whether the caller has its result, and the reply leaves nothing to do."""
    return not (
        summary.timer_due
        or summary.empty_claims
        or summary.exhausted_priorities
        or summary.claims_with_lost_ack
        or summary.stale_leases
        or summary.to_unclaim
    )
