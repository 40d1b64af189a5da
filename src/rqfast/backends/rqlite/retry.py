"""Decides what to do next with a numbered request, from its last result and its open copies.

A request is sent to the current leader until it is applied, or refused because its number was used. The refusal means
that it was applied before. A read does not prove that a request was not applied, with one exception: if the lane's row
is gone, no copy was applied or ever will be.
"""

from __future__ import annotations

import enum
import math
from dataclasses import dataclass

from .replies import ReplyKind, SendResult

FIRST_PATIENCE, LONGEST_PATIENCE = 2.0, 8.0
BYTES_A_SECOND = 4 << 20
MAX_COPIES = 4
FIRST_PAUSE, LONGEST_PAUSE = 0.02, 0.5
# A pause lasts for at most this share of `timeout`. Otherwise, a call could time out in it after the outage has ended.
PAUSE_SHARE = 0.2


class Action(enum.Enum):
    """What the lane does next."""

    DONE = "take the rows"
    READ_AGAIN = "read the results again"
    SEND = "send again"
    WAIT = "wait for the copies that are open"
    RAISE = "raise the error"
    GIVE_UP = "the number was never used"


@dataclass(slots=True)
class RequestState:
    """The state of a numbered request.

    `open` copies wait for a reply. It is `unsure` if a copy that is no longer open may have been applied, and
    `abandoned` if no caller waits. If a guard refused one copy but another may still succeed, an empty request
    `must_use_up_number`. That also ends a request that `is_too_large`, or a large one that has no reply at `slow_at`.
    """

    open: int = 0
    unsure: bool = False
    # A copy was refused for a reason that may pass. The network can have doubled it.
    was_refused: bool = False
    abandoned: bool = False
    must_use_up_number: bool = False
    pause: float = FIRST_PAUSE
    text: str = ""
    patience: float = FIRST_PATIENCE
    again_at: float = -math.inf
    slow_at: float = math.inf
    is_too_large: bool = False

    @property
    def ambiguous(self) -> bool:
        """True if the request may have been applied, or may still be by an open copy."""
        return self.unsure or self.was_refused or self.open > 0

    def sent(self, now: float, size: int) -> None:
        """Note that a copy of `size` bytes was sent. Each further copy to a silent node waits longer."""
        self.open += 1
        self.expect_reply(now, size)

    def expect_reply(self, now: float, size: int) -> None:
        """Wait from now on for the reply to a copy."""
        # A large request takes the server longer, and a second copy doubles that.
        self.again_at = now + self.patience + size / BYTES_A_SECOND
        if not self.must_use_up_number:
            self.again_at = min(self.again_at, max(now, self.slow_at))
        self.patience = min(self.patience * 2, LONGEST_PATIENCE)

    def next_pause(self) -> float:
        """Return the delay before the next copy, longer each time."""
        pause, self.pause = self.pause, min(self.pause * 2, LONGEST_PAUSE)
        return pause


def next_step(progress: RequestState, result: SendResult) -> Action:
    """Update `progress` with the result of one copy, which is no longer open, and return what to do next."""
    if result.kind is ReplyKind.APPLIED:
        return Action.DONE
    if result.kind is ReplyKind.NUMBER_REFUSED:
        progress.unsure = True
        return Action.READ_AGAIN
    if result.kind is ReplyKind.FATAL:
        return Action.RAISE
    if result.kind is ReplyKind.EARLY:
        progress.was_refused = True
    else:
        progress.text = result.text
    if result.kind is ReplyKind.UNKNOWN:
        progress.unsure = True
    if result.is_too_large:
        progress.is_too_large = progress.must_use_up_number = True
        return Action.SEND
    if progress.open:
        return Action.WAIT
    if progress.abandoned and not progress.ambiguous:
        return Action.GIVE_UP
    return Action.SEND
