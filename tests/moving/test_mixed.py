"""Old publishers continue while rqfast takes over a large backlog, and while its workers and publishers run."""

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.moving.mixed import NOT_ON_HUBS, REFUSED
from tests.support.legacy_tables import by_group
from tests.support.selection import size

pytestmark = pytest.mark.slow

# It takes several transactions to move them.
BACKLOG = size(2000, 30_000)
GROUPS = 200


def fill(move):
    """Give the old tables a backlog. Return the events of each group."""
    move.open_old()
    groups, messages = move.objects_of_harel()
    move.execute(
        "WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i+1 FROM n WHERE i+1<?) "
        f"INSERT INTO {messages}(group_id,event) SELECT 'g'||(i%{GROUPS}), '{{\"kind\":\"'||i||'\"}}' FROM n",
        BACKLOG,
    )
    move.execute(f"INSERT INTO {groups}(group_id) SELECT DISTINCT group_id FROM {messages}")
    return {f"g{k}": list(range(k, BACKLOG, GROUPS)) for k in range(GROUPS)}


@NOT_ON_HUBS
def test_after_each_transaction_of_a_takeover_publishers_work_and_workers_fail(move):
    expected, old, numbers = fill(move), move.open_old(), itertools.count(BACKLOG)

    def use_old_clients():
        for client in (old, move.open_old()):
            number = next(numbers)
            for group in ("g0", f"g{GROUPS - 1}", f"new {number}"):
                client.publish(group, number)
                expected.setdefault(group, []).append(number)
            with pytest.raises(REFUSED, match=r"no such column|stop the workers of harel"):
                client.claim()

    move.upgrade_with_stops(use_old_clients)
    assert next(numbers) - BACKLOG >= 2 * 6
    assert move.command("verify").ok
    assert by_group(move.take_over()) == expected


def test_old_and_new_publishers_run_next_to_a_takeover_and_a_worker(move):
    expected, stop = fill(move), threading.Event()
    old, seen = move.open_old(), {}

    def publish(client, first):
        """Publish into a group with a backlog, and into one that the worker empties again and again."""
        for number in itertools.count(first):
            for group in ("g0", "short"):
                client.publish(group, number)
            if stop.wait(0.01):
                return list(range(first, number + 1))

    def work():
        for group, events in by_group(view).items():
            seen.setdefault(group, []).extend(events)

    with ThreadPoolExecutor() as pool:
        try:
            publishers = [pool.submit(publish, old, 1_000_000)]
            view = move.take_over()
            publishers.append(pool.submit(publish, view, 2_000_000))
            worker = pool.submit(work)
            while view.stats().messages > BACKLOG / 10 and not any(one.done() for one in (worker, *publishers)):
                stop.wait(0.05)
        finally:
            stop.set()
    worker.result()
    work()
    theirs, ours = (one.result() for one in publishers)
    for group in ("g0", "short"):
        events, stored = seen.pop(group), expected.pop(group, [])
        assert events[: len(stored)] == stored
        assert sorted(events[len(stored) :], key=lambda number: number // 1_000_000) == theirs + ours
    assert seen == expected
    assert move.command("verify").ok
