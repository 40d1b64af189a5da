"""Tables are created once, and refused if incomplete. A forgotten prefix= is noticed. tests/moving has takeovers."""

import asyncio
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest

import rqfast
from rqfast import ConfigError, SchemaError
from rqfast.arguments.database_url import parse_database_url
from rqfast.verify.run import verify
from tests.support.command import rqfast_command
from tests.support.legacy_tables import make_old, old_publish, order, take_over
from tests.support.views import Queue, View, open_address

# harel's tables since version 0.7.
HAREL_TABLES = [
    "CREATE TABLE harel_transport_messages (seq INTEGER PRIMARY KEY AUTOINCREMENT, group_id TEXT NOT NULL, "
    "event TEXT NOT NULL, locked_by TEXT, lock_expiry REAL)",
    "CREATE TABLE harel_transport_groups (group_id TEXT PRIMARY KEY, last_claimed_at REAL NOT NULL DEFAULT 0.0, "
    "priority INT NOT NULL DEFAULT 0)",
    "CREATE INDEX harel_transport_groups_by_last_claimed ON harel_transport_groups (last_claimed_at)",
    "CREATE INDEX harel_transport_messages_by_group ON harel_transport_messages (group_id, seq)",
]


def test_a_database_has_one_identity(default_q: Queue) -> None:
    """Even if many clients open it at once, or an rqfast without identities created it."""
    read = "SELECT id FROM rqfast_database"

    def open_one(_: int) -> View:
        return open_address(default_q.address)

    default_q.open().publish("a", 0)
    first = default_q.sql(read)
    default_q.execute("DROP TABLE rqfast_database")
    with ThreadPoolExecutor(8) as pool:
        views = list(pool.map(open_one, range(8)))
    try:
        second = default_q.sql(read)
        for n, view in enumerate(views):
            view.publish("a", n)
            assert view.stats().messages == 2 + n
    finally:
        for view in views:
            view.close()
    default_q.open()
    assert len(first) == len(second) == 1 and first != second
    assert default_q.sql(read) == second, "it stays the same"


def test_a_queue_that_is_not_there_is_made_once(q: Queue) -> None:
    def open_one(_: int) -> View:
        return open_address(q.address)

    with ThreadPoolExecutor(8) as pool:
        views = list(pool.map(open_one, range(8)))
    try:
        for n, view in enumerate(views):
            view.publish("g", n)
        assert [event for _, event in order(views[0])] == list(range(8))
    finally:
        for view in views:
            view.close()


@pytest.mark.parametrize("table", ["messages", "groups", "state", "lane"])
def test_a_table_that_is_missing_is_a_schema_error(q: Queue, table: str) -> None:
    q.open().close()
    q.execute(f"DROP TABLE {q.table(table)}")
    with pytest.raises(SchemaError) as caught:
        q.open()
    assert q.table(table) in str(caught.value)
    assert "backup" in str(caught.value)


@pytest.mark.parametrize("index", ["p_key", "g_running", "g_ready", "g_due"])
def test_an_index_that_is_missing_is_a_schema_error(q: Queue, index: str) -> None:
    q.open().close()
    q.execute(f"DROP INDEX {q.table(index)}")
    option = "" if q.queue is None else f" --queue {q.queue}"
    with pytest.raises(SchemaError, match=f"rqfast verify --repair{option}`"):
        q.open()


@pytest.mark.parametrize("view", ["any", "high", "claimed"])
def test_a_view_that_is_missing_is_a_schema_error(q: Queue, view: str) -> None:
    q.open().close()
    q.execute(f"DROP VIEW {q.table(view)}")
    with pytest.raises(SchemaError, match=q.table(view)):
        q.open()


@pytest.mark.parametrize("table", ["messages", "groups", "state", "lane"])
def test_a_table_that_goes_while_the_queue_is_open_never_passes_for_success(q: Queue, table: str) -> None:
    view = q.open()
    view.publish("g", 1)
    lease = view.claim("w", 600)
    assert lease is not None
    q.execute(f"DROP TABLE {q.table(table)}")
    # In a file, a plain publish, ack or nack needs no lane.
    with pytest.raises(SchemaError):
        view.publish("g", 2, rank=1)
    with pytest.raises(SchemaError, match="dropped or changed" if q.url.startswith("http") else "no such table"):
        view.dead_letter(lease, "why")


def test_a_version_that_is_not_known_is_a_schema_error(q: Queue) -> None:
    q.open().close()
    q.execute("UPDATE rqfast_schema SET version=version+1000 WHERE queue=?", q.queue)
    with pytest.raises(SchemaError, match="version"):
        q.open()


def test_prefix_opens_the_queue_in_the_tables_of_harel(default_q: Queue) -> None:
    for statement in HAREL_TABLES:
        default_q.execute(statement)
    for n in range(3):
        default_q.execute("INSERT INTO harel_transport_messages(group_id,event) VALUES('g',?)", str(n))
    take_over(default_q, "prefix:harel")
    view = default_q.open(prefix="harel")
    assert view.publish("g", 3) == 4
    assert order(view) == [("g", n) for n in range(4)]
    # Its name for operators.
    assert view.queues() == ["prefix:harel"]
    view.publish("g", 4)
    assert order(default_q.open(queue="prefix:harel")) == [("g", 4)]


def test_the_default_queue_is_not_made_beside_the_tables_of_harel(default_q: Queue) -> None:
    """Otherwise, harel's and rqfast's workers would use two queues."""
    for statement in HAREL_TABLES:
        default_q.execute(statement)
    default_q.execute("INSERT INTO harel_transport_messages(group_id,event) VALUES('old','7')")
    default_q.execute("INSERT INTO harel_transport_groups(group_id) VALUES('old')")
    for options in ({}, {"create": False}):
        with pytest.raises(SchemaError, match=r'pass prefix="harel" .* pass a name such as queue='):
            default_q.open(**options)
    with pytest.raises(SchemaError, match='begin with harel: pass prefix="harel"'):
        default_q.open(prefix="Harel")
    default_q.open(queue="orders").publish("g", 1)
    with pytest.raises(SchemaError, match='pass prefix="harel"'):
        default_q.open()
    take_over(default_q, "prefix:harel")
    assert order(default_q.open(prefix="harel")) == [("old", 7)]


def test_empty_tables_of_harel_only_cause_a_warning(default_q: Queue, caplog: pytest.LogCaptureFixture) -> None:
    for statement in HAREL_TABLES:
        default_q.execute(statement)
    with pytest.raises(SchemaError, match='pass prefix="harel"'):
        default_q.open(create=False)
    assert default_q.open().publish("g", 1) == 1
    assert 'pass prefix="harel"' in caplog.text


def test_a_missing_default_queue_names_all_others_next_to_the_tables_of_harel(default_q):
    for statement in HAREL_TABLES:
        default_q.execute(statement)
    take_over(default_q, "prefix:harel")
    default_q.open(prefix="harel")
    default_q.open(queue="shop")
    with pytest.raises(SchemaError, match="queues that are: ") as raised:
        default_q.open(create=False)
    assert {"prefix:harel", "shop"} <= set(str(raised.value).rpartition(": ")[2].split(", "))


def test_a_default_queue_that_was_there_first_is_opened_beside_the_tables_of_harel(default_q: Queue) -> None:
    default_q.open().publish("g", 1)
    for statement in HAREL_TABLES:
        default_q.execute(statement)
    assert order(default_q.open()) == [("g", 1)]


def test_each_start_warns_while_messages_wait_in_the_tables_of_harel(default_q, caplog):
    default_q.open()
    default_q.open(queue="mails")
    for statement in HAREL_TABLES:
        default_q.execute(statement)

    def warnings(start):
        caplog.clear()
        start()
        return caplog.text.count("messages wait in 'harel_transport_messages'")

    def verifying(queue=None):
        assert asyncio.run(verify(parse_database_url(default_q.url), queue=queue)).findings == []

    starts = [default_q.open, default_q.open, lambda: default_q.open(queue="mails"), verifying]
    assert list(map(warnings, starts[:2])) == [0, 0] and warnings(verifying) == 0
    default_q.execute("INSERT INTO harel_transport_messages(group_id,event) VALUES('old','7')")
    default_q.execute("INSERT INTO harel_transport_groups(group_id) VALUES('old')")
    assert list(map(warnings, starts)) == [1, 1, 1, 1]
    assert 'pass prefix="harel" (--queue prefix:harel' in caplog.text
    take_over(default_q, "prefix:harel")
    assert warnings(lambda: default_q.open(prefix="harel")) == warnings(verifying) == 0
    assert warnings(default_q.open) == warnings(lambda: verifying("")) == 1
    assert order(default_q.open(prefix="harel")) == [("old", 7)]
    assert list(map(warnings, starts)) == [0, 0, 0, 0]


@pytest.mark.slow
@pytest.mark.parametrize("command", ["stats", "stats --json", "verify", "verify --json"])
def test_commands_warn_of_messages_in_the_tables_of_harel(tmp_path, command):
    rqfast.connect(tmp_path / "q.db").close()
    with closing(sqlite3.connect(tmp_path / "q.db")) as db:
        db.executescript(";".join([*HAREL_TABLES, "INSERT INTO harel_transport_messages VALUES(1,'g','7',NULL,NULL)"]))
    ran = rqfast_command(tmp_path, *command.split(), "--url", "q.db")
    assert (ran.returncode, ran.stderr.count("--queue prefix:harel")) == (0, 1), ran.stderr


@pytest.mark.slow
def test_commands_find_the_queue_of_harel_once_a_program_has_opened_it(tmp_path):
    with closing(sqlite3.connect(tmp_path / "q.db")) as db:
        db.executescript(";".join(HAREL_TABLES))
    for command in ("stats", "verify"):
        ran = rqfast_command(tmp_path, command, "--url", "q.db", "--queue", "prefix:harel")
        assert "`rqfast schema upgrade --queue prefix:harel`" in ran.stderr
    with rqfast.connect(tmp_path / "q.db", prefix="harel") as queue:
        queue.publish("g", 1)
    ran = rqfast_command(tmp_path, "stats", "--url", "q.db")
    assert "1 in 1 group" in ran.stdout and not ran.stderr


def test_a_prefix_warns_of_messages_in_the_tables_without_one(default_q, caplog):
    make_old(default_q)
    old_publish(default_q, "a", "1")
    default_q.open(prefix="harel")
    assert "messages wait in 'messages'" in caplog.text and "omit prefix=" in caplog.text


def test_the_name_of_a_queue_does_not_make_it_one_of_harel(default_q, caplog):
    default_q.open(queue="mail_transport").publish("g", 1)
    assert default_q.open().publish("g", 1) == 1
    assert not caplog.records


def test_queue_and_prefix_exclude_each_other(embedded_q: Queue) -> None:
    with pytest.raises(ConfigError, match="pass only one of them"):
        embedded_q.open(prefix="harel")
