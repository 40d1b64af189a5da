"""Claims of a prefix with many groups, for which the queue creates indexes."""

import random

import pytest

import rqfast
from rqfast import Message
from tests.support.views import Clock


def indexes(q):
    rows = q.sql(f"SELECT name,sql FROM sqlite_master WHERE name GLOB 'rqfast_5_{q.queue}_g_prefix_*'")
    return dict(rows)


@pytest.mark.parametrize("prefix", ["order-", "x'61'", "ä😀%_#\"';--", "007"])
def test_turns_and_priorities_hold_with_an_index(q, clock, prefix):
    view = q.open(clock=clock)
    view.publish_many([(prefix[:-1], "outside"), Message(f"{prefix}late", "late", delay=10)])
    for n in (0, 1):
        view.publish_many(Message(f"{prefix}{n}-{m}", m, priority=m % 5) for m in range(120))
    assert [lease.event for lease in view.claim_many("w", limit=3, prefix=prefix)] == [0, 1, 2]
    assert [lease.event for lease in view.claim_many("w", limit=3, min_priority=3, prefix=prefix)] == [3, 4, 8]
    [text] = indexes(q).values()
    assert prefix not in text.partition("(")[2]
    assert len(view.claim_many("w", limit=500, prefix=prefix)) == 234
    assert view.claim("w", prefix=prefix) is None
    clock.advance(11)
    assert [lease.event for lease in view.claim_run("w", prefix=prefix)] == ["late"]


def test_many_prefixes_create_few_indexes(q, caplog):
    view = q.open()
    view.publish_many((f"{'a' * 20}{n}", n) for n in range(250))
    assert view.claim("w", prefix="a" * 20 + "249").event == 249
    assert indexes(q) == {}
    assert [view.claim("w", prefix="a" * (n + 1)).event for n in range(20)] == list(range(20))
    assert len(indexes(q)) == 8
    assert caplog.text.count("already has indexes for 8 lengths") == 1


def test_claims_continue_when_the_index_is_gone(q):
    view = q.open()
    view.publish_many((f"a{n}", n) for n in range(250))
    assert view.claim("w", prefix="a").event == 0
    [name] = indexes(q)
    q.execute(f'DROP INDEX "{name}"')
    assert view.claim("w", prefix="a").event == 1


def history(seed, padding):
    choose, clock, seen, held = random.Random(seed), Clock(), [], []
    with rqfast.connect(":memory:", clock=clock) as queue:
        queue.publish_many(Message(f"ab-later{n}", 0, delay=1e6) for n in range(padding))
        for _ in range(200):
            group = f"{choose.choice(('ab', 'ac', 'b'))}{choose.randrange(6)}"
            queue.publish(group, 0, priority=choose.randrange(5), delay=choose.choice((0, 0, 3)))
            choose.choice((queue.pause, queue.resume, queue.resume))(group)
            clock.advance(choose.choice((0, 0, 1.3)))
            prefix, least = choose.choice(("a", "ab", "ac")), choose.choice((0, 0, 1, 3))
            held += choose.choice((queue.claim_many, queue.claim_run))("w", 4, 2, least, prefix=prefix)
            seen.append([(lease.group_id, lease.seq - padding) for lease in held])
            if choose.random() < 0.7:
                queue.ack_many(held)
            held.clear()
    return seen


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_an_index_changes_no_result(seed):
    plain = history(seed, 0)
    assert any(plain) and history(seed, 200) == plain
