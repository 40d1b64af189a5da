"""Groups that only paused subscriptions serve look exactly like groups that are paused by name."""

import random
from contextlib import contextmanager
from dataclasses import replace

import pytest

import rqfast
from rqfast import Message
from tests.support.command import call

# The paused subscriptions, the others, and which names and priorities that pauses.
CASES = {
    "prefix": ([{"prefix": "a/"}], [{"prefix": "b/"}], lambda name, _: name.startswith("a/")),
    "every group": ([{}], [], lambda *_: True),
    "all served": ([{"prefix": "a/"}], [{}], lambda *_: False),
    "list": ([{"groups": ["a/1", "b/2", "X'61'", "c/3"]}], [{"prefix": "c"}], lambda name, _: name in ("a/1", "b/2")),
    "overlaps": (
        [{}, {"prefix": "a/"}],
        [{"prefix": "a/1"}, {"group": "b/2"}],
        lambda name, _: not name.startswith("a/1") and name != "b/2",
    ),
    "priorities": (
        [{"prefix": "a/"}, {"min_priority": 2}],
        [{"min_priority": 4}, {"groups": ["a/1", "a/2"], "min_priority": 2}],
        lambda name, priority: name != "a/2" and (0 if name.startswith("a/") else 2) <= priority < 4,
    ),
}


def report(q, paused, others):
    """Run a worker with these subscriptions. Return the names of the first ones."""
    worker = rqfast.Worker(q.url, **q.options)
    for number, selection in enumerate(paused + others):
        worker.subscriber(name=f"{q.queue}-{number}", **selection)(repr)
    worker.run(burst=True)
    return [f"{q.queue}-{number}" for number in range(len(paused))]


@contextmanager
def pausing(q, names):
    try:
        for name in names:
            assert call("pause", "--subscription", name, "--url", q.url, "--queue", q.queue).ok
        yield
    finally:
        for name in names:
            assert call("resume", "--subscription", name, "--url", q.url, "--queue", q.queue).ok


def fill(queue, size, tick=lambda: None):
    """Make groups in each state, also under nested limits. Return their priorities."""
    groups = [(f"{letter}/{n}", n % 5) for letter in "abc" for n in range(size)]
    random.Random(size).shuffle(groups)
    for start in range(0, len(groups), 30):
        queue.publish_many(
            Message(name, 0, priority, key="k", delay=9000 * name.endswith("17"))
            for name, priority in groups[start : start + 30] * 2
        )
        tick()
    for letter in "abc":
        queue.claim(group_id=f"{letter}/12", visibility=9000)
        queue.nack(queue.claim(group_id=f"{letter}/3"), 9000)
        queue.pause([f"{letter}/8", f"{letter}/empty"])
    for prefix in ("a/1", "a/12", "b"):
        queue.limit(prefix, running=1)
    return {group.group_id: group.priority for group in queue.groups(limit=10_000)}


def look(queue):
    """Return what the reads show, without the ages."""
    stats = queue.stats()
    first = queue.groups(order="blocked", limit=7)
    pages = [queue.groups(state=state, limit=10_000) for state in ("ready", "delayed", "paused")]
    pages += first, queue.groups(order="blocked", after=first[-1]), queue.groups(order="name", prefix="a/1")
    return (
        [stats.messages, stats.groups, stats.ready, stats.running, stats.retrying, stats.delayed, stats.paused],
        stats.oldest_ready_age is None,
        [[replace(group, oldest_age=None) for group in page] for page in pages],
        [(message.state, message.limited_by) for message in queue.find("k", 200)],
        queue.limits(),
    )


@pytest.mark.slow
@pytest.mark.parametrize("case", ["prefix", "priorities"])
def test_all_reads_show_the_pause(q, case):
    paused, others, is_paused = CASES[case]
    queue, names = q.open(), report(q, paused, others)
    groups = fill(queue, 20)
    before = look(queue)
    with pausing(q, names):
        during = look(queue)
        assert look(q.open()) == during != before
    assert look(queue) == before
    queue.pause([name for name, priority in groups.items() if is_paused(name, priority)])
    assert look(queue) == during


@pytest.mark.not_on("async", reason="the statements are the same")
@pytest.mark.parametrize("size", [20, pytest.param(700, marks=pytest.mark.slow)])
@pytest.mark.parametrize("case", CASES)
def test_each_kind_of_selection_among_few_and_many_groups(embedded_q, clock, case, size):
    q, (paused, others, is_paused) = embedded_q, CASES[case]
    q.options["clock"] = clock
    clock.advance(1e9)  # The commands use the real time, which must not move the queue's.
    queue, names = q.open(), report(q, paused, others)
    with pausing(q, names):
        clock.advance(3600)
        groups = fill(queue, size, lambda: clock.advance(1))
        clock.advance(3600)
        during = look(queue), queue.stats()
    queue.pause([name for name, priority in groups.items() if is_paused(name, priority)])
    assert (look(queue), queue.stats()) == during


def test_a_pause_leaves_the_groups_of_another_queue_alone(embedded_q):
    q = embedded_q
    other = q.open(queue="other")
    other.publish("a/1", 1)
    with pausing(q, report(q, [{}], [])):
        assert (other.stats().ready, other.stats().paused) == (1, 0)
