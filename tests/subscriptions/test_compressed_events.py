"""Workers unpack compressed events, and lose none that they cannot unpack."""

from __future__ import annotations

import json
import sqlite3
import subprocess
import sys
from contextlib import closing
from dataclasses import dataclass

import pytest

import rqfast
from rqfast._core import Claim, ClaimOptions
from tests.subscriptions.table import DDL, ROLES
from tests.support.large_events import WITHOUT_ZSTD, ZSTD, order
from tests.support.place import SECONDS, run

pytest.importorskip(ZSTD)

TEXT = json.dumps(order(1))


@dataclass
class Order:
    number: int


def publish(place, *groups):
    with rqfast.connect(place.url, compress=True, **place.options) as queue:
        queue.publish_many([(group, TEXT.encode()) for group in groups])


def test_each_kind_of_handler_gets_the_event(place):
    publish(place, "plain", "typed", "bytes", "decode")
    worker, got = place.worker(compress=True), {}

    @worker.subscriber(group="plain")
    async def plain(event, ctx):
        got["plain"] = event, ctx.raw
        return rqfast.Ack(publish=[("next", event)])

    @worker.subscriber(group="typed")
    def typed(event: Order):
        got["typed"] = event

    @worker.subscriber(group="bytes")
    async def as_bytes(event: bytes):
        got["bytes"] = event

    @worker.subscriber(group="decode", decode=str)
    async def decoded(event):
        got["decode"] = event

    run(worker.serve(burst=True))
    assert got == {"plain": (order(1), TEXT), "typed": Order(1), "bytes": TEXT.encode(), "decode": TEXT}
    assert place.sql(f"SELECT group_id,substr(event,1,5) FROM {place.table('messages')}") == [("next", "zstd:")]


@pytest.mark.parametrize("dead_letter", [True, "failed"])
def test_a_damaged_event_is_undecodable(place, dead_letter):
    publish(place, *(f"g{n}" for n in range(40)))
    place.execute(f"UPDATE {place.table('messages')} SET event=substr(event,1,99) WHERE seq%2")
    worker, got = place.worker(), []

    @worker.subscriber(prefix="g", max_attempts=3, dead_letter=dead_letter)
    async def handle(event: bytes):
        got.append(event)

    run(worker.serve(burst=True))
    assert got == [TEXT.encode()] * 20
    assert place.sql(f"SELECT reason FROM {place.table('dead')}") == [("undecodable",)] * 20


def test_rows_of_a_user_table_stay_plain():
    with rqfast.connect(":memory:", compress=True) as queue:
        database = rqfast.Database(queue)
        database.execute(DDL.format(table="jobs"))
        queue.publish_to(rqfast.Inbox.describe("jobs", **ROLES).group("a"), order(1))
        [(payload,)] = database.query(f"SELECT {ROLES['payload']} FROM jobs")
        assert json.loads(payload) == order(1)


LACKS_ZSTD = """
import pytest, rqfast
url, name = sys.argv[1:]
missing = lambda: pytest.raises(rqfast.ConfigError, match="compression.zstd")
with missing():
    rqfast.connect(url, queue=name, compress=True)
with rqfast.connect(url, queue=name) as queue:
    with missing():
        queue.peek("g")
    lease = queue.claim()
    with missing():
        lease.event
    queue.nack(lease, count=False)
worker = rqfast.Worker(url, queue=name, visibility=600)
worker.subscriber(max_attempts=1, dead_letter=True, on_undecodable=rqfast.Drop())(lambda event: None)
worker.run(burst=True)
"""


@pytest.mark.slow
def test_a_worker_without_zstd_leaves_the_message_to_others(embedded_place):
    place = embedded_place
    publish(place, "g")
    command = [sys.executable, "-c", WITHOUT_ZSTD + LACKS_ZSTD, place.url, place.queue]
    ran = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
    assert ran.returncode == 0 and "compression.zstd" in ran.stderr, ran.stderr
    with rqfast.connect(place.url, **place.options) as queue:
        queue.release("g")
        lease = queue.claim()
        assert (lease.attempts, lease.raw) == (1, TEXT)


def test_runs_are_limited_in_unpacked_bytes(place):
    with rqfast.connect(place.url, compress=True, **place.options) as queue:
        queue.publish_many(("g", [n, "x" * (1 << 20)]) for n in range(40))
    worker, batches = place.worker(), []

    @worker.subscriber(batch=500, run=500)
    async def handle(events: list):
        batches.append([number for number, _ in events])

    run(worker.serve(burst=True))
    assert [number for batch in batches for number in batch] == list(range(40))
    assert max(map(len, batches)) == 16


def test_claims_ahead_are_limited_in_unpacked_bytes(place):
    with rqfast.connect(place.url, compress=True, **place.options) as queue:
        queue.publish_many((f"g/{n}", "x" * 200_000) for n in range(30))

    async def scenario():
        async with place.connect() as queue:
            return await queue.worker_api.claim(Claim("w", 30, ClaimOptions(), 100, True), waits=False, ahead_of=100)

    assert len(run(scenario())) == 16


@pytest.mark.parametrize("damaged", ["zstd:1e999:", "zstd:-9999999:", "zstd:" + "9" * 30, "z"])
def test_a_damaged_size_leaves_no_gap_in_a_run(tmp_path, damaged):
    with rqfast.connect(tmp_path / "q.db") as queue, closing(sqlite3.connect(tmp_path / "q.db")) as connection:
        ids = queue.publish_many(("g", n) for n in range(3))
        with connection:
            connection.execute("UPDATE rqfast_5_messages SET event=? WHERE seq=?", (damaged, ids[1]))
        assert [lease.seq for lease in queue.claim_run("w", 30, 10)] == list(ids)
