"""The metrics of subscriptions outlast their workers by a week."""

import pytest

import rqfast
from rqfast.testing import Clock
from tests.support.reports import report, reporting

pytest.importorskip("prometheus_client")
prometheus = pytest.importorskip("rqfast.observe.prometheus")

DAY, START = 86_400, "rqfast_subscription_"


def scrape(queue):
    metrics = prometheus.QueueCollector(queue, registry=None, timeout=60).collect()
    samples = [one for metric in metrics if metric.name.startswith(START) for one in metric.samples]
    assert all(one.labels == {"queue": "default", "subscription": "billing"} for one in samples)
    return {one.name.removeprefix(START): one.value for one in samples}


def test_a_subscription_is_known_for_a_week(tmp_path):
    url, clock = tmp_path / "q.db", Clock()
    with rqfast.connect(url, clock=clock) as queue:
        for name in "abc":
            report(url, queue, {"billing": {"prefix": "b"}}, clock=clock, name=name)
        for group in ("other", "b2", "b1", "b1"):
            queue.publish(group, 1)
            clock.advance(DAY)
    figures = {"workers": 0, "paused": 0, "groups": 2, "backlog": 3, "oldest_age_seconds": 3 * DAY, "dead_letters": 0}
    for expected, rows in ((figures, 1), ({}, 0)):
        with rqfast.connect(url, clock=clock) as queue:
            assert scrape(queue) == expected
            queue.publish("other", 1)
        with rqfast.connect(url, clock=clock) as queue:  # Opening prunes, as of the last write.
            assert rqfast.Database(queue).query("SELECT count(*) FROM rqfast_5_reports") == [[rows]]
        clock.advance(3 * DAY + 1)


def test_without_a_worker_the_selections_count_that_ran_last(tmp_path):
    url, clock = tmp_path / "q.db", Clock()
    with rqfast.connect(url, clock=clock) as queue:
        report(url, queue, {"billing": {"prefix": "old"}}, clock=clock)
        clock.advance(1)
        with (
            reporting(url, queue, {"billing": {"prefix": "eu"}}, clock=clock, name="eu"),
            reporting(url, queue, {"billing": {"prefix": "us"}}, clock=clock, name="us"),
        ):
            clock.advance(1)
        queue.publish_many((group, 1) for group in ("old", "eu", "us"))
        assert scrape(queue)["backlog"] == 2


def ready_and_paused(url, clock):
    """Return the ready messages, their age and the paused groups, after the upkeep of a new connection."""
    with rqfast.connect(url, clock=clock) as queue:
        queue.resume()  # A write moves the queue's time.
    with rqfast.connect(url, clock=clock) as queue:
        metrics = prometheus.QueueCollector(queue, registry=None, timeout=60).collect()
        found = {one.labels.get("state", one.name): one.value for metric in metrics for one in metric.samples}
    return found["ready"], found["rqfast_oldest_ready_age_seconds"], found["rqfast_paused_groups"]


def test_a_pause_outlasts_the_reports_of_a_week(tmp_path):
    url, clock = tmp_path / "q.db", Clock()
    with rqfast.connect(url, clock=clock) as queue:
        report(url, queue, {"retired": {}}, clock=clock)
        clock.advance(DAY)
        with reporting(url, queue, {"billing": {"prefix": "b"}}, clock=clock) as worker:
            worker.pause("billing")
        report(url, queue, {"scaled to zero": {"group": "b3"}}, clock=clock)
        queue.publish_many([("b1", 1), ("b2", 1)])
        clock.advance(400 * DAY)
        report(url, queue, {"search": {"prefix": "s"}}, clock=clock)
        assert ready_and_paused(url, clock) == (0, 0, 2)
        queue.publish("b3", 1)
        clock.advance(5)
        assert ready_and_paused(url, clock) == (1, 5, 2)
        with reporting(url, queue, {"billing": {"prefix": "b"}}, clock=clock) as worker:
            worker.resume("billing")
        report(url, queue, {"search": {"prefix": "s"}}, clock=clock)
        assert rqfast.Database(queue).query("SELECT count(*) FROM rqfast_5_reports") == [[2]]
