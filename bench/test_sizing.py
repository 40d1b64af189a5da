"""Figures for planning: disk space, the largest event, a failover, and the memory of `publish_many`."""

from __future__ import annotations

import random
import subprocess
import sys
import time
from pathlib import Path

import orjson
import pytest

from rqfast import connect
from tests.support.cluster import Cluster

from .harness.claims import MS
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, queue_on
from .programs.memory import SIZE, STATUS

GROUP = "sizing"
pytestmark = [pytest.mark.timeout(300)]
ON_FILES_TOO = True

MIB = 1 << 20


def test_disk_space(report: Report, sizes: Sizes, tmp_path: Path) -> None:
    messages = sizes.embedded

    def overhead(work: Work) -> float:
        path = tmp_path / f"{work.messages}-{work.groups}.db"
        with connect(path) as queue:
            queue.publish_many(work.rows())
        return (path.stat().st_size - sum(len(orjson.dumps(event)) for _, event in work.rows())) / messages

    works = Work(0, 1), Work(messages, 1), Work(messages, messages)
    empty, one, many = [overhead(work) for work in works]
    for what, size in (("a message without its event", one - empty), ("a group with a name of 45 bytes", many - one)):
        report.add(Row(GROUP, "SQLite file", f"disk space of {what}", "", "bytes", [size], [], None))


def test_largest_event(server: Server, report: Report, rounds: int) -> None:
    event = random.Random(0).randbytes(8 * MIB - 1).hex()
    times = []

    def publish() -> None:
        start = time.perf_counter()
        queue.publish("g", event)
        times.append((time.perf_counter() - start) * MS)

    with queue_on(server) as name, connect(server.url, queue=name) as queue:
        for _ in range(rounds):
            publish()
        assert queue.stats().messages == rounds
    report.add(Row(GROUP, server.name, "publish an event of 16 MiB", "", "ms", times, [], None))


@pytest.mark.only(3)
def test_failover(server: Server, report: Report, rounds: int) -> None:
    cluster = server.database
    assert isinstance(cluster, Cluster)
    times = []

    def publish() -> None:
        queue.publish("g", "before")
        leader = cluster.leader()
        leader.kill()
        start = time.perf_counter()
        queue.publish("g", "after")
        times.append((time.perf_counter() - start) * MS)
        leader.restart()

    with connect(server.url, timeout=60) as queue:
        for _ in range(rounds):
            publish()
        assert queue.stats().messages == 2 * rounds
    report.add(Row(GROUP, server.name, "publish just after the leader crashed", "", "ms", times, [], None))


@pytest.mark.full
@pytest.mark.timeout(3600)
@pytest.mark.skipif(not STATUS.exists(), reason="only Linux reports the peak memory in this way")
@pytest.mark.parametrize("resumes", [False, True], ids=["plain", "resume"])
def test_memory(server: Server, report: Report, sizes: Sizes, resumes: bool) -> None:
    def measure(messages: int) -> list[float]:
        command = [sys.executable, "-m", "bench.programs.memory", server.url, str(messages)]
        command += [f"rows-{messages}"] if resumes else []
        return [int(word) / MIB for word in subprocess.check_output(command).split()]

    few, many = sizes.memory // 10, sizes.memory
    (small, few_ids), (large, many_ids) = (measure(few), measure(many))
    what = f"peak memory of `publish_many`{' with `resume=`' if resumes else ''}, {many:,} rows of {SIZE} bytes"
    for title, ours, theirs, goal in (
        (what, large, small, None),
        (f"{what}, without the returned ids", large - many_ids, small - few_ids, 1.1),
    ):
        report.add(Row(GROUP, server.name, title, f"{few:,} rows", "MiB", [ours], [theirs], goal, True))
