"""Large events go as bound parameters, and `compress=True` stores them compressed. Callers notice neither."""

from __future__ import annotations

import base64
import copy
import json
import pickle
import random
import sqlite3
from contextlib import closing

import orjson
import pytest

import rqfast
from rqfast import ConfigError, InvalidMessage, LeaseLost, Message, PublishIncomplete
from tests.support.large_events import ZSTD, order, packed

LIMIT = 16 << 20


@pytest.fixture
def zstd():
    return pytest.importorskip(ZSTD)


def stored(q):
    return [event for (event,) in q.sql(f"SELECT event FROM {q.table('messages')} ORDER BY seq")]


def events(t, group):
    return [(one.seq, one.event) for one in t.peek(group, 1000)]


@pytest.mark.slow
@pytest.mark.parametrize("count", [20, 100, 101, 330])
@pytest.mark.parametrize("has_keys", [False, True])
def test_large_events_keep_their_seqs_and_order(q, count, has_keys):
    t = q.open()
    rows = [Message(f"g{n % 3}", order(n) if n % 7 else n, key=f"k{n}" if has_keys else None) for n in range(count)]
    for _ in range(2):
        seqs = t.publish_many(rows)
        for n in range(3):
            assert events(t, f"g{n}") == list(zip(seqs, [row.event for row in rows], strict=True))[n::3]
            t.purge(f"g{n}")


@pytest.mark.parametrize("text", ["x'61'", " X'' "])
@pytest.mark.parametrize("key", [None, "k"])
def test_text_that_looks_like_a_blob_stays_text(q, text, key):
    t = q.open()
    t.publish_many([Message(text, order(n), key=key) for n in range(20)], atomic=True)
    assert [event for _, event in events(t, text)] == list(map(order, range(20)))
    t.publish_many([Message("g", orjson.Fragment(text + " " * 40_000), key=key)] * 2, atomic=True)
    assert q.sql(f"SELECT DISTINCT typeof(group_id),typeof(event) FROM {q.table('messages')}") == [("text", "text")]


def test_a_large_event_that_is_dropped_changes_no_other(q):
    t = q.open()
    first = t.publish("g", "first", dedup_id="5")
    seqs = t.publish_many([Message("g", order(n), dedup_id=str(n)) for n in range(30)], atomic=True)
    assert seqs[5] == first
    expected = [(first, "first")] + [(seqs[n], order(n)) for n in range(30) if n != 5]
    assert events(t, "g") == expected
    lease = t.claim()
    t.nack(lease)
    with pytest.raises(LeaseLost):
        t.ack(lease, publish=[("g", order(n)) for n in range(30)])
    assert events(t, "g") == expected


def test_a_large_event_can_replace_another(q):
    t = q.open()
    seq = t.publish("g", order(0, 900), key="k")
    assert t.publish("g", order(1, 900), key="k", if_waiting="replace") == seq
    assert events(t, "g") == [(seq, order(1, 900))]


def test_each_way_to_publish_compresses(q, zstd):
    t, other = q.open(compress=True), q.open(queue=f"{q.queue}_b")
    t.publish("g", order(0))
    t.publish("g", order(1), key="k")
    t.publish_many([("g", order(2)), Message("g", order(3), headers={"a": 1})])
    t.publish_many([("g", order(4))], atomic=True)
    t.publish_many([("g", order(5))], resume="r")
    t.publish_soon("g", order(6))
    t.flush()
    elsewhere = [Message("g", order(n), queue=f"{q.queue}_b") for n in range(80)]
    t.ack(t.claim(), publish=[("g", order(7)), *elsewhere])
    for number, text in zip(range(1, 8), stored(q), strict=True):
        name, size, frame = text.split(":")
        data = zstd.decompress(base64.b64decode(frame))
        assert (name, int(size), json.loads(data)) == ("zstd", len(data), order(number))
    assert [event for _, event in events(other, "g")] == list(map(order, range(80)))
    assert q.sql(f"SELECT DISTINCT substr(event,1,5) FROM rqfast_5_{q.queue}_b_messages") == [("zstd:",)]


def test_a_publish_on_the_callers_connection_compresses(tmp_path, zstd):
    with rqfast.connect(tmp_path / "q.db", compress=True) as t, closing(sqlite3.connect(tmp_path / "q.db")) as own:
        own.execute("BEGIN IMMEDIATE")
        t.publish("g", order(0, 9000), connection=own)
        own.commit()
        assert own.execute("SELECT substr(event,1,5) FROM rqfast_5_messages").fetchall() == [("zstd:",)]
        assert t.claim().event == order(0, 9000)


def test_events_stay_plain_unless_compression_pays(q, zstd):
    plain = ["a" * 1000, base64.b64encode(random.Random(0).randbytes(6000)).decode()]
    q.open(compress=True).publish_many([("g", event) for event in plain])
    q.open().publish("g", "a" * 9000)
    assert stored(q) == [json.dumps(event) for event in [*plain, "a" * 9000]]


def test_each_reader_unpacks(q, zstd):
    writer, t = q.open(compress=True), q.open()
    text = json.dumps(order(1))
    t.keep_history(3600)
    writer.publish("g", text.encode(), key="k")
    writer.schedule("nightly", "0 2 * * *", "s", text.encode())
    assert t.schedules()[0].raw == text
    assert q.open(decode=str).peek("g")[0].event == text
    found = [*t.peek("g"), *t.find(key="k")]
    lease = t.claim()
    unread, thawed = copy.copy(lease), pickle.loads(pickle.dumps(lease))
    found.append(lease)
    assert lease.raw == text and lease == unread == thawed
    assert lease == rqfast.Lease(lease.seq, "g", order(1), lease.token)
    t.dead_letter(lease, "no")
    found += [unread, thawed, *t.dead_letters()]
    t.redrive()
    found += t.claim_run(limit=5)
    t.ack(found[-1])
    found += t.history("g")
    assert len(found) == 8 and all((one.raw, one.event) == (text, order(1)) for one in found)


@pytest.mark.parametrize("first", [False, True])
def test_an_import_continues_with_or_without_the_option(q, zstd, first):
    rows = [Message("g", order(n), key="k") if n % 2 else ("g", order(n)) for n in range(30)]
    q.open(compress=first).publish_many(rows[:20], resume="r")
    t = q.open(compress=not first)
    assert len(t.publish_many(rows, resume="r")) == 10
    assert [event for _, event in events(t, "g")] == list(map(order, range(30)))


def test_the_size_limit_applies_before_compression(zstd):
    with rqfast.connect(":memory:", compress=True) as t:
        with pytest.raises(InvalidMessage, match="at most"):
            t.publish("g", "a" * (LIMIT - 1))
        t.publish("g", "a" * (LIMIT - 2))
        assert len(t.claim().raw) == LIMIT


def test_no_event_is_mistaken_for_a_compressed_one(zstd):
    text = packed(b"1")

    class Model:
        def model_dump_json(self):
            return text

    with rqfast.connect(":memory:") as t, rqfast.connect(":memory:", encode=str) as encoding:
        for queue, event in [(t, text.encode()), (t, orjson.Fragment(text)), (t, Model()), (encoding, text)]:
            with pytest.raises(InvalidMessage, match="JSON"):
                queue.publish("g", event)
            with pytest.raises((InvalidMessage, PublishIncomplete), match="JSON"):
                queue.publish_many([("g", event)])
        t.publish("g", text)
        assert t.claim().event == text


DAMAGE = {
    "no size": lambda good: "zstd:abc",
    "cut": lambda good: good[:-8],
    "changed": lambda good: good[:200] + good[200:220].swapcase() + good[220:],
    "not base64": lambda good: good + "ü",
    "a bomb": lambda good: packed(b"1" * (4 * LIMIT), 10),
    "too large": lambda good: packed(b"1" * (LIMIT + 1)),
    "not UTF-8": lambda good: packed(b'"\xff"'),
    "twice": lambda good: packed(good.encode()),
}


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_event_cannot_be_decoded_but_can_be_listed(q, zstd, damage):
    t = q.open(compress=True, decode=str)
    t.publish("g", order(1))
    text = DAMAGE[damage](stored(q)[0])
    q.execute(f"UPDATE {q.table('messages')} SET event=?", text)
    lease = t.claim()
    t.dead_letter(lease, "damaged")
    [letter] = t.dead_letters()
    assert letter.raw == text and lease == copy.copy(lease)
    for read in (lambda: lease.event, lambda: lease.raw, lambda: letter.event):
        with pytest.raises(ValueError, match="damaged"):
            read()


def test_the_option_is_a_boolean():
    with pytest.raises(ConfigError, match="compress must be True or False"):
        rqfast.connect(":memory:", compress="zstd")


def test_an_empty_event_is_not_taken_for_a_large_one(q):
    view = q.open()
    view.publish_many([rqfast.Message("g", one, key="k") for one in (orjson.Fragment(b""), "x" * 40_000)], atomic=True)
    assert [len(one.raw) for one in view.peek("g")] == [0, 40_002]
