"""The defaults of `backoff`, `max_attempts` and `dead_letter`, and how a worker passes its own on."""

from __future__ import annotations

from datetime import timedelta

import pytest

from rqfast import ConfigError, Inbox, Subscription, Worker
from rqfast.testing import TestWorker
from tests.subscriptions.table import ROLES
from tests.subscriptions.workers import kit
from tests.support.place import SECONDS

JOBS = Inbox.describe("jobs", **ROLES)


def fail(event):
    raise ConnectionError


@pytest.mark.parametrize("options", [{}, {"run": 10}, {"batch": 10}, {"batch": 10, "run": 10}], ids=str)
def test_a_short_outage_makes_no_dead_letter(options):
    def handle(event):
        assert test.clock.now > back_at

    def handle_list(events: list):
        handle(events)

    with kit(handle_list if "batch" in options else handle, max_attempts=5, **options) as test:
        back_at = test.clock.now + 10
        test.transport.publish_many([(f"g{n % 4}", n) for n in range(40)])
        test.advance(60)
        assert (test.counts.acked, test.counts.dead) == (40, 0)


def test_max_attempts_alone_means_dead_letters():
    with kit(fail, max_attempts=2) as test:
        test.publish("a", 1)
        test.advance(1)
        assert [one.reason for one in test.transport.dead_letters()] == ["failed after 2 attempts"]


@pytest.mark.parametrize(
    ("own", "delays", "moved", "dead"),
    [
        ({}, [7, 7], 1, 0),
        ({"max_attempts": 2}, [7], 1, 0),
        ({"backoff": 0}, [0, 0], 1, 0),
        ({"dead_letter": True}, [7, 7], 0, 1),
        ({"max_attempts": None}, [7] * 5, 0, 0),
    ],
    ids=str,
)
def test_a_subscription_takes_what_it_lacks_from_its_worker(own, delays, moved, dead):
    with kit(fail, Worker(max_attempts=3, dead_letter="failed", backoff=7), group="a", **own) as test:
        test.publish("a", 1)
        test.advance(30)
        assert [one.delay for one in test.settled if one.outcome == "Retry"] == delays
        assert (len(test.peek("failed")), len(test.transport.dead_letters())) == (moved, dead)


def test_a_job_takes_them_too():
    worker = Worker(max_attempts=2, backoff=7)
    worker.every(timedelta(hours=1))(fail)
    with TestWorker(worker, timeout=SECONDS) as test:
        test.advance(3610)
        assert [(one.outcome, one.delay) for one in test.settled] == [("Retry", 7), ("Dead", 0)]


def test_two_workers_keep_their_own_defaults_for_one_subscription():
    shared = Subscription(None, fail)
    added = [Worker(max_attempts=limit).add(shared) for limit in (2, 5, None)]
    assert [(one.max_attempts, one.dead_letter) for one in added] == [(2, True), (5, True), (None, None)]


@pytest.mark.parametrize(
    ("defaults", "own", "message"),
    [
        ({"max_attempts": 1}, {"run": 5}, "run= needs max_attempts= of 2 or more"),
        ({"max_attempts": 3, "dead_letter": "failed"}, {}, "a group that the subscription does not serve"),
        ({"max_attempts": 3}, {"source": JOBS}, "pass another group of the table"),
        ({}, {"source": JOBS, "max_attempts": 3}, "pass another group of the table"),
    ],
)
def test_defaults_that_do_not_fit_a_subscription_are_refused(defaults, own, message):
    with pytest.raises(ConfigError, match=message):
        Worker(**defaults).subscriber(**own)(fail)


@pytest.mark.parametrize("wrong", [{"max_attempts": 0}, {"backoff": -1}, {"dead_letter": 7}, {"dead_letter": ""}])
def test_a_wrong_default_is_refused_at_once(wrong):
    with pytest.raises(ConfigError, match=next(iter(wrong))):
        Worker(**wrong)
