"""Backups of databases whose users wrote SQL that Python's SQLite lacks."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

from tests.cli.backups import DAMAGE, backup, events, publish, restore
from tests.support.cluster import Cluster, ServerError
from tests.support.command import call

ROWS = "INSERT INTO t(a) VALUES('2024-01-01 10:00:00.5'),('2025-01-01 10:00:00.5')"
# Each of these needs SQLite 3.42 to 3.48. The first word is what an older one cannot check.
NEWER = {
    "view": ["CREATE TABLE t(a)", "CREATE VIEW v AS SELECT group_concat(a ORDER BY a) FROM t"],
    "trigger": ["CREATE TABLE t(a)", "CREATE TRIGGER r AFTER INSERT ON t BEGIN SELECT 1_000; SELECT ';'; END"],
    "index": ["CREATE TABLE t(a)", "CREATE INDEX i ON t(a) WHERE length(a)<1_000"],
    "table": ["CREATE TABLE t(a PRIMARY KEY, b UNIQUE CHECK(b<1_000)) WITHOUT ROWID", "CREATE INDEX i ON t(b,a)"],
    "table with a new function": ["CREATE TABLE t(a)", "CREATE INDEX i ON t(octet_length(a))"],
    "table with a generated column": ["CREATE TABLE t(a, b AS (concat(a,1)) NOT NULL UNIQUE)"],
    "table with new arguments": ["CREATE TABLE t(a, b AS (iif(a,1)))"],
    "table with new results": ["CREATE TABLE t(a)", "CREATE INDEX i ON t(unixepoch(a,'subsec'))"],
}


def write_as(version: int, file: str, *statements: str) -> None:
    """Change a file or its stored SQL, as another version of SQLite would."""
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        db.execute("PRAGMA writable_schema=ON")
        for statement in statements:
            db.execute(statement)
    data = Path(file).read_bytes()
    Path(file).write_bytes(data[:96] + version.to_bytes(4) + data[100:])


def future_sql(name: str) -> str:
    return f"UPDATE sqlite_master SET sql=sql||' ! new syntax' WHERE name='{name}'"


def is_intact(cluster: Cluster) -> bool:
    try:
        return cluster.query("SELECT * FROM pragma_integrity_check") == [("ok",)]
    except ServerError as error:
        if "not authorized" not in str(error):
            raise
    # From v10.11.2, rqlite refuses that query. A backup checks all that Python's SQLite understands.
    return backup(cluster.url, "checked.db").status == 0


@pytest.mark.cluster("one node")
def test_a_cluster_with_newer_sql_is_saved_and_restored() -> None:
    with Cluster(1) as cluster:
        publish(cluster.url, 1)
        assert backup(cluster.url, "plain.db").ok
        for case, statements in NEWER.items():
            cluster.execute_many([[text] for text in (*statements, "CREATE VIRTUAL TABLE f USING fts5(a)", ROWS)])
            schema = cluster.query("SELECT sql FROM sqlite_master ORDER BY name")
            said = backup(cluster.url).ok.out
            if sqlite3.sqlite_version_info < (3, 42):
                assert f"could not check {case.split()[0]} " in " ".join(said.split()), case
            assert restore(cluster.url).ok and restore(cluster.url, "plain.db").ok and restore(cluster.url).ok
            assert cluster.query("SELECT sql FROM sqlite_master ORDER BY name") == schema
            assert cluster.query("SELECT count(*) FROM t") == [(2,)]
            assert is_intact(cluster)

            publish("q.db", 1)
            done = restore("q.db")
            assert done.status == 0 or (case != "view" and "use a Python with a newer SQLite" in done.err)
            assert events("q.db") == [1]
            os.remove("q.db")
            assert restore(cluster.url, "plain.db").ok


@pytest.fixture(params=["defensive", "always defensive"])
def apples_sqlite(request, monkeypatch):
    """Imitate the SQLite of macOS, which opens each connection in defensive mode."""
    connect, can_set = sqlite3.connect, request.param == "defensive"

    def ignore_pragma(action, name, *_):
        return sqlite3.SQLITE_IGNORE if (action, name) == (sqlite3.SQLITE_PRAGMA, "writable_schema") else 0

    def defensive(*arguments, **options):
        db = connect(*arguments, **options)
        db.setconfig(sqlite3.SQLITE_DBCONFIG_DEFENSIVE) if can_set else db.set_authorizer(ignore_pragma)
        return db

    monkeypatch.setattr(sqlite3, "connect", defensive)


@pytest.mark.parametrize(
    "own",
    [
        "CREATE TABLE t(a); CREATE INDEX i ON t(a COLLATE natural_order)",
        "CREATE TABLE t(a COLLATE natural_order PRIMARY KEY) WITHOUT ROWID",
        "CREATE TABLE t(a, b AS (twice(a)) NOT NULL); CREATE INDEX i ON t(twice(a) COLLATE natural_order)",
    ],
)
def test_apples_sqlite_saves_own_collations_and_finds_damage(apples_sqlite, own):
    with closing(sqlite3.connect("new.db")) as db:
        db.create_collation("natural_order", lambda a, b: (a < b) - (a > b))
        db.create_function("twice", 1, lambda a: a * 2, deterministic=True)
        db.executescript(f"{own}; {ROWS}")
    size = os.path.getsize("new.db")
    publish("new.db", "saved")
    assert call("backup", "backup.db", "--url", "new.db", "--json").ok.json[0]["unchecked"] == ["t"]
    assert restore("q.db").ok and events("q.db") == ["saved"]

    whole = Path("new.db").read_bytes()
    pages = [whole[:at] + b"\xff" * 4096 + whole[at + 4096 :] for at in range(4096, size + 3 * 4096, 4096)]
    for data in (*pages, *(damage(whole) for damage in DAMAGE.values())):
        Path("new.db").write_bytes(data)
        assert backup("new.db").status == 1


def test_a_file_gets_everything_but_the_views_that_would_make_it_unusable() -> None:
    publish("new.db", "saved")
    write_as(9_000_000, "new.db", "CREATE VIEW v AS SELECT 1", "CREATE VIEW old AS SELECT 2", future_sql("v"))
    assert call("backup", "backup.db", "--url", "new.db", "--json").ok.json[0]["unchecked"] == ["v"]
    assert "only in the backup: v." in " ".join(restore("q.db").ok.out.split())
    assert call("restore", "backup.db", "--url", "new.db", "--yes", "--json").ok.json[0]["left_out"] == ["v"]
    assert events("q.db") == events("new.db") == ["saved"]
    with closing(sqlite3.connect("q.db")) as db:
        assert db.execute("SELECT * FROM old").fetchall() == [(2,)]


@pytest.mark.parametrize("auto_vacuum", ["NONE", "INCREMENTAL"])
@pytest.mark.parametrize("name", ["t", "i", "r"])
def test_pages_are_checked_even_if_their_sql_is_unknown(name: str, auto_vacuum: str) -> None:
    trigger = "CREATE TRIGGER r AFTER DELETE ON t BEGIN SELECT 1; END"
    own = (f"PRAGMA auto_vacuum={auto_vacuum}", "CREATE TABLE t(a UNIQUE)", "CREATE INDEX i ON t(a)", ROWS, trigger)
    write_as(
        9_000_000, "new.db", *own, "UPDATE sqlite_master SET sql=replace(sql,'(a','(a ! ') WHERE name='" + name + "'"
    )
    write_as(9_000_000, "new.db", f"UPDATE sqlite_master SET sql=replace(sql,'1;','1 !;') WHERE name='{name}'")
    assert backup("new.db").ok
    saved, whole = Path("backup.db").read_bytes(), Path("new.db").read_bytes()

    publish("q.db", "live")
    done = restore("q.db")
    assert done.status == 1 and f" {name} (" in done.err and "newer SQLite" in done.err
    assert events("q.db") == ["live"]

    pages = [whole[:at] + b"\xff" * 4096 + whole[at + 4096 :] for at in range(4096, len(whole), 4096)]
    for data in (*pages, whole[:-4096], *(damage(whole) for damage in DAMAGE.values())):
        Path("new.db").write_bytes(data)
        assert backup("new.db").status == 1
    assert Path("backup.db").read_bytes() == saved


@pytest.mark.parametrize(
    ("version", "change"),
    [
        (3_038_000, future_sql("v")),
        (3_038_000, "UPDATE sqlite_master SET sql='CREATE INDEX i ON t(a+1)' WHERE name='i'"),
        (9_000_000, "UPDATE sqlite_master SET sql='CREATE INDEX j ON u(b)' WHERE name='j'"),
        (9_000_000, future_sql("rqfast_5_messages")),
        (9_000_000, "UPDATE sqlite_master SET sql=sql||' !; -- more' WHERE name='v'"),
        (9_000_000, "UPDATE sqlite_master SET sql=sql||' ! '||x'ff' WHERE name='v'"),
        (9_000_000, "UPDATE sqlite_master SET name='w' WHERE name='v'"),
        (9_000_000, "UPDATE sqlite_master SET rootpage=9999 WHERE name='i'"),
    ],
)
def test_damage_is_not_taken_for_newer_sql(version: int, change: str) -> None:
    publish("q.db", 1)
    tables = ("CREATE TABLE t(a)", "CREATE TABLE u(a,b)", "INSERT INTO u VALUES(1,2)", ROWS)
    others = ("CREATE INDEX i ON t(a+0)", "CREATE INDEX j ON u(a)", "CREATE VIEW v AS SELECT 1")
    write_as(version, "q.db", *tables, *others, change)
    for done in (backup("q.db"), restore("other.db", "q.db")):
        assert done.status == 1 and "bug" not in done.err
    assert os.listdir() == ["q.db"]


@pytest.mark.cluster("one node")
def test_a_cluster_is_not_given_sql_that_it_cannot_read() -> None:
    with Cluster(1) as cluster:
        publish(cluster.url, "live")
        own = ("CREATE TABLE t(a)", "CREATE INDEX i ON t(a)", "CREATE VIEW v AS SELECT 1")
        cluster.execute_many([[text] for text in own])
        for name in "tiv":
            write_as(9_000_000, f"{name}.db", *own, future_sql(name))
            done = restore(cluster.url, f"{name}.db")
            assert done.status == 1 and "neither Python nor the cluster can read" in done.err
        assert events(cluster.url) == ["live"]


def test_missing_collations_and_modules_do_not_stop_a_restore() -> None:
    with closing(sqlite3.connect("own.db")) as db:
        db.create_collation("mine", lambda a, b: (a < b) - (a > b))
        db.executescript(
            f"PRAGMA page_size=1024; CREATE TABLE t(a TEXT COLLATE mine PRIMARY KEY) WITHOUT ROWID; {ROWS}"
        )
    module = (
        "INSERT INTO sqlite_master VALUES('table','vectors','vectors',0,'CREATE VIRTUAL TABLE vectors USING vec0(a)')"
    )
    write_as(3_038_000, "own.db", module)
    assert "could not check table t (" in " ".join(backup("own.db").ok.out.split())
    assert restore("new.db").ok
    assert Path("new.db").read_bytes()[100:] == Path("own.db").read_bytes()[100:]

    publish("q.db", "live")
    done = restore("q.db")
    assert done.status == 1 and "Restore into a new file" in done.err
    assert events("q.db") == ["live"]
