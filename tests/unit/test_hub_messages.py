"""Requests and replies reach the other side of a hub unchanged, and a bad request is refused."""

from __future__ import annotations

import copy
import json
import random
import sqlite3
from typing import Any

import orjson
import pytest

from rqfast._core import (
    ACK,
    DEAD,
    NACK,
    Claim,
    ClaimOptions,
    RequestGroup,
    Settlement,
    Transaction,
    decode_reply_of_hub,
    decode_request,
    encode_reply,
    encode_request,
    merge,
)
from tests.unit.merging import TEXTS, Client, Queue, add_publish, resolve, results

LANE = "lane0"


def fields(*, full: bool = True) -> list[Any]:
    """A request with a message and a claim, as a hub gets it."""
    client = Client(LANE)
    add_publish(client, random.Random(0), full, "event")
    return list(orjson.loads(encode_request(client.take()[1])))


@pytest.mark.parametrize("full", [False, True])
def test_a_request_has_the_same_effect(full: bool) -> None:
    queue = Queue()
    request = decode_request(fields(full=full))
    reply = queue.run(merge(TEXTS, [request]))[0]
    message = orjson.loads(encode_reply(LANE, 1, reply))
    assert message[:2] == [LANE, 1]
    assert results(decode_reply_of_hub(message[2:])) == results(reply)
    queue.db.close()


@pytest.mark.parametrize("kind", [ACK, DEAD])
def test_statements_depend_on_the_settlement(kind: int) -> None:
    queue = Queue()
    client = queue.clients[0]
    add_publish(client, random.Random(0), False, "event")
    client.add(Claim("w", 30.0, ClaimOptions(), 1, True))
    batch, request = client.take()
    resolve(queue, client, batch, queue.run(merge(TEXTS, [request]))[0])
    queue.db.execute("UPDATE rqfast_5_groups SET token='~other:1'")
    settlement = Settlement(client.held[0], kind, "bad") if kind == DEAD else Settlement(client.held[0], kind)
    client.add(Transaction([settlement], [], [("with_statements[0]", ["CREATE TABLE own(n)"])]))
    with pytest.raises(sqlite3.IntegrityError, match="NOT NULL"):
        queue.run(merge(TEXTS, [decode_request(orjson.loads(encode_request(client.take()[1])))]))
    queue.db.close()


def test_a_lane_occurs_once() -> None:
    group = RequestGroup()
    assert group.add(decode_request(fields()))
    assert not group.add(decode_request(fields()))


def test_dedup_ids_with_different_windows_share_no_transaction() -> None:
    group = RequestGroup()
    for lane, window, is_taken in (("a", 300.0, True), ("b", 60.0, False), ("c", 300.0, True)):
        found = fields()
        found[0], found[8], found[9], found[10] = lane, [[None] * 5 + [lane]], window, []
        assert group.add(decode_request(found)) == is_taken


# Places in the list, and wrong values.
WRONG = [
    (0, 5),
    (0, "lane0\0"),
    (1, "x"),
    (2, [5]),
    (2, [[["unhashable"], "t", "g"]]),
    (2, [[1 << 63, "t", "g"]]),
    (3, [[1, "t", "g"]]),
    (3, [[1, "t", 5, 1, 0]]),
    (4, [["g", "event", 1]]),
    (5, None),
    (4, [["g", "event", 0, 0, None, None, 7, None]]),
    (5, [["g"]]),
    (8, [1, 2, 3]),
    (10, [[30.0, 0, 1, False, None, "~w:x.1.0", False]]),
    (10, [[30.0, 0, 10**9, False, None, "~w:lane0.1.0", False]]),
    (10, [[30.0, 9, 1, False, None, "~w:lane0.1.0", False]]),
    (10, [[30.0, 0, 1, False, [], "~w:lane0.1.0", False]]),
    (12, [["name", 5]]),
    (13, ["x"]),
]


@pytest.mark.parametrize("seq", [1 << 63, -(1 << 63) - 1])
def test_a_settlement_with_an_impossible_seq_has_lost_its_lease(seq: int) -> None:
    queue, found = Queue(), fields()
    found[3] = [[seq, "token", "g", NACK, 0]]
    assert queue.run(merge(TEXTS, [decode_request(orjson.loads(json.dumps(found)))]))[0].lost_others == {0}
    queue.db.close()


@pytest.mark.parametrize(("place", "value"), WRONG)
def test_a_bad_request_is_refused(place: int, value: object) -> None:
    found = copy.deepcopy(fields())
    found[place] = value
    with pytest.raises((ValueError, TypeError, LookupError)):
        decode_request(found)
