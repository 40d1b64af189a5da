"""An import keeps fewer large requests in flight while other clients publish a few messages at a time."""

import pytest

from rqfast.backends.rqlite.requests.link import SHARED_SECONDS, Link

ROWS, BODY, SMALL = 5000, 300_000, 2000


def link_after(trip, others):
    """Return a link whose node needs 30 ms for a large request, and that has seen this many seqs go to others."""
    link = Link()
    link.trip = trip
    link.on_reply("node", BODY, False, trip + 0.03, 1.0)
    link.on_stored(0, ROWS, 0.0)
    link.on_stored(ROWS + others, ROWS, 0.0)
    return link


@pytest.mark.parametrize(("others", "has_room"), [(0, True), (1, False), (200, False), (ROWS, True)])
def test_only_small_producers_count(others, has_room):
    assert link_after(0.002, others).has_room([BODY]) is has_room


def test_small_requests_and_a_long_link_still_get_their_room():
    assert link_after(0.002, 3).has_room([SMALL])
    assert [link_after(0.08, 3).has_room([BODY] * count) for count in (1, 3, 4)] == [True, True, False]


def test_it_ends_when_the_others_are_quiet():
    link = link_after(0.002, 3)
    link.on_stored(2 * ROWS + 3, ROWS, SHARED_SECONDS - 1)
    assert not link.has_room([BODY])
    link.on_stored(3 * ROWS + 3, ROWS, SHARED_SECONDS + 1)
    assert link.has_room([BODY])
