"""The requests of several lanes share a transaction. Each gets its own reply, also when it is read again."""

from __future__ import annotations

import random
import sqlite3
from collections.abc import Iterator

import orjson
import pytest

import rqfast
from rqfast._core import (
    ACK,
    DEAD,
    DEFER,
    NACK,
    Claim,
    ClaimOptions,
    Lease,
    Request,
    Settlement,
    Transaction,
    decode_reply_of_hub,
    encode_reply,
    make_publish,
    merge,
)
from rqfast.errors import MalformedReply
from tests.support.fields import check_leases, publish_all
from tests.support.views import Clock
from tests.unit.merging import CLIENTS, TEXTS, Queue, add_publish, resolve, results


@pytest.fixture
def queue() -> Iterator[Queue]:
    queue = Queue()
    yield queue
    queue.db.close()


@pytest.mark.parametrize("seed", range(30))
def test_each_request_gets_its_own_reply(queue: Queue, seed: int) -> None:
    choose = random.Random(seed)
    published: dict[int, str] = {}
    for turn in range(40):
        full = choose.random() < 0.5
        taken = []
        for client in choose.sample(queue.clients, choose.randint(1, CLIENTS)):
            calls = [add_publish(client, choose, full, f"{turn}{client.name}{n}") for n in range(choose.randint(0, 2))]
            settled = [client.held.pop() for _ in range(min(len(client.held), choose.randint(0, 3)))]
            for lease in settled:
                if choose.random() < 0.2:
                    # Somebody else takes the message first.
                    queue.db.execute("UPDATE rqfast_5_groups SET token='~other:1' WHERE leased=?", (lease.seq,))
                client.add(Settlement(lease, *choose.choice([(ACK,), (ACK,), (NACK,), (DEFER, 3.0), (DEAD, "bad")])))
            for _ in range(choose.randint(0, 2) if calls or settled else 1):
                client.add(
                    Claim(
                        "w",
                        choose.choice([30.0, 60.0]),
                        ClaimOptions(choose.choice([0, 0, 1])),
                        choose.randint(1, 3),
                        True,
                    )
                )
            taken.append((client, calls, *client.take()))
        requests = [request for *_, request in taken]
        replies = queue.run(merge(TEXTS, requests))
        for (client, calls, batch, request), reply in zip(taken, replies, strict=True):
            assert results(reply) == results(queue.read_again(request))
            resolve(queue, client, batch, reply)
            for call, event in calls:
                published[call.future.result()] = event
        stored = dict(
            queue.db.execute("SELECT seq,event FROM rqfast_5_messages UNION ALL SELECT seq,event FROM rqfast_5_dead")
        )
        assert {seq: event for seq, event in stored.items() if published.get(seq) != event} == {}
        held = [lease.seq for client in queue.clients for lease in client.held]
        assert len(set(held)) == len(held), "two clients have the same message"


def test_a_message_depends_on_its_own_ack(queue: Queue) -> None:
    first, second = queue.clients[:2]
    for group in "ab":
        first.add(make_publish(group, group))
    first.add(Claim("w", 30.0, ClaimOptions(), 2, True))
    batch, request = first.take()
    resolve(queue, first, batch, queue.run(merge(TEXTS, [request]))[0])
    one, other = first.held
    queue.db.execute("UPDATE rqfast_5_groups SET token='~other:1' WHERE leased=?", (other.seq,))
    for client, lease in ((first, one), (second, other)):
        client.add(Transaction([Settlement(lease, ACK)], [make_publish("next", lease.event)], []))
    taken = [first.take(), second.take()]
    replies = queue.run(merge(TEXTS, [request for _, request in taken]))
    assert [reply.lost_acks for reply in replies] == [set(), {0}]
    assert queue.db.execute("SELECT event FROM rqfast_5_messages WHERE group_id='next'").fetchall() == [('"a"',)]


def test_each_claim_gets_one_message_before_another_gets_two(queue: Queue) -> None:
    for group in "abcd":
        queue.clients[0].add(make_publish(group, 1))
    queue.run(merge(TEXTS, [queue.clients[0].take()[1]]))
    for client in queue.clients[:3]:
        client.add(Claim("w", 30.0, ClaimOptions(), 3, True))
    replies = queue.run(merge(TEXTS, [client.take()[1] for client in queue.clients[:3]]))
    assert [len(reply.claimed[0]) for reply in replies] == [2, 1, 1]


@pytest.mark.parametrize("run", [False, True])
@pytest.mark.parametrize("further", [[], ["a field of a later version"]])
def test_merged_claims_return_every_field(queue: Queue, tmp_path, run, further) -> None:
    clock = Clock(queue.now)
    with rqfast.connect(tmp_path / "queue.db", clock=clock) as transport:
        expected = publish_all(transport, clock, "abc")
    queue.load(tmp_path / "queue.db")
    queue.now = clock.now
    clients = queue.clients[:3]
    claims = [client.add(Claim("w", 30.0, ClaimOptions(run=run), 1, True)) for client in clients]
    batches, requests = zip(*(client.take() for client in clients), strict=True)
    for batch, reply in zip(batches, queue.run(merge(TEXTS, list(requests))), strict=True):
        *fields, [[row]] = orjson.loads(encode_reply("lane", 1, reply))[2:]
        batch.resolve(decode_reply_of_hub([*fields, [[row + further]]]), clock.now, orjson.loads, clock)
    check_leases([lease for claim in claims for lease in claim.future.result()], expected, clock)


@pytest.mark.parametrize("numbers", [(1, 3), (2, 1), (1, 0)])
def test_a_wrong_number_rolls_back_all_requests(queue: Queue, numbers: tuple[int, int]) -> None:
    first, second = queue.clients[:2]
    first.add(make_publish("a", 1))
    first.number = numbers[0] - 1
    _, request = first.take()
    with pytest.raises(sqlite3.IntegrityError, match=r"lane\.n"):
        queue.run(merge(TEXTS, [request, Request(second.name, numbers[1])]))
    assert queue.db.execute("SELECT count(*) FROM rqfast_5_messages").fetchone() == (0,)


def test_a_lane_that_occurs_twice_is_refused(queue: Queue) -> None:
    request = Request(queue.clients[0].name, 1)
    with pytest.raises(sqlite3.IntegrityError, match=r"lane\.n"):
        queue.run(merge(TEXTS, [request, request]))
    queue.run(merge(TEXTS, [request]))


def test_an_empty_request_is_not_mistaken_for_one_that_lost_no_lease(queue: Queue) -> None:
    client = queue.clients[0]
    client.add(Settlement(Lease(1, "a", None, "~w:1"), ACK))
    _, request = client.take()
    queue.run(merge(TEXTS, [Request(client.name, request.number)]))
    with pytest.raises(MalformedReply, match="no verdict"):
        queue.read_again(request)
