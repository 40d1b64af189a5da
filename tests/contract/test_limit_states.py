"""All reads agree on which groups wait for a limit, whether or not a claim has tried them."""

from __future__ import annotations

import pytest

from tests.support.views import Clock, Queue, View


def fill(view: View, *groups: str) -> None:
    for group in groups:
        view.publish(group, group, key=group)


def waiting(view: View) -> dict[str, str]:
    """Check that all reads agree, and return the limit of each group that waits for one."""
    groups, stats = view.groups(), view.stats()
    for group in groups:
        for head in (view.find(group.group_id)[0], view.find(seq=group.head_seq)[0]):
            assert (head.state, head.limited_by) == (group.state, group.limited_by)
        assert view.groups(prefix=group.group_id, order="name")[0].limited_by == group.limited_by
    for state in ("ready", "delayed"):
        names = [group.group_id for group in groups if group.state == state]
        assert [group.group_id for group in view.groups(state=state)] == names
        assert getattr(stats, state) == len(names)
    assert (stats.oldest_ready_age is None) == (stats.ready == 0)
    limited = {group.group_id: group.limited_by for group in groups if group.limited_by is not None}
    assert all(group.state == "delayed" and group.until for group in groups if group.group_id in limited)
    for limit in view.limits():
        assert limit.waiting == list(limited.values()).count(limit.prefix)
    return limited


@pytest.mark.parametrize("is_tried", [False, True])
@pytest.mark.parametrize("end", ["ack", "lease", "rate", "raised", "removed"])
def test_groups_wait_until_a_place_is_free(q: Queue, clock: Clock, end: str, is_tried: bool) -> None:
    view = q.open(clock=clock)
    view.limit("a/", **({"rate": (1, 60)} if end == "rate" else {"running": 1}))
    fill(view, "a/1", "a/2", "a/2", "a/3")
    assert waiting(view) == {}
    lease = view.claim("w", 60)
    if is_tried:
        assert view.claim("w", 60) is None
    assert waiting(view) == {"a/2": "a/", "a/3": "a/"}
    assert [(one.state, one.limited_by) for one in view.find("a/2")] == [("delayed", "a/"), ("waiting", None)]
    running, first, _ = view.groups()
    assert first.until == pytest.approx(running.until, abs=0.01)
    if end == "ack":
        view.ack(lease)
    elif end in ("lease", "rate"):
        clock.advance(61)
        assert [(limit.running_now, limit.claimed_now) for limit in view.limits()] == [(0, 0)]
    else:
        view.limit("a/", 2 if end == "raised" else None)
    assert waiting(view) == {}
    assert view.find("a/2")[0].state == "ready"


def test_the_narrowest_reached_limit_is_named(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    fill(view, "ä/1", "b/1", "ä/2", "ä/wide/1", "b/2", "c")
    view.claim_many("w", 60, 2)
    for prefix, running in {"": 2, "ä/": 1, "ä/wide/": 5, "b/": 2}.items():
        view.limit(prefix, running)
    assert waiting(view) == {"ä/2": "ä/", "ä/wide/1": "ä/", "b/2": "", "c": ""}


def test_other_reasons_come_first(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("", rate=(1, 600))
    fill(view, "retrying", "paused")
    view.publish("later", 1, key="later", delay=30)
    view.nack(view.claim("w", 60), 30)
    view.pause("paused")
    assert waiting(view) == {}
    clock.advance(31)
    assert waiting(view) == {"retrying": "", "later": ""}
    view.pause()
    assert {(group.state == "paused", group.limited_by) for group in view.groups()} == {(True, None)}
    assert view.stats().delayed == 0
    # The pause of the queue does not hide the backlog of a limit.
    assert view.limits()[0].waiting == 2


@pytest.mark.parametrize("meant", ["customer-", ""])
def test_a_star_is_no_wildcard(q: Queue, caplog: pytest.LogCaptureFixture, meant: str) -> None:
    view = q.open()
    view.limit(meant, 9)
    assert "wildcard" not in caplog.text
    view.limit(f"{meant}*", 1)
    assert "* is no wildcard" in caplog.text and f"pass {meant!r}" in caplog.text
    fill(view, f"{meant}*1", f"{meant}*2", f"{meant}3")
    view.claim("w", 60)
    assert waiting(view) == {f"{meant}*2": f"{meant}*"}
