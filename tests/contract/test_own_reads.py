"""`Database` returns and stores the same values on each backend. The expected ones come from Python's sqlite3."""

import random
import sqlite3
import struct
from contextlib import closing

import pytest

import rqfast
from tests.support.views import BlockingView

TYPES = ["", "BLOB", "BYTEA", "TEXT", "VARCHAR(9)", "JSON", "DATE", "DATETIME", "TIMESTAMP", "BOOLEAN", "INT", "REAL"]
VALUES = [
    None, 0, 1, 2, -1, 1_700_000_000_123, 2**53 + 1, 2**63 - 1, -(2**63), 0.0, 1.0, 0.1 + 0.2, 1e20, 1e21, 5e-324,
    "", "7", "/wBh", "[1]", "31.01.2026", "2026-03-01", "2026-03-01 09:30:00", "2026-03-01T09:30:00.500+02:00",
    "x'00ff'", " X'' \n", "a\0b", "<é\ufffd😀>", b"", b"text", b"\x89PNG\xff\0",
]  # fmt: skip
ORDERS = """
CREATE TABLE {t}(id INTEGER, price REAL, name TEXT COLLATE NOCASE, photo BLOB, now DATE, paid BOOLEAN);
INSERT INTO {t} VALUES(2,2,'b',x'ff00','2020-01-02',1),(1,1.5,'a',NULL,'2021-01-02',0),(3,NULL,'C',x'',NULL,NULL)
"""
QUERIES = [
    "SELECT * FROM {t} ORDER BY name DESC",
    "select id, id, name AS id from {t} order by 1 desc limit 2 offset 1; -- the end",
    "SELECT DISTINCT paid FROM {t} ORDER BY paid",
    "SELECT * FROM {t} WHERE 0",
    "SELECT coalesce(photo, x'fe'), substr(photo, 1, 1), date(now), round(price) FROM {t} ORDER BY id",
    "SELECT max(photo), sum(price), total(id), count(*) FROM {t}",
    "SELECT a.now, b.paid, (SELECT now FROM {t} WHERE id = 1) FROM {t} a LEFT JOIN {t} b ON b.id = a.id + 1 ORDER BY 1",
    "SELECT name, sum(price) OVER (ORDER BY id DESC) FROM {t} ORDER BY id DESC",
    "SELECT price FROM {t} UNION ALL SELECT count(*) FROM {t}",
    "SELECT name, price FROM {t} UNION SELECT photo, id FROM {t} EXCEPT SELECT 'a', 1.5 ORDER BY name DESC, 2",
    "SELECT ' union ', (SELECT 1 UNION SELECT 1), 'explain returning '",
    "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM c) SELECT n, n / 1.0 FROM c LIMIT 3",
    "VALUES(NULL, 1), (x'ff', 1.0)",
    "SELECT 9e999, -9e999",
    "SELECT 'a' || char(0) || 'b', '<é😀>', '', NULL",
]


class Twins:
    """A `Database`, and a connection of sqlite3 that gets the same statements. `{t}` is a table."""

    def __init__(self, q, reference):
        self.table = q.table("messages") + "_own"
        self.queue = q.open()
        is_async = isinstance(self.queue, BlockingView)
        self.database = BlockingView(rqfast.Database(self.queue.transport)) if is_async else rqfast.Database(self.queue)
        self.reference = reference

    def execute(self, sql, *parameters):
        sql = sql.format(t=self.table)
        self.database.execute(sql, *parameters)
        self.reference.execute(sql, parameters) if parameters else self.reference.executescript(sql)

    def compare(self, sql, *parameters):
        sql = sql.format(t=self.table)
        expected = list(map(list, self.reference.execute(sql, parameters)))
        # The text also tells 1 from 1.0 and True.
        assert repr(self.database.query(sql, *parameters)) == repr(expected), sql


@pytest.fixture
def twins(q):
    with closing(sqlite3.connect(":memory:")) as reference:
        both = Twins(q, reference)
        yield both
        both.execute("DROP TABLE IF EXISTS {t}")


def test_each_value_in_each_declared_type(twins):
    twins.execute(f"CREATE TABLE {{t}}({','.join(f'c{at} {kind}' for at, kind in enumerate(TYPES))})")
    # How SQLite writes a float as text depends on its version.
    rows = [
        [None if type(one) is float and kind.startswith(("TEXT", "VAR")) else one for kind in TYPES] for one in VALUES
    ]
    places = ",".join([f"({','.join('?' * len(TYPES))})"] * len(rows))
    twins.execute(f"INSERT INTO {{t}} VALUES{places}", *[value for row in rows for value in row])
    twins.compare("SELECT * FROM {t} ORDER BY rowid")
    # rqlite takes the type of an expression from the first row.
    twins.compare("SELECT coalesce(c0, c1) FROM {t} ORDER BY rowid DESC")


def test_parameters_come_back(twins):
    dice = random.Random(1)
    floats = [struct.unpack(">d", dice.randrange(0x7FF << 52).to_bytes(8))[0] for _ in range(500)]
    twins.compare(f"VALUES{','.join(['(?)'] * (len(VALUES) + len(floats)))}", *VALUES, *floats)
    twins.compare("SELECT ? > 5", " x''")


def test_forms_of_queries(twins):
    twins.execute(ORDERS)
    for sql in QUERIES:
        twins.compare(sql)
    assert "SCAN" in twins.database.query(f"EXPLAIN QUERY PLAN SELECT * FROM {twins.table}")[0][-1]


def test_a_table_can_get_and_lose_columns(twins):
    twins.execute(ORDERS)
    for change in ("ADD COLUMN more DEFAULT 1.0", "DROP COLUMN photo", "DROP COLUMN more"):
        twins.execute(f"ALTER TABLE {{t}} {change}")
        twins.compare("SELECT * FROM {t} ORDER BY id")


def test_each_value_is_computed_once(twins):
    twins.execute(ORDERS)
    rows = twins.database.query(
        f"SELECT iif(random() > 0, 1, 'a') FROM {twins.table} a, {twins.table}, {twins.table} b"
    )
    assert len(rows) == 27 and {value for [value] in rows} <= {1, "a"}


@pytest.mark.parametrize("sql", ["SELECT CAST(x'61ff' AS TEXT)", "SELECT 1 UNION SELECT 1, 2", "SELECT 1, ("])
def test_what_a_file_refuses_is_refused(twins, sql):
    with pytest.raises(rqfast.StatementError):
        twins.database.query(sql)


def test_a_write_with_a_date_function_is_not_rewritten(twins):
    twins.execute(ORDERS)
    twins.execute("UPDATE {t} SET name = date(now) WHERE id IN (SELECT id FROM {t} ORDER BY id LIMIT 0, 2)")
    twins.execute("DELETE FROM {t} WHERE date(now) LIKE ? ESCAPE '!'", "2021%")
    twins.compare("SELECT * FROM {t} ORDER BY id")
