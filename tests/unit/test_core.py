"""The contract of the core: no I/O, leases that behave like values, safe parsing of replies, ordered operations."""

from __future__ import annotations

import copy
import dataclasses
import math
import pickle
import re
from collections import defaultdict
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import orjson
import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from rqfast import Lease, LeaseLost, RqfastError
from rqfast._core import (
    ACK,
    DEAD,
    DEFER,
    EXTEND,
    MAX_CLAIM_SETS,
    NACK,
    UNCLAIM,
    Batch,
    Batcher,
    Claim,
    ClaimOptions,
    Operation,
    Publish,
    Settlement,
    StatementTexts,
    Transaction,
    acks_of,
    decode_reply,
    encode_program,
    make_publish,
    merge,
    result_rows,
    share_deadline,
    slot_errors,
)
from rqfast.backends.rqlite.http.replies import RETURNING
from rqfast.sql import Statements
from tests.support.selection import size

STATEMENTS = Statements(None).queue
FORBIDDEN = {
    "asyncio", "aiohttp", "time", "datetime", "socket", "ssl", "select", "threading", "concurrent", "multiprocessing",
    "subprocess", "os", "pathlib", "io", "sqlite3", "random", "uuid", "logging",
}  # fmt: skip
LIMITED = settings(
    max_examples=300, derandomize=True, deadline=None, print_blob=True, suppress_health_check=[HealthCheck.too_slow]
)


class Answer:
    """The minimum that the core needs of a future."""

    def __init__(self) -> None:
        self.value: Any = None
        self.error: BaseException | None = None
        self.is_done = False

    def done(self) -> bool:
        return self.is_done

    def set_result(self, value: Any) -> None:
        self.value, self.is_done = value, True

    def set_exception(self, error: BaseException) -> None:
        self.error, self.is_done = error, True


def waited_for(call: Operation) -> None:
    call.future = Answer()
    share_deadline(call, math.inf)


def publish(group: str, size: int = 1, *, priority: int = 0, dedup: str | None = None) -> Publish:
    """Create a publish whose event has `size` letters."""
    call = make_publish(group, "x" * size, priority=priority, dedup_id=dedup)
    waited_for(call)
    return call


def settle(group: str, seq: int, op: int = ACK, argument: float | str = 0.0) -> Settlement:
    """Create a settlement of a hand-made lease."""
    call = Settlement(Lease(seq, group, None, "~w:t"), op, argument)
    waited_for(call)
    return call


def claim(limit: int = 1, visibility: float = 30.0, min_priority: int = 0, worker: str = "w") -> Claim:
    """Create a claim that returns a list."""
    call = Claim(worker, visibility, ClaimOptions(min_priority), limit, True)
    waited_for(call)
    return call


def tied(group: str, seq: int) -> Claim:
    """Create a claim with `ack=`."""
    call = claim()
    ack = Settlement(Lease(seq, group, None, "~w:t"), ACK)
    share_deadline(ack, math.inf)
    ack.attach_claim(call)
    return call


# -- no I/O ----------------------------------------------------------------------------------------


def test_the_core_imports_nothing_that_does_io_or_tells_the_time() -> None:
    source = Path(__file__).parents[2] / "src"
    files = [source / "_core.pyx", *sorted((source / "core").rglob("*.pxi"))]
    assert len(files) > 3
    found = set()
    for file in files:
        for line in file.read_text(encoding="utf-8").splitlines():
            match = re.match(r"\s*(?:from\s+([\w.]+)\s+c?import\b|c?import\s+(.+))", line)
            if match is not None:
                found |= {name.split()[0].split(".")[0] for name in (match[1] or match[2]).split(",")}
    assert found & {"orjson", "rqfast"}, "imports are found"
    assert not found & FORBIDDEN


# -- leases ----------------------------------------------------------------------------------------

CLAIMED = {
    "seq": 7,
    "group_id": "g",
    "event": '{"secret": [1]}',
    "rank": -1,
    "headers": '{"h":"1"}',
    "published_at": 1000.5,
    "key": "order-4711",
    "attempts": 2,
    "lock_expiry": 1030.5,
    "priority": 3,
    "turn": 41,
    "expires": None,
}


def no_clock() -> float:
    return 1010.5


def claimed(decode: Callable[[str], Any] = orjson.loads) -> Lease[Any]:
    """Return a lease as a claim creates it, with every field set."""
    batcher = Batcher(10, 1 << 20)
    call = claim()
    batcher.add(call)
    batch = batcher.next_batch()
    assert batch is not None
    sent = Sent(batch)
    slots = sent.empty_slots()
    slots[sent.program.names.index(sent.claim_rows)] = [[*CLAIMED.values()]]
    slots[-1] = [["[5,null,null,null]", 1000.5, -1]]
    replies = sent.program.replies(slots)
    assert replies is not None
    batch.resolve(replies[0], 1000.5, decode, no_clock)
    lease: Lease[Any] = call.future.value[0]
    return lease


class Sent:
    """A batch and its program, with number 5 of a lane."""

    def __init__(self, batch: Batch, as_json: bool = False) -> None:
        # Each has its own texts, because they keep what a client has learned from replies.
        texts = StatementTexts(STATEMENTS, as_json)
        self.batch = batch
        self.claim_rows = "claim_heads" if as_json else "claim_select"
        self.program = merge(texts, [batch.request(texts, "lane", 5, 300.0, "holder")])

    def empty_slots(self) -> list[list[Any]]:
        return [[] for _ in self.program.names]


ATTRIBUTES = (
    "seq", "group_id", "token", "attempts", "priority", "rank", "fence", "expires_at", "published_at", "raw", "headers",
    "event", "worker_id", "key",
)  # fmt: skip


def same(one: Lease[Any], other: Lease[Any]) -> None:
    assert other is not one
    assert other == one and hash(other) == hash(one) and repr(other) == repr(one)
    assert {name: getattr(other, name) for name in ATTRIBUTES} == {name: getattr(one, name) for name in ATTRIBUTES}


def test_a_claimed_lease_has_what_the_row_says() -> None:
    lease = claimed()
    values = (7, "g", "~w:lane.5.0", 2, 3, -1, 41, 1030.5, 1000.5, '{"secret": [1]}', {"h": "1"}, {"secret": [1]}, "w")
    assert tuple(getattr(lease, name) for name in ATTRIBUTES) == (*values, "order-4711")
    assert lease.remaining() == 20.0


def test_leases_are_equal_when_seq_group_event_and_token_are() -> None:
    lease = claimed()
    by_hand: Lease[Any] = Lease(7, "g", {"secret": [1]}, "~w:lane.5.0")
    assert lease == by_hand and by_hand == lease and hash(lease) == hash(by_hand)
    for other in (
        Lease(8, "g", {"secret": [1]}, "~w:lane.5.0"),
        Lease(7, "h", {"secret": [1]}, "~w:lane.5.0"),
        Lease(7, "g", {"secret": [2]}, "~w:lane.5.0"),
        Lease(7, "g", {"secret": [1]}, ""),
        7,
        None,
    ):
        assert lease != other and other != lease
    assert len({lease, by_hand, claimed()}) == 1


def test_a_lease_prints_without_its_payload() -> None:
    lease = claimed()
    for text in (repr(lease), str(lease), f"{lease}"):
        assert "secret" not in text and "'h'" not in text
        assert "seq=7" in text and "'g'" in text


@pytest.mark.parametrize("looked_at", [False, True])
@pytest.mark.parametrize("way", [copy.copy, copy.deepcopy, *range(pickle.HIGHEST_PROTOCOL + 1)])
def test_a_copy_is_the_same_lease(way: Callable[[Any], Any] | int, looked_at: bool) -> None:
    for lease in (claimed(), Lease(7, "g", {"secret": [1]}, "~w:t")):
        if looked_at:
            assert lease.event and lease.raw and lease.headers is not None
        made = pickle.loads(pickle.dumps(lease, way)) if isinstance(way, int) else way(lease)
        same(lease, made)


def test_a_pickled_lease_was_decoded_by_its_own_decoder() -> None:
    lease = claimed(lambda text: ("decoded", text))
    assert pickle.loads(pickle.dumps(lease)).event == ("decoded", '{"secret": [1]}')


def test_a_deep_copy_shares_no_event() -> None:
    lease = claimed()
    assert lease.event
    made = copy.deepcopy(lease)
    made.event["secret"].append(2)
    assert lease.event == {"secret": [1]}


def test_a_deep_copy_shares_no_headers() -> None:
    lease = claimed()
    assert lease.headers
    copy.deepcopy(lease).headers["more"] = 2
    assert lease.headers == {"h": "1"}


def test_a_decoder_that_fails_leaves_the_lease_as_it_was() -> None:
    lease = claimed(lambda text: orjson.loads(text[1:]))
    for _ in range(2):
        with pytest.raises(orjson.JSONDecodeError):
            _ = lease.event
    assert lease.raw == '{"secret": [1]}'
    assert hash(lease) == hash(claimed())


def test_a_lease_is_a_dataclass_as_far_as_anyone_can_tell() -> None:
    lease: Any = claimed()
    assert dataclasses.is_dataclass(type(lease))
    assert [field.name for field in dataclasses.fields(lease)] == ["seq", "group_id", "event", "token"]
    assert dataclasses.asdict(lease) == {
        "seq": 7,
        "group_id": "g",
        "event": {"secret": [1]},
        "token": "~w:lane.5.0",
    }
    assert dataclasses.astuple(lease) == (7, "g", {"secret": [1]}, "~w:lane.5.0")
    changed = dataclasses.replace(lease, token="other")
    assert changed == Lease(7, "g", {"secret": [1]}, "other")
    with pytest.raises(TypeError):
        dataclasses.replace(lease, nothing=1)
    assert Lease.__match_args__ == ("seq", "group_id", "event", "token")


def test_copy_replace() -> None:
    lease = claimed()
    assert copy.replace(lease, seq=8) == Lease(8, "g", {"secret": [1]}, "~w:lane.5.0")
    assert lease.__replace__(seq=8) == Lease(8, "g", {"secret": [1]}, "~w:lane.5.0")
    assert lease.__replace__(event=1).event == 1


# -- replies ---------------------------------------------------------------------------------------


def full_batch(as_json: bool = False) -> Sent:
    """Return a batch with every kind of operation."""
    batcher = Batcher(100, 1 << 20)
    calls: list[Operation] = [settle("a", 1), settle("b", 2), settle("c", 3, NACK), settle("d", 4, DEAD, "why")]
    calls += [settle("e", 5, EXTEND, 9.0), settle("f", 6, DEFER, 9.0), settle("g", 7, UNCLAIM)]
    calls += [publish("h"), publish("i", dedup="one"), publish("j"), claim(3), claim(1, 5.0), tied("k", 8)]
    for call in calls:
        batcher.add(call)
    batch = batcher.next_batch()
    assert batch is not None and len(batch.calls()) == len(calls) and not batcher.waiting()
    return Sent(batch, as_json)


def good_slots(sent: Sent) -> list[list[Any]]:
    """Return a valid reply to this batch."""
    slots = sent.empty_slots()
    names = sent.program.names
    read = names.index(sent.claim_rows)
    slots[read] = [[*(CLAIMED | {"seq": seq, "group_id": f"q{seq}"}).values()] for seq in (20, 21)]
    slots[names.index(sent.claim_rows, read + 1)] = [[*CLAIMED.values()]]
    slots[names.index("dedup_seqs")] = [['{"1":12}']]
    slots[-1] = [["[5,30,[1],[]]", 1000.5, 0]]
    return slots


def body_of(slots: list[list[Any]]) -> bytes:
    return orjson.dumps({"results": [{"columns": ["c"], "values": rows} if rows else {} for rows in slots]})


def take_in(body: bytes, sent: Sent) -> bool:
    """Pass a reply through the core. Return True if it was accepted."""
    results, error = decode_reply(body)
    assert error is None or not results
    for at, text in slot_errors(results):
        assert 0 <= at < len(results) and isinstance(text, str)
    return sent.program.replies(result_rows(results)) is not None


def answer(slots: list[list[Any]], sent: Sent) -> None:
    replies = sent.program.replies(slots)
    assert replies is not None
    sent.batch.resolve(replies[0], 1000.5, orjson.loads, no_clock)
    for call in sent.batch.calls():
        future = call.future
        assert future is None or future.error is None or isinstance(future.error, RqfastError)


def test_a_good_reply_is_taken() -> None:
    sent = full_batch()
    slots = good_slots(sent)
    assert take_in(body_of(slots), sent)
    answer(slots, sent)
    calls = sent.batch.calls()
    assert [call.future.value for call in calls if isinstance(call, Publish)] == [31, 12, 33]
    assert [type(call.future.error) for call in calls if isinstance(call, Settlement)][:2] == [type(None), LeaseLost]


@LIMITED
@given(st.binary(max_size=200))
@example(b"")
@example(b"{}")
@example(b'{"results":[]}')
@example(b'{"results":null,"error":7}')
@example(b'{"results":[{"values":[1]}]}')
@example(b'{"results":[{"error":{"a":[1]}}]}')
@example(b"[" * 5000)
@example(b'{"results":' * 2000)
def test_random_bytes_are_garbled_and_nothing_else(body: bytes) -> None:
    with suppress(RqfastError):
        assert not take_in(body, full_batch())


@pytest.mark.slow
@LIMITED
@given(st.data())
def test_a_damaged_reply_is_garbled_or_an_answer(data: st.DataObject) -> None:
    sent = full_batch()
    body = bytearray(body_of(good_slots(sent)))
    for _ in range(data.draw(st.integers(1, 4))):
        at, upto = sorted(data.draw(st.tuples(st.integers(0, len(body)), st.integers(0, len(body)))))
        upto = min(upto, at + data.draw(st.integers(0, 8)))
        body[at:upto] = data.draw(
            st.binary(max_size=4) | st.sampled_from([b"[", b"]", b"null", b"-1", b'"', b",", b"1e9"])
        )
    resolve_if_taken(bytes(body), sent)


def resolve_if_taken(body: bytes, sent: Sent) -> None:
    try:
        is_taken = take_in(body, sent)
    except RqfastError:
        return
    if is_taken:
        answer(result_rows(decode_reply(body)[0]), sent)


values = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(1 << 62), (1 << 62) - 1)
    | st.integers(-3, 50)
    | st.floats(allow_nan=False, allow_infinity=False)
    | st.text(max_size=4)
    | st.sampled_from(["[]", "[1]", "[0,1]", "[99]", "[[1]]", '{"a":1}', "[true]", "null", "["]),
    lambda inner: st.lists(inner, max_size=6) | st.dictionaries(st.text(max_size=2), inner, max_size=2),
    max_leaves=8,
)
rows = st.lists(st.lists(values, max_size=12), max_size=4)


@pytest.mark.slow
@settings(LIMITED, max_examples=size(80, 300))
@given(st.data())
def test_rows_of_any_shape_are_garbled_or_an_answer(data: st.DataObject) -> None:
    sent = full_batch()
    slots = good_slots(sent)
    for _ in range(data.draw(st.integers(1, 3))):
        at = data.draw(st.integers(-1, len(slots) - 1))
        cells = [(row, place) for row in slots[at] for place in range(len(row))]
        if cells and at % 2:
            row, place = data.draw(st.sampled_from(cells))
            row[place] = data.draw(values)
        else:
            slots[at] = data.draw(rows)
    resolve_if_taken(orjson.dumps({"results": [{"values": one} for one in slots]}), sent)


@pytest.mark.parametrize(
    ("place", "value"),
    [
        pytest.param(0, f"[5,{1 << 63},[1],[]]", id="base"),
        (0, "[5,30,[7],[]]"),
        (0, "[5,30,null,[]]"),
        (0, "[5,30,3,[]]"),
        (0, '[5,30,[1],["0"]]'),
        (0, "[5,30,[1],[-1]]"),
        (0, "[5,30,[1],[true]]"),
        (0, "[5,30,[1],[[]]]"),
        (0, "[5,30,[1],[]"),
        (0, "[5,30,[1]]"),
        (0, '{"n":5}'),
        (0, '["5",30,[1],[]]'),
        (0, None),
        (0, 5),
        (1, "1000.5"),
        (1, None),
        (2, "0"),
        (2, 1000),
    ],
)
def test_a_bad_cell_of_the_outcome_is_garbled(place: int, value: Any) -> None:
    sent = full_batch()
    slots = good_slots(sent)
    slots[-1][0][place] = value
    with pytest.raises(RqfastError, match=r"."):
        take_in(body_of(slots), sent)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("seq", 1 << 63),
        ("seq", "7"),
        ("seq", True),
        ("group_id", None),
        ("event", 5),
        ("attempts", 1 << 40),
        ("rank", 0.5),
        ("headers", {}),
        ("published_at", "x"),
        ("key", 4711),
        ("lock_expiry", None),
        ("priority", -1),
        ("priority", "3"),
        ("turn", 1 << 63),
    ],
)
def test_a_bad_cell_of_a_lease_is_garbled(field: str, value: Any) -> None:
    sent = full_batch()
    slots = good_slots(sent)
    slots[sent.program.names.index(sent.claim_rows)][0][list(CLAIMED).index(field)] = value
    with pytest.raises(RqfastError, match="claimed row"):
        take_in(body_of(slots), sent)


@pytest.mark.parametrize(
    "value",
    [None, 5, "[1,12]", "{", '{"x":12}', '{"3":12}', '{"-1":12}', '{"1":"12"}', '{"1":1.5}', f'{{"1":{2**63}}}'],
)
def test_a_bad_cell_of_the_seqs_of_dedup_ids_is_garbled(value: Any) -> None:
    sent = full_batch()
    slots = good_slots(sent)
    slots[sent.program.names.index("dedup_seqs")][0][0] = value
    with pytest.raises(RqfastError, match="dedup id"):
        take_in(body_of(slots), sent)


def test_another_number_or_no_row_means_that_it_was_never_applied() -> None:
    sent = full_batch()
    slots = good_slots(sent)
    slots[-1][0][0] = "[6,30,[1],[]]"
    assert sent.program.replies(slots) is None
    slots[-1] = []
    assert sent.program.replies(slots) is None


@pytest.mark.parametrize("name", sorted(RETURNING & set(full_batch(as_json=True).program.names)))
def test_rows_that_the_server_kept_are_still_to_be_read(name: str) -> None:
    sent = full_batch(as_json=True)
    slots: list[Any] = good_slots(sent)
    for at, said in enumerate(sent.program.names):
        if said == name:
            slots[at] = None
    assert sent.program.replies(slots) is None


def test_a_claim_that_found_nothing_is_whole() -> None:
    sent = full_batch()
    slots = good_slots(sent)
    for at, said in enumerate(sent.program.names):
        if said == sent.claim_rows:
            slots[at] = []
    assert sent.program.replies(slots) is not None


def test_rows_that_come_in_any_order_are_sorted() -> None:
    sent = full_batch()
    slots = good_slots(sent)
    slots[sent.program.names.index(sent.claim_rows)].reverse()
    assert sent.program.replies(slots) is not None
    answer(slots, sent)
    leases = [call.future.value for call in sent.batch.calls() if isinstance(call, Claim)]
    assert [lease.seq for found in leases for lease in found or ()] == [20, 21, 7]


def test_what_is_read_again_are_plain_reads_in_the_slots_of_their_twins() -> None:
    sent = full_batch()
    statements = Statements(None).queue
    twins = {"claim_select": "claim_read", "dedup_seqs": "dedup_seqs_again", "outcome": "outcome_again"}
    reads = {slot: statement[0] for slot, statement in sent.program.reread_statements()}
    expected = {at: statements[twins[name]] for at, name in enumerate(sent.program.names) if name in twins}
    assert reads == expected
    assert all(text.startswith("SELECT ") for text in reads.values())


def test_a_program_is_one_json_document_whose_texts_are_ready_made() -> None:
    batcher = Batcher(10, 1 << 20)
    batcher.add(publish("g"))
    batch = batcher.next_batch()
    assert batch is not None
    made = Sent(batch, as_json=True).program.statements(1.0)
    plain = full_batch().program.statements(1.0)
    assert orjson.loads(encode_program(made))[0][0] == plain[0][0]


# -- batches ---------------------------------------------------------------------------------------


def batches(batcher: Batcher) -> list[list[Operation]]:
    """Return all batches. Each is finished before the next is taken."""
    found = []
    while (batch := batcher.next_batch()) is not None:
        found.append(batch.calls())
        batcher.finish(batch)
    return found


def added(batcher: Batcher, *calls: Operation) -> Batcher:
    for call in calls:
        batcher.add(call)
    return batcher


def roomy() -> Batcher:
    return Batcher(100, 1 << 20)


def test_calls_that_a_batch_keeps_in_order_go_together() -> None:
    calls = [settle("g", 1), settle("g", 2, NACK), publish("g"), publish("g"), claim()]
    assert batches(added(roomy(), *calls)) == [calls]


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (publish("g"), settle("g", 1)),
        (publish("g"), settle("g", 1, NACK)),
        (settle("g", 1, NACK), settle("g", 2)),
        (settle("g", 1, EXTEND, 5.0), settle("g", 2, NACK)),
        (settle("g", 1), settle("g", 1)),
        (settle("g", 1), settle("g", 1, NACK)),
        (settle("g", 1), settle("h", 1)),
    ],
)
def test_a_call_that_a_batch_would_invert_waits_for_the_next_one(first: Operation, second: Operation) -> None:
    other = publish("other")
    assert batches(added(roomy(), first, second, other)) in ([[first, other], [second]], [[first], [second, other]])


def test_with_a_call_that_waits_all_later_ones_of_its_group_wait() -> None:
    one, ack, two = publish("g"), settle("g", 1), publish("g")
    assert batches(added(roomy(), one, ack, two)) == [[one], [ack, two]]


def test_batches_that_come_back_go_before_later_calls() -> None:
    one, ack, two, nack = publish("g"), settle("g", 1), publish("g"), settle("g", 2, NACK)
    batcher = added(roomy(), one, ack, two)
    in_flight = list(iter(batcher.next_batch, None))
    added(batcher, nack)
    for batch in in_flight:
        batcher.put_back(batch)
    assert batches(batcher) == [[one], [ack, two], [nack]]


def test_a_batch_has_bounded_rows() -> None:
    calls = [publish(f"g{number}") for number in range(10)]
    assert [len(batch) for batch in batches(added(Batcher(4, 1 << 20), *calls))] == [4, 4, 2]
    claims = [claim(3) for _ in range(4)]
    assert [len(batch) for batch in batches(added(Batcher(4, 1 << 20), *claims))] == [2, 2]


def test_a_batch_has_bounded_bytes_and_what_is_larger_goes_alone() -> None:
    sizes = [100, 100, 900, 5000, 100, 100]
    calls = [publish(f"g{number}", size) for number, size in enumerate(sizes)]
    assert batches(added(Batcher(100, 1000), *calls)) == [calls[:2], calls[2:3], calls[3:4], calls[4:]]


def test_at_most_8_kinds_of_claims() -> None:
    calls = [claim(1, 1.0 + number) for number in range(MAX_CLAIM_SETS + 2)]
    again = claim(1, 1.0)
    first, second = batches(added(roomy(), *calls, again))
    assert MAX_CLAIM_SETS == 8
    assert set(map(id, first)) == set(map(id, [*calls[:8], again])) and second == calls[8:]


def test_a_claim_with_an_ack_waits_with_it() -> None:
    calls: list[Operation] = [claim(1, 1.0 + number) for number in range(MAX_CLAIM_SETS)]
    batcher = roomy()
    one = tied("g", 1)
    first, second = batches(added(batcher, publish("g"), one, *calls))
    assert one not in first and second == [one]
    assert one.ack is not None


def test_cancelled_calls_are_dropped() -> None:
    calls = [publish("g"), settle("h", 1), claim(), tied("i", 2), publish("j")]
    batcher = added(roomy(), *calls)
    for call in calls[:4]:
        call.future.set_result(None)
    assert batches(batcher) == [calls[4:]]
    assert batcher.waiting() == 0 and batcher.drain() == []


@pytest.mark.parametrize("with_statements", [None, 0, 1], ids=["neither", "the first", "the second"])
def test_duplicates_share_a_batch_only_without_a_transaction(with_statements: int | None) -> None:
    one, two, other = publish("a", dedup="id"), publish("b", dedup="id"), publish("c", dedup="other")
    calls: list[Any] = [one, two, other]
    if with_statements is not None:
        calls[with_statements] = Transaction([], [calls[with_statements]], [("own", ["SELECT 1"])])
    expected = [[one, two, other]] if with_statements is None else [[one, other], [two]]
    assert batches(added(roomy(), *calls)) == expected


def test_a_suppressed_publish_sets_no_priority_for_another() -> None:
    one, two = publish("g", dedup="id", priority=1), publish("g", priority=2)
    assert batches(added(roomy(), one, two)) == [[one], [two]]


def test_calls_that_expire_or_are_drained_come_out_once() -> None:
    calls = [publish("g"), settle("h", 1), tied("i", 2), publish("g")]
    batcher = added(roomy(), *calls)
    assert batcher.expire(1e9) == []
    for call in calls[:1]:
        share_deadline(call, 5.0)
    assert batcher.expire(6.0) == calls[:1]
    assert len(batcher.drain()) == 3 and batcher.waiting() == 0
    assert batches(added(batcher, *calls)) == [[calls[0], calls[1], calls[3], calls[2]]] or batcher.waiting() == 0


def test_a_claim_has_waited_as_long_as_its_ack() -> None:
    call = tied("g", 1)
    assert call.ack is not None
    share_deadline(call, -math.inf)
    share_deadline(call.ack, -math.inf)
    batcher = added(roomy(), call)
    batcher.expire(100.0, 110.0)
    batch = batcher.next_batch()
    assert batch is not None
    batch.set_deadline(120.0)
    assert call.deadline == 110.0


def test_a_publish_that_does_not_fit_is_not_overtaken() -> None:
    a1, a2, a3 = publish("x", dedup="d"), publish("g", dedup="e"), publish("a")
    x1, g1, g2 = publish("x", 600, priority=1), publish("g", 600, priority=1), publish("g")
    found = batches(added(Batcher(3, 1000), a1, a2, x1, g1, a3, g2))
    order = [call for batch in found for call in batch]
    assert order.index(g1) < order.index(g2)


# (kind, group, number): the kind decides whether number is a size, seq, visibility or operation.
KINDS = ("publish", "publish", "dedup", "ack", "ack", "nack", "tied", "claim", "cancel", "take", "take", "finish")
steps = st.lists(st.tuples(st.sampled_from(KINDS), st.sampled_from("abc"), st.integers(0, 9)), max_size=60)


class Bench:
    """A batcher under random operations. It checks each batch that a lane takes."""

    def __init__(self, lanes: int, max_rows: int, max_size: int) -> None:
        self.batcher = Batcher(max_rows, max_size, overlaps=lanes > 1)
        self.lanes = lanes
        self.flying: list[Batch] = []
        self.made: list[Operation] = []
        self.groups: defaultdict[str, list[Operation]] = defaultdict(list)
        self.done: defaultdict[str, list[Operation]] = defaultdict(list)
        self.came: list[Operation] = []

    def step(self, kind: str, group: str, number: int) -> None:
        if kind == "take":
            self.take()
        elif kind == "finish":
            self.finish()
        elif kind == "cancel":
            if number < len(self.made):
                self.made[-1 - number].future.set_result(None)
        else:
            self.add(self.call(kind, group, number))

    def call(self, kind: str, group: str, number: int) -> Operation:
        if kind == "publish":
            return publish(group, number * 40, priority=number % 2)
        if kind == "dedup":
            return publish(group, number * 40, dedup=f"id-{number % 3}")
        if kind == "claim":
            return claim(1 + number % 3, 1.0 + number)
        if kind == "tied":
            return tied(group, number)
        return settle(group, number, ACK if kind == "ack" else NACK)

    def add(self, call: Operation) -> None:
        self.made.append(call)
        for group, part in parts(call):
            self.groups[group].append(part)
        self.batcher.add(call)

    def take(self) -> None:
        if len(self.flying) == self.lanes:
            return
        batch = self.batcher.next_batch()
        if batch is None:
            return
        calls = batch.calls()
        assert not any(call.is_abandoned for call in calls), "a cancelled call was sent"
        self.check_bounds(calls)
        self.flying.append(batch)
        self.came += calls

    def check_bounds(self, calls: list[Operation]) -> None:
        settles = [call for call in calls if isinstance(call, Settlement)]
        settles += [call.ack for call in calls if isinstance(call, Claim) and call.ack is not None]
        news = [call for call in calls if isinstance(call, Publish)]
        claims = [call for call in calls if isinstance(call, Claim)]
        assert len(settles) + len(news) <= self.batcher.max_rows
        assert len(news) <= 1 or sum(call.size for call in news) <= self.batcher.max_size
        assert len({(call.visibility, call.options.min_priority) for call in claims}) <= MAX_CLAIM_SETS
        assert len({call.lease.seq for call in settles}) == len(settles)

    def finish(self) -> None:
        if not self.flying:
            return
        batch = self.flying.pop(0)
        self.batcher.finish(batch)
        taken = [part for call in batch.calls() for part in parts(call)]
        for _, part in sorted(taken, key=lambda one: kind_of(one[1])):
            self.done[group_of(part)].append(part)

    def settle_down(self) -> None:
        for _ in range(200):
            for _ in range(self.lanes):
                self.take()
            for _ in range(self.lanes):
                self.finish()
        assert self.batcher.waiting() == 0, "calls wait for ever"
        assert self.batcher.drain() == []
        came = set(map(id, self.came))
        assert len(came) == len(self.came), "a call was sent twice"
        assert all(id(call) in came or call.is_abandoned for call in self.made), "a call was lost"
        with_ids = [call for call in self.came if isinstance(call, Publish) and call.dedup_id is not None]
        for dedup_id in {call.dedup_id for call in with_ids}:
            places = [self.made.index(call) for call in with_ids if call.dedup_id == dedup_id]
            assert places == sorted(places), "a duplicate was sent before the first message with its id"
        for group, done in self.done.items():
            sent = set(map(id, done))
            wanted = [call for call in self.groups[group] if id(call) in sent]
            assert [kind_of(call) for call in done] == [kind_of(call) for call in wanted]
            assert in_order(done, wanted), f"calls of {group!r} took effect in another order"


def parts(call: Operation) -> list[tuple[str, Operation]]:
    """Return the parts of an operation that are ordered within a group."""
    if isinstance(call, Claim):
        return [] if call.ack is None else [(call.ack.lease.group_id, call.ack)]
    return [(group_of(call), call)]


def group_of(call: Operation) -> str:
    assert isinstance(call, Publish | Settlement)
    return call.group if isinstance(call, Publish) else call.lease.group_id


def kind_of(call: Operation) -> int:
    if isinstance(call, Publish):
        return 2
    assert isinstance(call, Settlement)
    return 0 if call.op == ACK else 1


def in_order(done: list[Operation], wanted: list[Operation]) -> bool:
    """Compare the order. Adjacent acks may be swapped, because they are for different leases."""
    at = 0
    while at < len(wanted):
        upto = at + 1
        while upto < len(wanted) and kind_of(wanted[at]) == kind_of(wanted[upto]) == 0:
            upto += 1
        if set(map(id, done[at:upto])) != set(map(id, wanted[at:upto])):
            return False
        at = upto
    return True


def run_steps(bench: Bench, made: list[tuple[str, str, int]]) -> None:
    for kind, group, number in made:
        bench.step(kind, group, number)
    bench.settle_down()


@pytest.mark.slow
@LIMITED
@given(steps, st.integers(1, 3), st.integers(1, 6))
def test_calls_of_a_group_take_effect_in_their_order(made: list[Any], lanes: int, max_rows: int) -> None:
    run_steps(Bench(lanes, max_rows, 1 << 20), made)


@pytest.mark.slow
@settings(LIMITED, max_examples=1000)
@given(steps, st.integers(1, 3), st.integers(1, 6))
def test_so_they_do_when_batches_are_small(made: list[Any], lanes: int, max_rows: int) -> None:
    run_steps(Bench(lanes, max_rows, 500), made)


@pytest.mark.parametrize("seqs", [(1, 2, 2), (1, 2, 1), (2, 1, 1), (2, 1, 3, 3), (0, 0), (-1, -1)], ids=str)
def test_a_batch_settles_a_seq_only_once_whatever_its_group(seqs: tuple[int, ...]) -> None:
    batcher = Batcher(10, 1 << 20)
    calls = [settle(f"g{position}", seq) for position, seq in enumerate(seqs)]
    for call in calls:
        batcher.add(call)
    assert batches(batcher) == [calls[:-1], calls[-1:]]


@pytest.mark.parametrize("value", [None, 7])
def test_acks_need_leases(value: Any) -> None:
    with pytest.raises(TypeError):
        acks_of([value])
