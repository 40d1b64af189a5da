"""When a client looks at the Raft log, and how much of it a cut keeps."""

import random
from dataclasses import replace

import pytest

from rqfast.backends.rqlite.log_size import MB, NodeLog, Traffic, entries_to_keep

LEADER = NodeLog("1", frozenset("123"), ("1", 7), True, 140 * MB, 0, 5000, 5000, 4000, 10_240, False)
SECOND, THIRD = (replace(LEADER, node=node, leads=False) for node in "23")


def looks(traffic, sizes):
    count = 0
    for size in sizes:
        traffic.on_write(size)
        if traffic.is_due:
            traffic.begin_look()
            count += 1
    return count


def test_small_requests_never_cause_a_look():
    traffic = Traffic()
    traffic.on_stored(123_456_789, 10, 4000)
    assert looks(traffic, [5000] * 100_000) == 0


@pytest.mark.parametrize("size", [20_000, 700_000, 3 * MB])
def test_large_requests_cause_a_look_every_few_megabytes(size):
    assert 150 <= looks(Traffic(), [size] * (1000 * MB // size)) <= 250


@pytest.mark.parametrize(("rows", "size"), [(1, 100_000), (1000, 400_000), (3, 900_000)])
def test_programs_with_one_request_each_look_in_turn(rows, size):
    quiet = longest = 0
    for number in range(2000):
        traffic = Traffic()
        traffic.on_write(size)
        traffic.on_stored(number * rows, rows, size)
        assert not traffic.is_due or quiet > 4 * MB
        quiet = 0 if traffic.is_due else quiet + size
        longest = max(longest, quiet)
    assert longest < 9 * MB


def test_a_client_pauses_after_its_turn():
    traffic = Traffic()
    traffic.on_turn()
    assert looks(traffic, [MB] * 49) == 0
    assert looks(traffic, [MB] * 2) == 1


def test_a_cut_keeps_what_any_node_lacks():
    chance = random.Random(1)
    for _ in range(1000):
        last = LEADER.last + chance.randrange(300)
        logs = [replace(LEADER, last=last, committed=last)]
        for follower in (SECOND, THIRD):
            committed = chance.randint(LEADER.snapshot, last)
            logs.append(replace(follower, last=chance.randint(committed, last), committed=committed))
        size = chance.choice([10_000, 700_000, 40 * MB])
        keep = entries_to_keep(LEADER, logs, size)
        needed = min(log.committed for log in logs)
        assert last - keep < needed
        assert (min(needed, LEADER.last) - (last - keep) - 2) * size <= 30 * MB


@pytest.mark.parametrize(
    "logs",
    [
        pytest.param([], id="no answers"),
        pytest.param([LEADER, SECOND], id="a node is missing"),
        pytest.param([LEADER, SECOND, SECOND], id="a proxy leads to one node twice"),
        pytest.param([replace(LEADER, leads=False), SECOND, THIRD], id="no leader"),
        pytest.param([LEADER, SECOND, replace(THIRD, cluster=("1", 6))], id="an old term"),
        pytest.param([LEADER, SECOND, replace(THIRD, committed=3999)], id="a node is catching up"),
        pytest.param([LEADER, SECOND, replace(THIRD, is_busy=True)], id="a backup"),
        pytest.param([replace(log, used=40 * MB) for log in (LEADER, SECOND, THIRD)], id="another client was faster"),
        pytest.param([replace(log, trailing=20) for log in (LEADER, SECOND, THIRD)], id="the nodes keep fewer"),
    ],
)
def test_in_doubt_the_logs_stay(logs):
    assert entries_to_keep(LEADER, [LEADER, SECOND, THIRD], MB) == 31
    assert entries_to_keep(LEADER, logs, MB) is None


@pytest.mark.parametrize("store", [None, [], "text", {}, {"open": False}, {"raft": {"bolt": None}, "nodes": []}])
def test_a_status_without_a_log_is_no_error(store):
    assert NodeLog.parse(store) is None
