"""What happens when the call of a batch raises an exception, with and without `run=`."""

from __future__ import annotations

import asyncio
import json
import random

import pytest

from rqfast import Ack, Context, Dead, Drop, Exponential, Retry, RetryAfter
from tests.subscriptions.crashing import capped
from tests.subscriptions.table import Table
from tests.subscriptions.workers import burst, fill, insert, kit, make_table
from tests.support.place import run, until

each_form = pytest.mark.parametrize("depth", [None, 500], ids=["batch", "batch and run"])
RETRIES = [None, Retry(60), Retry(60, count=False), RetryAfter(60), RetryAfter(60, count=False)]
each_outcome = pytest.mark.parametrize("outcome", [*RETRIES, Dead("no"), Drop(), Ack()], ids=str)
# What the manual promises for the first round of an outage, and for each later one.
MAX_CALLS, MAX_ALONE, LATER_CALLS = 20, 5, 3


class Target:
    """A handler that fails while the target is down, and for bad numbers."""

    def __init__(self, is_down=False, bad=()):
        self.is_down, self.bad, self.calls, self.stored = is_down, set(bad), [], []

    async def __call__(self, numbers: list[int]):
        self.calls.append(numbers)
        if self.is_down or self.bad & set(numbers):
            raise ConnectionError
        self.stored += numbers

    def take_sizes(self):
        calls, self.calls = self.calls, []
        return list(map(len, calls))


def publish(test, count, groups):
    test.transport.pause()
    test.transport.publish_many([(f"g{n % groups}", n) for n in range(count)])
    test.transport.resume()
    test.idle()


@each_form
@pytest.mark.parametrize("options", [{}, {"decode": json.loads}], ids=["default", "own decoder"])
def test_every_call_gets_the_published_events(embedded_place, depth, options):
    worker, amounts = embedded_place.worker(**options), set()

    @worker.subscriber(batch=16, run=depth, **capped(2))
    async def store(rows: list):
        for row in rows:
            row["amount"] *= 100
            amounts.add(row["amount"])
        assert all(row["number"] != 11 for row in rows)

    async def scenario():
        async with embedded_place.connect() as queue:
            await queue.publish_many((f"g{n}", {"number": n, "amount": 5}) for n in range(16))
        return await worker.serve(burst=True)

    assert run(scenario()).acked == 15 and amounts == {500}


@each_form
@pytest.mark.parametrize("outcome", [Dead("no"), Drop(), Retry(), None], ids=str)
@pytest.mark.parametrize("bad", [{5}, set(range(8)), set(range(0, 32, 2)), set(range(32))], ids=len)
def test_only_a_message_that_has_failed_alone_is_given_up(depth, outcome, bad):
    target = Target(bad=bad)
    with kit(target, batch=32, run=depth, on_error=lambda *_: outcome, **capped(3)) as test:
        publish(test, 32, 32)
        assert (test.counts.acked, test.counts.dead + test.counts.dropped) == (32 - len(bad), len(bad))
    assert all([number] in target.calls for number in bad)


@each_form
def test_a_missing_outcome_ends_only_its_own_message(depth):
    async def store(numbers: list[int]):
        return [Ack() for number in numbers if number != 5]

    with kit(store, batch=16, run=depth, **capped(3)) as test:
        publish(test, 16, 16)
        assert (test.counts.acked, [one.event for one in test.transport.dead_letters()]) == (15, [5])


@each_form
def test_the_same_if_the_database_refuses_the_statements(place, depth):
    table = make_table(place)

    def store(numbers: list[int]):
        return insert(table, [-1 if number == 5 else number for number in numbers])

    async def scenario():
        await fill(place, 16, 16)
        return await burst(place, store, batch=16, run=depth, on_error=lambda *_: Dead("no"), **capped(5, backoff=600))

    assert run(scenario()).dead == 1
    assert place.sql(f"SELECT n FROM {table} ORDER BY n") == [(n,) for n in range(16) if n != 5]


@pytest.mark.parametrize("roles", [{}, {"fifo_group": None, "group": "target"}], ids=["in order", "independent"])
def test_the_same_for_rows_of_a_table(embedded_place, roles):
    table = Table("embedded", embedded_place.database)
    table.make()
    for number in range(16):
        table.add("g" if roles else f"g{number}", payload=str(number))
    options = {"batch": 16, "max_attempts": 3, "dead_letter": "dead", "backoff": 0}
    assert run(burst(embedded_place, Target(bad={5}), table.box(**roles), **options)).acked == 15
    assert table.rows("target,payload") == [("dead", "5")]


def test_one_attempt_is_one_call():
    target = Target(bad={5})
    with kit(target, batch=16, **capped(1)) as test:
        publish(test, 16, 16)
        assert (test.counts.dead, target.take_sizes()) == (16, [16])


def test_without_runs_the_first_failures_retry_the_whole_batch():
    target = Target(bad={0})
    with kit(target, batch=16, **capped(5, backoff=10)) as test:
        publish(test, 16, 16)
        test.advance(11)
        assert target.take_sizes() == [16, 16]
        test.advance(11)
        assert target.take_sizes() == [16, 8, 4, 2, 1, 1, 2, 4, 8] and test.counts.acked == 15


@each_form
@each_outcome
def test_a_bad_message_neither_stops_nor_reorders_other_groups(depth, outcome):
    target = Target(bad={0})
    with kit(target, batch=500, run=depth, on_error=lambda *_: outcome, **capped(5, backoff=60)) as test:
        publish(test, 45, 9)
        if depth is None and outcome in (None, Retry(60)):
            test.advance(121)
    for group in range(1, 9):
        assert [n for n in target.stored if n % 9 == group] == list(range(group, 45, 9))


@each_form
@pytest.mark.parametrize("outcome", [Retry(600, count=False), RetryAfter(600)], ids=str)
def test_nor_does_one_that_the_database_refuses(place, depth, outcome):
    table = make_table(place)

    def store(numbers: list[int]):
        return insert(table, [number or -1 for number in numbers])

    run(fill(place, 27, 9))
    run(burst(place, store, batch=500, run=depth, on_error=lambda *_: outcome))
    for group in range(1, 9):
        stored = place.sql(f"SELECT n FROM {table} WHERE n%9={group} ORDER BY rowid")
        assert stored == [(n,) for n in range(group, 27, 9)]


@each_form
@pytest.mark.parametrize("outcome", [None, Retry(60, count=False), Dead("no")], ids=str)
@pytest.mark.parametrize("healthy", [7, 59])
def test_a_healthy_group_among_failing_ones_is_served(depth, outcome, healthy):
    target = Target(bad=set(range(60)) - {healthy})
    with kit(target, batch=60, run=depth, backoff=60, on_error=lambda *_: outcome) as test:
        publish(test, 60, 60)
        test.advance(30 * 60)  # Two groups are tried in each round.
        assert target.stored == [healthy]


@pytest.mark.parametrize(("depth", "groups"), [(None, 100), (100, 100), (100, 1), (100, 4), (100, 25)])
@each_outcome
def test_no_outcome_of_on_error_makes_many_calls_in_an_outage(depth, groups, outcome):
    target = Target(is_down=True)
    with kit(target, batch=100, run=depth, on_error=lambda *_: outcome, **capped(8, backoff=60)) as test:
        publish(test, 100, groups)
        assert len(target.calls[0]) == 100 and len(target.take_sizes()) <= MAX_CALLS
        # What was behind a moved message comes again at once, as a batch of its own.
        later = LATER_CALLS + (groups > 1 and isinstance(outcome, RetryAfter))
        # Without runs, the third round can be the first one that is split.
        for most in (later, later if depth else MAX_CALLS, later, later):
            test.advance(61)
            assert 0 < len(target.take_sizes()) <= most
        target.is_down = False
        test.advance(61)
        assert test.counts.handled == 100 and len(target.calls) <= 4
        assert len(target.stored) == 100 or outcome not in RETRIES


@each_form
@pytest.mark.parametrize(("outcome", "attempts"), [(Dead("no"), 9), (None, 3)], ids=["on_error", "last attempt"])
def test_an_outage_makes_few_dead_letters(depth, outcome, attempts):
    target = Target(is_down=True)
    with kit(target, batch=100, run=depth, on_error=lambda *_: outcome, **capped(attempts, backoff=60)) as test:
        publish(test, 100, 100)
        test.advance(4 * 60 + 1)
        target.is_down = False
        test.advance(61)
        assert test.counts.acked == 100 - test.counts.dead >= 100 - MAX_ALONE - 4 * 2


@pytest.mark.parametrize(("count", "groups", "later"), [(100, 100, [1, 1]), (100, 1, [1]), (4, 4, [1, 1])])
def test_only_a_success_ends_the_short_rounds(count, groups, later):
    target = Target()
    with kit(target, batch=100, run=100, on_error=lambda *_: Retry(60, count=False)) as test:
        for _ in range(2):
            target.is_down, target.calls = True, []
            publish(test, count, groups)
            sizes = target.take_sizes()
            assert len(sizes) > LATER_CALLS and sizes.count(1) == min(groups, MAX_ALONE)
            test.advance(3 * 60 + 1)
            assert target.take_sizes() == [count, *later] * 3
            target.is_down = False
            test.advance(61)
            assert target.take_sizes() == [count]


def test_bad_messages_do_not_hold_up_good_ones_that_come_later():
    target = Target(bad=range(-10, 0))
    with kit(target, batch=100, run=100, on_error=lambda *_: Retry(60, count=False)) as test:
        test.transport.publish_many((f"bad{n}", n) for n in target.bad)
        test.advance(10 * 60 + 1)
        test.transport.pause()
        test.advance(61)
        target.calls = []
        publish(test, 50, 50)
        assert len(target.calls[0]) == 60 and sorted(target.stored) == list(range(50))


def test_random_delays_of_on_error_do_not_scatter_a_batch():
    target, dice = Target(is_down=True), random.Random(0)
    with kit(target, batch=100, on_error=lambda *_: Retry(dice.uniform(30, 60), count=False)) as test:
        publish(test, 100, 100)
        target.is_down, target.calls = False, []
        test.advance(61)
        assert max(target.take_sizes()) >= 100 - MAX_ALONE


@pytest.mark.parametrize("attempts", [1, 5])
@pytest.mark.parametrize("is_refused", [False, True], ids=["raises", "is refused"])
@pytest.mark.parametrize("on_error", [None, lambda *_: Retry(600)], ids=["default", "on_error"])
def test_a_failed_call_is_logged_once(place, caplog, attempts, is_refused, on_error):
    table = make_table(place)

    def store(numbers: list[int]):
        assert is_refused
        return insert(table, [-1])

    run(fill(place, 30, 30))
    counts = run(burst(place, store, batch=30, on_error=on_error, **capped(attempts, backoff=600)))
    assert (counts.dead if attempts == 1 else counts.retried) == 30
    [line] = [one for one in caplog.messages if "failed" in one or "on_error" in one]
    assert "a batch of 30 messages" in line


def test_on_error_cannot_keep_a_batch_behind_one_message_forever():
    with kit(Target(bad={5}), batch=16, on_error=lambda *_: Retry(1)) as test:
        publish(test, 16, 16)
        test.advance(12)
        assert test.counts.acked == 15


@each_form
def test_a_target_that_is_down_gets_few_calls_and_then_a_full_batch(embedded_place, depth):
    target, place = Target(is_down=True), embedded_place
    options = {"batch": 500, "run": depth, **capped(9, backoff=Exponential(first=600, most=6000))}

    async def scenario():
        await fill(place, 500, 500)
        async with place.connect() as queue:
            for _ in range(4):
                assert (await burst(place, target, **options)).retried == 500 and len(target.take_sizes()) <= MAX_CALLS
                assert len({one.until for one in await queue.groups(limit=500)}) == 1
                await queue.release([f"g{n}" for n in range(500)])
        target.is_down = False
        await burst(place, target, **options)

    run(scenario())
    assert target.take_sizes() == [500]


def test_a_database_that_refuses_everything_gets_few_calls(embedded_place):
    table, sizes = make_table(embedded_place), []

    def store(numbers: list[int]):
        sizes.append(len(numbers))
        return insert(table, [-1])

    run(fill(embedded_place, 500, 500))
    assert run(burst(embedded_place, store, batch=500, run=500, backoff=600)).retried == 500 and len(sizes) <= MAX_CALLS


@each_form
def test_the_outcome_of_a_call_is_saved_when_it_returns(place, depth):
    worker, sent = place.worker(grace=0), []

    @worker.subscriber(batch=16, run=depth, on_error=lambda *_: Dead("no"), **capped(5))
    async def send(numbers: list[int]):
        assert len(numbers) < 16
        if sent:
            await until(lambda: worker.counts.acked == 8, "the first half")
            worker.stop()
            await asyncio.Event().wait()
        sent.extend(numbers)

    async def scenario():
        await fill(place, 16, 16)
        await worker.serve()
        async with place.connect() as queue:
            return sorted((one.event, one.attempts) for one in await queue.claim_many(limit=16))

    assert run(scenario()) == [(n, 1) for n in range(16) if n not in sent] and len(sent) == 8


@each_form
def test_false_in_a_list_affects_only_its_message(depth):
    async def send(numbers: list[int], contexts: list[Context]):
        return [Ack(), True, False, None] if contexts[0].attempt == 1 else None

    with kit(send, batch=4, run=depth, **capped(5)) as test:
        publish(test, 4, 4)
        assert [one.payload for one in test.handled] == [0, 1, 2, 3, 2]
        assert (test.counts.acked, test.counts.failed) == (4, 1)
