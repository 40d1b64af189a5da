"""The state of a numbered request, and the table of events that change it. It does no I/O, and reads no clock.

A request is sent to the current leader until it is applied, or refused because its number was used. The refusal means
that it was applied before. A read does not prove that a request was not applied, with one exception: if the lane's row
is gone, no copy was applied or ever will be.

To *withdraw* a request that may still be applied, the client sends an empty one that skips its number.
"""

from __future__ import annotations

from collections.abc import Mapping
from enum import IntEnum, auto
from typing import NamedTuple

from ..http.replies import ReplyKind, SendResult


class Known(IntEnum):
    """What the copies that have ended say about a request. The last two values are final."""

    NOT_YET = auto()
    # The database refused a copy for a reason that may pass. If the network has doubled it, the double may succeed.
    REFUSED = auto()
    PERHAPS = auto()
    APPLIED = auto()
    NEVER = auto()


class Event(IntEnum):
    """Something that happens to a request. `RULES` explains each one."""

    OPENED = auto()
    CLOSED = auto()
    TAKEN_OVER = auto()
    ANSWERED = auto()
    NUMBER_USED = auto()
    EARLY = auto()
    UNUSUAL = auto()
    TURNED_AWAY = auto()
    NO_RESULT = auto()
    TOO_LARGE = auto()
    FAILED = auto()
    FAILED_IN_PART = auto()
    HUB_UNSURE = auto()
    HELD_UP = auto()
    SILENCE = auto()
    SLOW = auto()
    ABANDONED = auto()
    ROWS_MISSING = auto()
    TABLES_MISSING = auto()
    FOLLOWED_ROLLBACK = auto()
    ROLLED_BACK = auto()
    RESULTS = auto()
    GIVEN_UP = auto()


class Action(IntEnum):
    """What an exchange does next."""

    WAIT = auto()
    SEND = auto()
    TAKE_ROWS = auto()
    READ_RESULTS = auto()
    EXPLAIN = auto()
    GIVE_UP = auto()


class Course(IntEnum):
    """How a request is going. It only gets worse."""

    SMOOTH = auto()
    # No new request is sent behind this one, and its duration is not used to measure the link.
    TROUBLED = auto()
    # Further copies of the request are empty. They only use up its number.
    WITHDRAWN = auto()


_UNDECIDED = Known.NOT_YET, Known.REFUSED, Known.PERHAPS


class Rule(NamedTuple):
    """The effects of an event, and the states in which it can happen.

    Only the result of a copy has an `action`. Without one, the request waits for its open copies, or is sent again.
    """

    known: Mapping[Known, Known]
    course: Course = Course.SMOOTH
    action: Action | None = None
    copies: int = 0
    only_in: tuple[Known, ...] = _UNDECIDED


_SAME: Mapping[Known, Known] = {}
_REFUSED = {Known.NOT_YET: Known.REFUSED}
_PERHAPS = dict.fromkeys(_UNDECIDED, Known.PERHAPS)

RULES: Mapping[Event, Rule] = {
    # A copy is written to a node or a hub. When it is closed, one of the next events gives its result.
    Event.OPENED: Rule(_SAME, copies=1),
    Event.CLOSED: Rule(_SAME, copies=-1),
    # A calling thread has opened the first copy itself, and the event loop continues. See loan.py.
    Event.TAKEN_OVER: Rule(_SAME, copies=1, only_in=(Known.NOT_YET,)),
    # A copy was applied. Its rows say whether it was the request or an empty one.
    Event.ANSWERED: Rule(_PERHAPS, action=Action.TAKE_ROWS),
    Event.NUMBER_USED: Rule(_PERHAPS, Course.TROUBLED, Action.READ_RESULTS),
    # A copy arrived before the request that it follows.
    Event.EARLY: Rule(_REFUSED),
    # The short statement of a lone call does not handle this case. Further copies have the full statements, and the
    # same number.
    Event.UNUSUAL: Rule(_REFUSED, Course.TROUBLED),
    # A copy did not reach the leader's log.
    Event.TURNED_AWAY: Rule(_SAME, Course.TROUBLED),
    # A reply is lost or garbled, or does not say what happened.
    Event.NO_RESULT: Rule(_PERHAPS, Course.TROUBLED),
    # A proxy answered 413, perhaps after it had passed the copy on.
    Event.TOO_LARGE: Rule(_PERHAPS, Course.WITHDRAWN, Action.SEND),
    # A copy got an error that no retry can fix. An old server may have committed the other statements.
    Event.FAILED: Rule(_SAME, Course.TROUBLED, Action.EXPLAIN),
    Event.FAILED_IN_PART: Rule(_SAME, Course.TROUBLED, Action.EXPLAIN),
    # A hub has returned the request, but the hub's own copy may still be applied.
    Event.HUB_UNSURE: Rule(_PERHAPS, only_in=(Known.NOT_YET,)),
    # A copy has failed behind other requests. Its result waits until these have ended.
    Event.HELD_UP: Rule(_SAME, Course.TROUBLED),
    # The open copies are silent, so another one follows.
    Event.SILENCE: Rule(_SAME, Course.TROUBLED),
    # A large request is due for another copy after a long time. That copy would only make a slow link slower, so the
    # request is withdrawn and split.
    Event.SLOW: Rule(_SAME, Course.WITHDRAWN),
    # No caller waits any more. That can happen until the request has left the window.
    Event.ABANDONED: Rule(_SAME, Course.WITHDRAWN, only_in=tuple(Known)),
    # The reply to an applied copy lacks its results.
    Event.ROWS_MISSING: Rule(_SAME, Course.TROUBLED, only_in=(Known.PERHAPS,)),
    # A table is missing. Even if the network has doubled a refused copy, the double cannot succeed either.
    Event.TABLES_MISSING: Rule({Known.REFUSED: Known.NOT_YET}),
    # A copy was rolled back, and other requests follow it. If the network has doubled the copy and the double
    # succeeded, they would succeed too, although their calls are sent again. So the number must be used up.
    Event.FOLLOWED_ROLLBACK: Rule(_REFUSED),
    # The reason for a rollback is known, but may pass. The request is withdrawn before its callers get the error, or a
    # late copy could still succeed.
    Event.ROLLED_BACK: Rule(_SAME, Course.WITHDRAWN),
    # The results have come from a hub, with the answer to a copy, or by a read.
    Event.RESULTS: Rule(dict.fromkeys(_UNDECIDED, Known.APPLIED), only_in=(Known.NOT_YET, Known.PERHAPS)),
    # No copy is left, an empty one has taken the number, or the request that it follows was given up.
    Event.GIVEN_UP: Rule(dict.fromkeys(_UNDECIDED, Known.NEVER), only_in=(*_UNDECIDED, Known.NEVER)),
}

# The events that have happened in a state that `RULES` does not allow. The request continues, and the tests fail.
IMPOSSIBLE: set[tuple[Known, Event]] = set()

_EVENTS = {
    ReplyKind.APPLIED: Event.ANSWERED,
    ReplyKind.NUMBER_REFUSED: Event.NUMBER_USED,
    ReplyKind.EARLY: Event.EARLY,
    ReplyKind.UNUSUAL: Event.UNUSUAL,
    ReplyKind.NOT_APPLIED: Event.TURNED_AWAY,
    ReplyKind.UNKNOWN: Event.NO_RESULT,
    ReplyKind.FATAL: Event.FAILED,
}


def event_of(result: SendResult) -> Event:
    """Return the event for the result of a copy."""
    if result.is_too_large:
        return Event.TOO_LARGE
    return Event.FAILED_IN_PART if result.is_partial else _EVENTS[result.kind]


class _After:
    """A property of a request that is True once this event has happened."""

    def __init__(self, event: Event) -> None:
        self._event = event

    def __get__(self, state: RequestState, _: object) -> bool:
        return self._event in state._events


class RequestState:
    """The state of one request. Only `on` changes it."""

    __slots__ = ("_course", "_events", "_known", "_open", "_written")

    is_abandoned = _After(Event.ABANDONED)
    is_number_used = _After(Event.NUMBER_USED)
    is_partly_applied = _After(Event.FAILED_IN_PART)
    is_too_large = _After(Event.TOO_LARGE)
    is_too_slow = _After(Event.SLOW)
    needs_full_form = _After(Event.UNUSUAL)
    was_early = _After(Event.EARLY)
    was_silent = _After(Event.SILENCE)

    def __init__(self) -> None:
        self._known, self._course, self._open, self._written = Known.NOT_YET, Course.SMOOTH, 0, 0
        self._events: set[Event] = set()

    def on(self, event: Event) -> None:
        """Apply the rule of an event."""
        known, course, _, copies, only_in = RULES[event]
        self._open += copies
        if self._known not in only_in or self._open < 0:
            IMPOSSIBLE.add((self._known, event))
        self._events.add(event)
        self._written += event is Event.OPENED
        self._known = known.get(self._known, self._known)
        self._course = max(self._course, course)

    def on_result(self, event: Event) -> Action:
        """Apply the rule for the result of a copy, and return what to do next."""
        self.on(event)
        usual = Action.WAIT if self._open else Action.GIVE_UP if self.needs_no_copy else Action.SEND
        return RULES[event].action or usual

    @property
    def copies_written(self) -> int:
        """How many copies the event loop has written so far."""
        return self._written

    @property
    def is_applied(self) -> bool:
        return self._known is Known.APPLIED

    @property
    def may_be_applied(self) -> bool:
        """Whether the request may have been applied, or may still be. If not, `Unavailable` is true."""
        return self._open > 0 if self._known is Known.NOT_YET else self._known is not Known.NEVER

    @property
    def is_troubled(self) -> bool:
        return self._course is not Course.SMOOTH

    @property
    def is_withdrawn(self) -> bool:
        return self._course is Course.WITHDRAWN

    @property
    def needs_no_copy(self) -> bool:
        """Whether it is withdrawn, and no empty request has to take its number."""
        return self._course is Course.WITHDRAWN and not self.may_be_applied
