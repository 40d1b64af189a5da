"""The state of a numbered request. It does no I/O, so each case is one line."""

import itertools

import pytest

from rqfast.backends.rqlite.http.replies import ReplyKind, SendResult
from rqfast.backends.rqlite.requests.retry import IMPOSSIBLE, RULES, Action, Event, Known, RequestState, event_of


def play(events):
    state = RequestState()
    return state, [state.on_result(Event[name]) for name in events.split()][-1]


@pytest.mark.parametrize(
    ("events", "action", "may_be_applied"),
    [
        ("OPENED", Action.WAIT, True),
        ("ANSWERED", Action.TAKE_ROWS, True),
        ("OPENED ANSWERED", Action.TAKE_ROWS, True),
        ("NUMBER_USED", Action.READ_RESULTS, True),
        ("ABANDONED NUMBER_USED", Action.READ_RESULTS, True),
        ("FAILED", Action.EXPLAIN, False),
        ("OPENED CLOSED TURNED_AWAY", Action.SEND, False),
        ("OPENED TURNED_AWAY", Action.WAIT, True),
        ("NO_RESULT", Action.SEND, True),
        ("NO_RESULT TURNED_AWAY", Action.SEND, True),
        ("OPENED NO_RESULT", Action.WAIT, True),
        ("OPENED TOO_LARGE", Action.SEND, True),
        ("EARLY", Action.SEND, True),
        ("UNUSUAL", Action.SEND, True),
        ("OPENED UNUSUAL", Action.WAIT, True),
        ("UNUSUAL ABANDONED", Action.SEND, True),
        ("UNUSUAL TABLES_MISSING", Action.SEND, False),
        ("EARLY TABLES_MISSING", Action.SEND, False),
        ("NO_RESULT EARLY TABLES_MISSING", Action.SEND, True),
        # A withdrawn request ends if its number is certainly unused. Otherwise an empty one must take it.
        ("ABANDONED TURNED_AWAY", Action.GIVE_UP, False),
        ("NO_RESULT ABANDONED TURNED_AWAY", Action.SEND, True),
        ("ABANDONED NO_RESULT", Action.SEND, True),
        ("FAILED ROLLED_BACK", Action.GIVE_UP, False),
        ("HUB_UNSURE FAILED ROLLED_BACK", Action.SEND, True),
        ("FAILED FOLLOWED_ROLLBACK ROLLED_BACK", Action.SEND, True),
    ],
)
def test_the_next_action(events, action, may_be_applied):
    state, last = play(events)
    assert (last, state.may_be_applied) == (action, may_be_applied)


def test_each_event_has_a_rule():
    assert set(RULES) == set(Event)


def test_no_event_takes_back_a_doubt_an_outcome_or_a_withdrawal():
    for later in map(" ".join, itertools.product(Event.__members__, repeat=2)):
        assert play(f"NO_RESULT {later}")[0].may_be_applied or "GIVEN_UP" in later
        assert play(f"RESULTS {later}")[0].is_applied
        assert not play(f"GIVEN_UP {later}")[0].may_be_applied
        assert play(f"ABANDONED {later}")[0].is_withdrawn
    # These also hold for an order that cannot happen, because the request then continues.
    IMPOSSIBLE.clear()


def test_only_the_result_of_a_copy_has_an_action():
    results = {event_of(SendResult(kind)) for kind in ReplyKind} | {Event.TOO_LARGE, Event.FAILED_IN_PART}
    assert {event for event, rule in RULES.items() if rule.action} <= results


@pytest.mark.parametrize(
    ("events", "state"),
    [
        ("CLOSED", Known.NOT_YET),
        ("OPENED CLOSED CLOSED", Known.NOT_YET),
        ("ROWS_MISSING", Known.NOT_YET),
        ("EARLY RESULTS", Known.REFUSED),
        ("NO_RESULT TAKEN_OVER", Known.PERHAPS),
        ("ANSWERED RESULTS OPENED", Known.APPLIED),
        ("ANSWERED RESULTS GIVEN_UP", Known.APPLIED),
        ("GIVEN_UP ANSWERED", Known.NEVER),
    ],
)
def test_an_impossible_event_is_noted(events, state):
    play(events)
    assert {(state, Event[events.split()[-1]])} == IMPOSSIBLE
    IMPOSSIBLE.clear()


def test_each_name_follows_its_own_event():
    names = {
        "ABANDONED": "is_abandoned",
        "NUMBER_USED": "is_number_used",
        "FAILED_IN_PART": "is_partly_applied",
        "TOO_LARGE": "is_too_large",
        "SLOW": "is_too_slow",
        "UNUSUAL": "needs_full_form",
        "EARLY": "was_early",
        "SILENCE": "was_silent",
    }
    for event, name in names.items():
        state, _ = play(f"{event} OPENED CLOSED OPENED")
        assert [one for one in names.values() if getattr(state, one)] == [name]
        assert state.copies_written == 2
