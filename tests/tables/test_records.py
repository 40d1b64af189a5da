"""`publish_many(group=)` takes cursors and records of each kind."""

import asyncio
import enum
import json
import sqlite3
from collections import namedtuple
from contextlib import closing
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from types import MappingProxyType
from uuid import UUID

import aiosqlite
import msgspec
import numpy as np
import pandas as pd
import pydantic
import pytest

import rqfast
from tests.tables.stored import refusal, stored

QUERY = "SELECT 7 AS customer, 'x' AS note UNION ALL SELECT 8, NULL"
ROWS = [{"customer": 7, "note": "x"}, {"customer": 8, "note": None}]
EXPECTED = [("7", '{"customer":7,"note":"x"}'), ("8", '{"customer":8,"note":null}')]


@dataclass(slots=True)
class Order:
    customer: int
    note: str | None

    @property
    def shop(self):
        return f"shop-{self.customer}"


class Model(pydantic.BaseModel):
    customer: int
    note: str | None


class Struct(msgspec.Struct):
    customer: int
    note: str | None


Pair = namedtuple("Pair", "customer note")


@pytest.fixture
def connection():
    with closing(sqlite3.connect(":memory:", detect_types=sqlite3.PARSE_COLNAMES)) as connection:
        yield connection


@pytest.mark.parametrize("kind", [dict, lambda **row: MappingProxyType(row), Pair, Order, Model, Struct])
def test_records(kind):
    assert stored((kind(**row) for row in ROWS), group="customer") == EXPECTED
    assert "row 0: group= names the field 'id', but the row has 'customer', 'note'" in refusal(
        [kind(**ROWS[0])], group="id"
    )
    row = pydantic.create_model("Row", customer=(int, ...), note=(float, ...)) if kind is Model else kind
    assert "row 0: event cannot be stored as JSON: there is an infinite number in the field 'note'" in refusal(
        [row(customer=7, note=float("inf"))], group="customer"
    )


def test_a_function_gets_the_record_and_a_name_can_be_a_property():
    assert stored([Order(7, "x")], group="shop") == stored([Order(7, "x")], group=lambda order: order.shop)
    assert stored([(7, "x"), b"[8]"], group=len) == [("2", '[7,"x"]'), ("3", "[8]")]


@pytest.mark.parametrize("factory", [None, sqlite3.Row, lambda cursor, row: Order(*row)])
def test_a_cursor(connection, factory):
    connection.row_factory = factory
    assert stored(connection.execute(QUERY), group="customer") == EXPECTED
    if factory:
        assert stored(connection.execute(QUERY).fetchall(), group="customer") == EXPECTED


def test_a_function_gets_a_whole_float_of_a_cursor_as_it_does_from_a_frame(connection):
    cursor = connection.execute("SELECT 7.0 AS id UNION ALL SELECT 7")
    assert stored(cursor, group=lambda row: f"c-{row['id']}") == [("c-7", '{"id":7.0}'), ("c-7", '{"id":7}')]


@pytest.mark.parametrize(
    ("column", "value", "cause"),
    [("note", "x'00'", "bytes in the field 'note'"), ("note", "9e999", "infinite"), ("g", "NULL", "a missing")],
)
def test_a_cursor_stores_the_rows_before_a_bad_one(connection, column, value, cause):
    cells = {"g": "n % 3", "note": "n"} | {column: f"iif(n = 1500, {value}, n % 3)"}
    numbers = "WITH RECURSIVE c(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM c LIMIT 2500)"
    cursor = connection.execute(f"{numbers} SELECT {cells['g']} AS g, {cells['note']} AS note FROM c")
    error = refusal(cursor, 1500, group="g")
    assert "row 1500: " in error and cause in error


def test_a_cursor_without_a_group_has_groups_and_events(connection):
    assert stored(connection.execute("SELECT 'a', 1")) == [("a", "1")]


def test_a_cursor_needs_a_query_but_no_rows(connection):
    assert "the cursor has no result; run its SELECT" in refusal(connection.cursor(), group="g")
    assert stored(connection.execute("SELECT 1 AS g WHERE 0"), group="g") == []


def forms_of(connection, row, monkeypatch):
    """Return one row as each kind of input. Converters give the cursors its objects, as other drivers have them."""
    monkeypatch.setitem(sqlite3.converters, "OBJECT", lambda name: row[name.decode()])
    query = "SELECT " + ", ".join(f"'{name}' AS `{name} [object]`" for name in row)
    named = connection.cursor()
    named.row_factory = sqlite3.Row
    records = [[row], [MappingProxyType(row)], [namedtuple("Row", row)(**row)]]
    return [*records, pd.DataFrame([row]), connection.execute(query), named.execute(query)]


@pytest.mark.parametrize("encode", [None, lambda event: json.dumps(event, separators=(",", ":"))])
def test_each_form_of_a_row_gives_the_same_event(connection, encode, monkeypatch):
    row = {"g": 7, "at": datetime(2026, 3, 1, 10), "price": Decimal("1.10"), "gap": float("nan"), "text": "NaN"}
    row |= {"sum": Decimal("NaN"), "sums": [Decimal("NaN"), pd.NaT, np.float32("0.1")]}
    event = (
        '{"g":7,"at":"2026-03-01T10:00:00","price":"1.10","gap":null,"text":"NaN","sum":null,"sums":[null,null,0.1]}'
    )
    with rqfast.connect(":memory:", encode=encode) as queue:
        for form in forms_of(connection, row, monkeypatch):
            queue.publish_many(form, group="g")
        assert [message.raw for message in queue.peek("7")] == [event] * 6


def test_a_function_gets_none_for_the_nan_of_a_decimal(connection, monkeypatch):
    cursor = forms_of(connection, {"g": Decimal("NaN")}, monkeypatch)[4]
    assert stored(cursor, group=lambda row: f"c-{row['g']}") == [("c-None", '{"g":null}')]


def test_the_option_encode_gets_typed_rows_and_unknown_values_as_they_are():
    rows, seen = [Order(7, "x"), Model(**ROWS[0]), Struct(7, "x"), {"customer": 7, "took": np.timedelta64(5, "s")}], []
    with rqfast.connect(":memory:", encode=lambda event: seen.append(event) or "{}") as queue:
        queue.publish_many(rows, group="customer")
    assert seen == rows


def test_an_error_blames_the_result_of_encode():
    with rqfast.connect(":memory:", encode=json.dumps) as queue, pytest.raises(rqfast.PublishIncomplete) as caught:
        queue.publish_many([{"g": 7, "size": float("inf")}], group="g")
    assert "the encoded event must be JSON text" in str(caught.value)


def test_a_join_does_not_lose_a_column(connection):
    query = "SELECT 1 AS g, 2 AS id, 3 AS id"
    assert "'id' occurs twice" in refusal(connection.execute(query), group="g")
    connection.row_factory = sqlite3.Row
    assert "row 0: each column must have its own name" in refusal(connection.execute(query).fetchall(), group="g")


def test_a_cursor_is_read_while_its_rows_are_stored(connection):
    read, ahead = [], []
    connection.create_function("noted", 1, lambda n: read.append(n) or n)
    query = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c LIMIT 30000) SELECT noted(n) AS g FROM c"
    with rqfast.connect(":memory:", max_in_flight=2000, max_batch=1000) as queue:
        queue.publish_many(connection.execute(query), group="g", progress=lambda done: ahead.append(len(read) - done))
    assert len(read) == 30_000 and max(ahead) <= 3001


@pytest.mark.parametrize("atomic", [False, True])
def test_async_sources(atomic):
    async def frames():
        for row in ROWS:
            yield pd.DataFrame([row])

    async def main():
        async with rqfast.connect_async(":memory:") as queue, aiosqlite.connect(":memory:") as connection:
            for source in (await connection.execute(QUERY), frames(), ROWS):
                await queue.publish_many(source, group="customer", atomic=atomic)
            return [(group, one.raw) for group in "78" for one in await queue.peek(group)]

    assert asyncio.run(main()) == sorted(EXPECTED * 3)


Region = enum.Enum("Region", {"NORTH": "north", "SOUTH": 2})


@pytest.mark.parametrize(
    ("value", "group"),
    [
        *((seven, "7") for seven in (7, 7.0, np.int8(7), np.float32(7), np.float64(7), Decimal("7.00"), np.str_("7"))),
        *((text, text) for text in ("7.0", " 007 ", "nan")),
        (-(10**30), str(-(10**30))),
        (0, "0"),
        (Decimal("1E+3"), "1000"),
        (UUID(int=7), str(UUID(int=7))),
        (Region.NORTH, "north"),
        (Region.SOUTH, "2"),
    ],
)
def test_names_of_groups(value, group):
    assert stored([{"g": value}], group="g")[0][0] == stored([1], group=lambda _: value)[0][0] == group


@pytest.mark.parametrize(
    ("value", "cause"),
    [
        *((gap, "a missing or empty value") for gap in (None, "", np.nan, pd.NA, pd.NaT, Decimal("NaN"))),
        (7.5, "a float that is no whole number"),
        (float("inf"), "a float that is no whole number"),
        (float(2**53 + 1), "a float that may have lost digits"),
        (np.float32(2**24 + 1), "a float that may have lost digits"),
        (Decimal("7.5"), "a Decimal that is no whole number"),
        (Decimal("1e999999"), "more than 1,024 digits"),
        (True, "got bool"),
        (date(2026, 1, 1), "got date"),
        ("x" * 2000, "1 to 1,024 bytes"),
    ],
)
@pytest.mark.parametrize("argument", ["group", "dedup_id"])
def test_values_that_are_no_names(value, cause, argument):
    text = refusal([{"g": 1, "v": 1}, {"g": 1, "v": value}], stored_before=1, **{"group": "g", argument: "v"})
    assert f"row 1: in the field 'v', {argument} must" in text and cause in text


def test_other_bad_rows():
    assert "row 1: the function of key= raised KeyError('k')" in refusal(
        [{"g": 1, "k": 1}, {"g": 1}], stored_before=1, group="g", key=lambda row: row["k"]
    )
    assert "row 0: a row must have named fields" in refusal([("a", 1)], group="count")
    assert "row 0: a Message has its own group" in refusal([rqfast.Message("a", 1)], group="group_id")
    assert "row 0: event cannot be stored as JSON: Type is not JSON serializable: set in the field 'a[1].b'" in refusal(
        [{"g": 1, "a": [0, {"b": {1}}]}], group="g"
    )


@pytest.mark.parametrize(
    ("source", "options", "error", "text"),
    [
        (ROWS, {"key": "note"}, rqfast.InvalidMessage, "need group="),
        (ROWS, {"group": ["a", "b"]}, TypeError, "group must be the name of a field or a function, got list"),
        ("orders.parquet", {"group": "g"}, TypeError, "open the file first"),
        ({"g": [1, 2]}, {"group": "g"}, TypeError, "a frame, a cursor or an iterable of rows, got dict"),
    ],
)
def test_wrong_arguments(source, options, error, text):
    with pytest.raises(error, match=text):
        stored(source, **options)


def test_publish_takes_rows(connection):
    connection.row_factory = sqlite3.Row
    rows = [connection.execute(QUERY).fetchone(), Pair(7, "x"), MappingProxyType(ROWS[0])]
    assert [raw for _, raw in stored(("a", row) for row in rows)] == [EXPECTED[0][1]] * 3
    assert stored([("a", [Pair(2**70, Order(-(2**70), None))])])[0][1] == (
        f'[{{"customer":{2**70},"note":{{"customer":-{2**70},"note":null}}}}]'
    )
