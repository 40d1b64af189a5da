"""The core reads and writes some JSON itself. It must agree with orjson, also on damaged text."""

from __future__ import annotations

import random
from typing import Any

import orjson
import pytest

from rqfast import Lease, _core
from rqfast.errors import MalformedReply
from rqfast.sql import Statements

STATEMENTS = Statements(None).queue
TEXTS = {as_json: _core.StatementTexts(STATEMENTS, as_json) for as_json in (False, True)}
NOW, VISIBILITY = 1000.5, 30.0
# The special characters, their neighbours, and characters with such a byte plus 128.
LETTERS = '"\\\n\t\x01\x1f !#[],/\x7f\x80\xa2\u071c\u2028é語😀'
LIMITS = [0, 1, 10, 1000, 1 << 31, 10**17, 10**18, 1 << 63, 1 << 64, 10**30]
INTEGERS = [sign * limit + step for limit in LIMITS for sign in (1, -1) for step in (-1, 0, 1)]
PIECES = [
    *LETTERS, *map(str, INTEGERS), "", "\0", "\ud800", "-", "-0", "01", "1.5", "1.", "1e3", "1e999", "9" * 400, "null",
    " null ", "nul", "true", "NaN", "[]", "{}", '""', '"\\u00e9"', '"\\ud800"', '"\\ud83d\\ude00"',
    '"\\x"', '"\\u0000"',
]  # fmt: skip

each_seed = pytest.mark.parametrize("seed", range(4))
each_form = pytest.mark.parametrize("as_json", [False, True], ids=["file", "http"])


def json_of(value: Any) -> str:
    return orjson.dumps(value).decode()


def random_text(dice: random.Random, size: int) -> str:
    share = dice.choice([0, 0.05, 0.3, 1])
    return "".join(dice.choice(LETTERS if dice.random() < share else "abc019") for _ in range(size))


def request_of(calls: list[Any], as_json: bool = False) -> tuple[_core.Batch, _core.Program]:
    batcher = _core.Batcher(1000, 1 << 26)
    for call in calls:
        batcher.add(call)
    batch = batcher.next_batch()
    assert batch is not None and not batcher.waiting()
    return batch, _core.merge(TEXTS[as_json], [batch.request(TEXTS[as_json], "lane", 5, 300.0, "holder")])


def parameters_of(calls: list[Any], as_json: bool) -> list[Any]:
    body = _core.encode_program(request_of(calls, as_json)[1].statements(NOW))
    assert orjson.dumps(orjson.loads(body)) == body
    return [value for _, *values in orjson.loads(body) for value in values]


@each_seed
@each_form
def test_publishes_are_written_as_orjson_writes_them(seed: int, as_json: bool) -> None:
    dice = random.Random(seed)
    # The writer reserves its room for 4,096 bytes at a time.
    for size in [*range(200), *range(4080, 4112)]:
        rows = [(random_text(dice, dice.randint(1, 40)), random_text(dice, size)) for _ in range(dice.randint(1, 2))]
        expected = ",".join(f"{json_of(group)}:{json_of(json_of(event))}" for group, event in rows)
        assert f"{{{expected}}}" in parameters_of([_core.make_publish(*row) for row in rows], as_json)


@each_form
def test_each_character_is_escaped_at_each_position(as_json: bool) -> None:
    for letter in map(chr, range(1, 256)):
        groups = [letter * 512, *("a" * before + letter + "b" * (26 - before) for before in range(27))]
        events = dict.fromkeys(groups, "1")
        assert json_of(events) in parameters_of([_core.make_publish(group, 1) for group in events], as_json)


@each_seed
@each_form
def test_acks_are_written_as_orjson_writes_them(seed: int, as_json: bool) -> None:
    dice = random.Random(seed)
    numbers = sorted({number for number in INTEGERS if -(1 << 63) <= number < 1 << 63})
    for _ in range(100):
        names = ["", "\0" * 5000, *(random_text(dice, dice.randrange(40)) for _ in range(6))]
        seqs = dice.sample(numbers, dice.randint(1, 20))
        leases = [Lease(seq, dice.choice(names), None, dice.choice(names)) for seq in seqs]
        tokens: dict[str, dict[str, str]] = {}
        for lease in leases:
            tokens.setdefault(lease.token, {})[str(lease.seq)] = lease.group_id
        parameters = parameters_of(_core.acks_of(leases), as_json)
        for expected in (seqs, tokens, {lease.group_id: 0 for lease in leases}):
            assert json_of(expected) in parameters


def read(row: list[Any]) -> list[Any] | None:
    """Return the fields of the lease that a claim makes of a row, or None if the core refuses it."""
    call = _core.Claim("w", VISIBILITY, _core.ClaimOptions(), 1, False)
    call.future = _core.ResultSlot()
    batch, program = request_of([call])
    slots: list[Any] = [[row] if name == "claim_select" else [] for name in program.names]
    slots[-1] = [["[5,null,null,null]", NOW, -1]]
    try:
        replies = program.replies(slots)
    except MalformedReply:
        return None
    assert replies is not None
    [[[*for_hub, priority, turn, expires]]] = replies[0].claimed
    batch.resolve(replies[0], NOW, _core.load_json, lambda: NOW)
    lease = call.future.result()
    return [lease.__reduce__(), _core.may_expire(lease), for_hub, priority or 0, turn or 0, float(expires or 0)]


def read_with_orjson(small: Any, event: Any, published_at: Any) -> list[Any] | None:
    """The same for a row with a column for each field, which is what a client reads after a lost reply."""
    try:
        seq, group, rank, headers, key, attempts, expires, priority, turn = orjson.loads(small)
    except ValueError, TypeError:
        return None
    return read(
        [seq, group, event, rank, headers, published_at, key, attempts, NOW + VISIBILITY, priority, turn, expires]
    )


def random_fields(dice: random.Random) -> list[str]:
    seq, rank, turn = (dice.getrandbits(dice.randrange(64)) * dice.choice([1, 1, -1]) for _ in range(3))
    group, text = random_text(dice, dice.randrange(40)), random_text(dice, dice.randrange(20))
    headers, key, expires = (dice.choice([None, value]) for value in (json_of({"h": text}), text, dice.random() * 2e9))
    return list(map(json_of, [seq, group, rank, headers, key, dice.randint(1, 2), expires, dice.randrange(5), turn]))


def is_accepted(*row: Any) -> bool:
    found = read(list(row))
    assert found == read_with_orjson(*row), row
    return found is not None


@each_seed
def test_a_claimed_row_is_read_as_orjson_reads_it(seed: int) -> None:
    dice = random.Random(seed)
    for _ in range(300):
        space = dice.choice(["", "", " ", "\r\n\t"])
        small = space.join(["", "[", f"{space},{space}".join(random_fields(dice)), "]", ""])
        assert is_accepted(small, "{}", dice.choice([None, 7, 7.5]))


@each_seed
def test_a_damaged_row_is_read_or_refused_as_with_orjson(seed: int) -> None:
    dice, verdicts = random.Random(seed), set()
    for _ in range(2000):
        small = f"[{','.join(random_fields(dice))}]"
        for _ in range(dice.randint(1, 2)):
            at = dice.randint(0, len(small))
            small = small[:at] + dice.choice(dice.choice([PIECES, '",]\\ 0'])) + small[at + dice.randrange(3) :]
        verdicts.add(is_accepted(small, "{}", NOW))
    assert verdicts == {True, False}


@pytest.mark.parametrize("position", range(9))
def test_each_field_of_a_row_is_checked(position: int) -> None:
    fields, verdicts = random_fields(random.Random(position)), set()
    for piece in PIECES:
        fields[position] = piece
        verdicts.add(is_accepted(f"[{','.join(fields)}]", "{}", NOW))
    assert verdicts == {True, False}


@each_seed
def test_a_truncated_row_or_a_wrong_column_is_refused(seed: int) -> None:
    small = f"[{','.join(random_fields(random.Random(seed)))}]"
    assert not any(is_accepted(small[:size], "{}", NOW) for size in range(len(small)))
    assert not any(is_accepted(wrong, "{}", NOW) or is_accepted(small, wrong, NOW) for wrong in (None, 5, True, []))
    assert not any(is_accepted(small, "{}", wrong) for wrong in ("5", True, []))
