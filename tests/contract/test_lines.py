"""Which group gets a free place of a limit, and which claims count for a rate."""

import pytest

import rqfast
from rqfast import Message


def fill(view, groups):
    """Publish in small parts, because a cluster would take large ones in two lanes, and mix the turns."""
    groups = list(groups)
    for start in range(0, len(groups), 250):
        view.publish_many((group, 0) for group in groups[start : start + 250])


def names(leases):
    return [lease.group_id for lease in leases]


def test_a_backlog_waits_in_order_and_delays_no_other_customer(q, clock):
    view = q.open(clock=clock)
    fill(view, (f"a/{n}" for n in range(11_000)))
    view.publish("a/urgent", 0, priority=4)
    view.publish("b/1", 0)
    view.limit("a/", running=1)
    lease = view.claim("w")
    assert names([lease, view.claim("w")]) == ["a/0", "b/1"]
    for expected in ("a/urgent", "a/1", "a/2"):
        lease = view.claim("w", ack=lease)
        assert lease.group_id == expected


@pytest.mark.parametrize("unwanted", [0, 300])
@pytest.mark.parametrize("mail", [{"prefix": "a/mail-"}, {"group_id": "a/mail-1"}], ids=["prefix", "group"])
def test_the_claim_of_an_ack_does_not_jump_the_line(q, clock, mail, unwanted):
    importer, mailer = q.open(clock=clock), q.open(clock=clock)
    importer.limit("a/", running=1)
    importer.publish_many((f"a/nobody-{n}", n) for n in range(unwanted))
    importer.publish_many(("a/import-1", n) for n in range(5))
    lease = importer.claim("w", 600, prefix="a/import-")
    lease = importer.claim("w", 600, prefix="a/import-", ack=lease)
    mailer.publish("a/mail-1", "mail")
    assert mailer.claim("m", **mail) is None
    clock.advance(100)
    assert importer.claim("w", prefix="a/import-", ack=lease) is None
    assert mailer.claim("m", ack=mailer.claim("m", **mail), **mail) is None
    assert importer.claim("w", prefix="a/import-").event == 2


def test_a_worker_that_is_gone_keeps_a_place_empty_only_once(q, clock):
    view = q.open(clock=clock)
    view.limit("", running=1)
    fill(view, (f"{kind}/{n}" for kind in ("gone", "here") for n in range(250)))
    lease = view.claim("w", prefix="here/")
    assert view.claim_many("gone", limit=100, prefix="gone/") == []
    assert view.claim("w", prefix="here/", ack=lease) is None
    clock.advance(2.1)
    lease = None
    for n in range(1, 25):
        lease = view.claim("w", prefix="here/", ack=lease)
        assert lease.group_id == f"here/{n}"


def test_a_backlog_in_a_wider_line_moves_to_its_own(q, clock):
    view = q.open(clock=clock)
    view.limit("", running=2)
    view.limit("a/", running=1)
    fill(view, ["x", "y", *(f"a/{n}" for n in range(11_000)), "z"])
    x, y = view.claim_many("w", limit=2)
    assert view.claim("w") is None
    assert names([view.claim("w", ack=x), view.claim("w", ack=y)]) == ["a/0", "z"]


def test_a_claim_that_goes_back_unused_does_not_count_for_a_rate(q, clock, monkeypatch):
    # Otherwise the leases go back after 0.1 s, which on a slow machine is before the other claim.
    monkeypatch.setattr("rqfast.dispatch.claims.holding.MAX_URGENT_WAIT", 600)
    view = q.open(clock=clock)
    view.limit("", rate=(8, 100))
    view.publish_many((f"g{n}", n) for n in range(30))
    with rqfast.connect(q.url, **q.options, clock=clock, claim_ahead=6) as ahead:
        ahead.ack(ahead.claim("w", 600))
        clock.advance(50)
        assert len(view.claim_many("w", 600, limit=20)) == 2
    assert view.limits()[0].claimed_now == 3
    assert len(view.claim_many("w", 600, limit=20)) == 5
    # Only the first claim has left the period.
    clock.advance(51)
    assert len(view.claim_many("w", 600, limit=20)) == 1


def test_a_run_counts_for_a_rate_although_its_rest_goes_back(tmp_path):
    url = str(tmp_path / "q.db")
    worker = rqfast.Worker(url)

    @worker.subscriber(run=10)
    async def handle(event: int):
        worker.stop()

    with rqfast.connect(url) as queue:
        queue.limit("", rate=(5, 600))
        queue.publish_many(Message("g", n) for n in range(10))
        worker.run()
        assert queue.stats().messages > 0 and queue.limits()[0].claimed_now == 1
