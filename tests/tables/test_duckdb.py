"""The results of DuckDB go in, blocking and async."""

import asyncio
import json

import duckdb
import pytest

import rqfast
from tests.tables.stored import stored


@pytest.fixture
def db():
    with duckdb.connect() as connection:
        yield connection


def blocking(source, **options):
    with rqfast.connect(":memory:") as queue:
        queue.publish_many(source, group="g", **options)
        return [message.event for message in queue.peek("a", 10_000)]


def in_task(source, **options):
    async def main():
        async with await rqfast.connect_async(":memory:") as queue:
            await queue.publish_many(source, group="g", **options)
            return [message.event for message in await queue.peek("a", 10_000)]

    return asyncio.run(main())


@pytest.mark.parametrize("publish", [blocking, in_task])
@pytest.mark.parametrize("way", ["sql", "execute"])
def test_a_query(db, publish, way):
    result = getattr(db, way)("SELECT 'a' AS g, range AS n, 1.10 AS price, DATE '9999-12-31' AS until FROM range(5000)")
    assert publish(result) == [{"g": "a", "n": n, "price": "1.10", "until": "9999-12-31"} for n in range(5000)]


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (f"'{2**128 - 1}'::UHUGEINT", str(2**128 - 1)),
        ("'12:00:00+02'::TIMETZ", "12:00:00+02"),
        ("{UHUGEINT: 1, 'UHUGEINT,': ['12:00:00-05:30'::TIMETZ]}", {"UHUGEINT": 1, "UHUGEINT,": ["12:00:00-05:30"]}),
        ("NULL::TIMETZ", None),
    ],
)
def test_values_that_arrow_would_change(db, value, expected):
    result = db.sql(f'SELECT 1 AS g, {value} AS "a "".b", range AS n FROM range(3) ORDER BY n DESC')
    assert [json.loads(raw) for _, raw in stored(result, group="g")] == [
        {"g": 1, 'a ".b': expected, "n": n} for n in (2, 1, 0)
    ]


@pytest.mark.parametrize("publish", [blocking, in_task])
@pytest.mark.parametrize("atomic", [False, True])
@pytest.mark.parametrize("columns", ["'a' AS g, INTERVAL 1 DAY AS v", "chr(0) AS g", "'a' AS g, 1 AS v, 2 AS v"])
def test_the_connection_works_while_an_error_is_handled(db, publish, atomic, columns):
    with pytest.raises((rqfast.RqfastError, TypeError)) as caught:
        publish(db.sql(f"SELECT {columns} FROM range(10)"), atomic=atomic)
    assert db.sql("SELECT 1").fetchall() == [(1,)], caught.value
