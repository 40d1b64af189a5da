"""SQL text never contains data of the caller, except names that were checked and quoted."""

from __future__ import annotations

import ast
import itertools
import json
import re
import sqlite3
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Any

import pytest

import rqfast
from rqfast.inbox.columns import Column, Group, Header, Id, LockedUntil, Payload
from rqfast.inbox.statements import RETRY_LATER, InboxStatements, Indexes, TableInfo, insert, required_indexes
from rqfast.inbox.table import Address, Inbox
from rqfast.sql import Statements, registry
from rqfast.sql.names import quote
from rqfast.sql.paused_subscriptions import PAUSED
from tests.support.devserver import DevServer
from tests.support.ports import NOWHERE
from tests.support.proxy import Proxy

SOURCE = Path(rqfast.__file__).parent
SQL = re.compile(
    r"\b(SELECT|INSERT INTO|INSERT OR|REPLACE INTO|UPDATE|DELETE FROM|CREATE (TABLE|INDEX|VIEW|TRIGGER)"
    r"|DROP (TABLE|VIEW|INDEX)|PRAGMA|ATTACH|VALUES|ORDER BY|WHERE|INDEXED BY|json_each|json_set)\b"
    r"|^ ?(AND|IS|IN|SET) |[<>=]\?\d"
)

# All places that compose SQL, with everything they insert. Other tests check the output of inbox/statements.py.
COMPOSED: dict[str, set[str]] = {
    "sql/harel.py": {"quote(table)"},  # the quoted name of an existing table
    # The name of a table of the queue, and the quoted columns of an old one.
    "migrations/old_tables.py": {"table", "','.join(names)", "',OLD.'.join(names)"},
    # The user's own checked query, and constants for each of its columns.
    "sql/exact_rows.py": {"query", "query[:at]", "query[at:]", "_ROWS", "names", "values", "texts"},
    # The view of a procedure, from the header in its .sql file.
    "sql/loader.py": {"create", "name", "','.join(columns)", "','.join('0' * len(columns))"},
    "sql/task_results.py": {"messages", "places"},  # the names of the queue's tables
    "devserver/clock.py": {"name", "','.join('?' * len(given))"},  # one of its own functions
    "devserver/database.py": {"synchronous"},  # OFF or NORMAL
    # One of a fixed list, and integers.
    "backends/sqlite/writer.py": {"synchronous", "INCREMENTAL", "MAX_LOG", "checkpoint_pages"},
    "backends/sqlite/wal.py": {"0 if is_blocked else pages"},  # an integer
    "backends/sqlite/page_cache.py": {"-IMPORT_CACHE // 1024", "self._usual"},  # integers
    "maintenance/compact.py": {"INCREMENTAL"},
    "backends/sqlite/shrink.py": {"pages"},  # an integer
    "backends/sqlite/space.py": {"name", "value", "before"},  # constants of its callers, and an integer
    "sql/user_statements.py": {"name"},  # the text of an error
    "testing/clock.py": {"quote(column)", "quote(inbox.table)"},
    "backends/sqlite/connection.py": {"int(milliseconds)"},
    "maintenance/file_backup.py": {"_page_size(db)"},  # an integer
    "soak/effects.py": {"self._name"},  # a fixed text and a number
    "sql/catalog.py": {"statements.opening['object_missing']", "one.declared.needed_if"},  # our own SQL
}
BY_WHAT_IT_MAKES = "inbox/statements.py"


def literal(node: ast.AST) -> str:
    """Return the literal text of a string in the source."""
    if isinstance(node, ast.JoinedStr):
        return "".join(str(part.value) for part in node.values if isinstance(part, ast.Constant))
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""


def put_in(node: ast.AST) -> Iterator[str]:
    """Yield what an expression inserts into SQL."""
    if isinstance(node, ast.JoinedStr) and SQL.search(literal(node)):
        yield from (ast.unparse(part.value) for part in node.values if isinstance(part, ast.FormattedValue))
    is_sum = isinstance(node, ast.BinOp) and isinstance(node.op, ast.Add | ast.Mod)
    if is_sum and SQL.search(literal(node.left) + literal(node.right)):
        yield ast.unparse(node)
    if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and SQL.search(literal(node.func.value)):
        yield ast.unparse(node)


def composed(source: str) -> set[str]:
    return {one for node in ast.walk(ast.parse(source)) for one in put_in(node)}


@pytest.mark.slow
def test_sql_is_composed_in_few_places_and_of_nothing_else() -> None:
    found = {
        path.relative_to(SOURCE).as_posix(): parts
        for path in sorted(SOURCE.rglob("*.py"))
        if (parts := composed(path.read_text(encoding="utf-8")))
    }
    assert found.pop(BY_WHAT_IT_MAKES)
    assert found == COMPOSED


@pytest.mark.parametrize(
    "source", ['f"SELECT {x}"', '"SELECT " + x', '"SELECT %s" % x', '"SELECT {}".format(x)', '" WHERE ".join(x)']
)
def test_a_place_where_it_is_composed_is_found(source: str) -> None:
    assert composed(source)


def test_the_core_has_no_sql_of_its_own() -> None:
    core = Path(__file__).parents[2] / "src"
    if not (core / "_core.pyx").is_file():
        pytest.skip("the source of the core is not here")
    text = "".join(path.read_text(encoding="utf-8") for path in [core / "_core.pyx", *core.glob("core/**/*.pxi")])
    code = re.sub(r'""".*?"""|#[^\n]*', "", text, flags=re.DOTALL)
    assert re.findall(r"[\"'](?:SELECT|INSERT|UPDATE|DELETE|CREATE|DROP|WITH|PRAGMA)\b", code) == []


# -- the statements of a queue ----------------------------------------------------------------------------


def sections(queue: str | None) -> dict[str, str]:
    statements = Statements(queue)
    parts = ("queue", "operate", "schema", "table", "opening", "verify")
    made = {f"{part} {name}": text for part in parts for name, text in getattr(statements, part).items()}
    creating = registry.creating(statements, queue)
    return made | {f"creating {number}": str(text) for number, (text, *_) in enumerate(creating)}


@pytest.mark.slow
def test_of_a_queue_only_its_names_stand_in_its_statements() -> None:
    one, other = "one", "zwei_2"
    texts, others = sections(one), sections(other)
    assert texts.keys() == others.keys() and len(texts) > 150
    for name, text in texts.items():
        names = sorted(Statements(one).names.values(), key=len, reverse=True)
        for real in names:
            short = real.replace(f"rqfast_5_{one}_", f"rqfast_5_{other}_").replace(f"_{one}_", f"_{other}_")
            text = re.sub(rf"\b{re.escape(real)}(?!\w)", short, text)
        assert text == others[name], name


HOSTILE = [
    'a"b', "a'b", "a;b", "a b", "a--b", "a/*b", "a)b", "a\nb", "a\0b", "a`b", "[a]", "a.b", "ä", "", " ", "1a",
    'x" OR "1"="1', "x'); DROP TABLE rqfast_5_messages; --", "main.messages", "a\u2028b", "\uff41", "a" * 200,
]  # fmt: skip


@pytest.mark.parametrize("name", HOSTILE, ids=ascii)
@pytest.mark.parametrize("url", ["sqlite://:memory:", NOWHERE], ids=["memory", "node"])
def test_what_cannot_be_a_name_of_a_queue_is_refused_by_all_who_take_one(name: str, url: str) -> None:
    takers: list[Callable[[], Any]] = [
        lambda: rqfast.connect(url, queue=name),
        lambda: rqfast.AsyncRqliteTransport(NOWHERE, queue=name),
        lambda: rqfast.Worker(url, queue=name),
    ]
    for take in takers:
        with pytest.raises(rqfast.ConfigError, match="queue must be"):
            take()


# -- the statements on a user table -------------------------------------------------------------------------

ROLES = ("id", "priority", "retry_at", "attempt", "locked_until", "token", "payload", "headers", "processed_at")
NEEDED = {"id", "locked_until", "payload"}


def box(prefix: str, kind: str, left_out: frozenset[str]) -> Inbox:
    columns: dict[str, Any] = {role: f"{prefix}_{role}" for role in ROLES if role not in left_out}
    return Inbox.describe(f"{prefix}_jobs", **columns, **{kind: f"{prefix}_grp"}, header={"h": f"{prefix}_h"})


def texts(address: Address, prefix: str, dead: Inbox | None) -> list[str]:
    """Return all statements for an address."""
    inbox = address.inbox
    columns = [f"{prefix}_{role}" for role in (*ROLES, "grp", "h", "more")]
    statements = Statements("q")
    info = TableInfo(columns, Indexes(f"{prefix}_jobs_claim", f"{prefix}_jobs_lock"))
    own = InboxStatements(address, statements, info, dead or "dead")
    made = [own.take, own.outcome, own.again, own.outcome_settled, own.again_settled]
    made += [own.verdict, own.guard]
    for search in (own.upward, own.downward):
        made += [search.pick, search.look, search.cut or ""]
    for action in range(7):
        if action != RETRY_LATER or inbox.has("retry_at"):
            made += [text for _, text, _ in own.settle(action, 1.0)]
    made += [index.create for index in required_indexes(address, False).values()]
    made.append(insert(inbox, statements, columns[1:3], columns[0], columns[4]))
    return made


def addresses(inbox: Inbox, value: str) -> list[Address]:
    return [Address(inbox), inbox.group(value), inbox.groups([value, f"{value}2"]), inbox.prefix(value)]


KINDS = ("fifo_group", "exclusive_group", "group")
LEFT_OUT = [frozenset(), frozenset(ROLES) - NEEDED, frozenset(("token",)), frozenset(("processed_at", "headers"))]


@pytest.mark.parametrize("left_out", LEFT_OUT, ids=["all", "needed", "no token", "some"])
@pytest.mark.parametrize("kind", KINDS)
def test_of_a_table_only_quoted_names_stand_in_its_statements(kind: str, left_out: frozenset[str]) -> None:
    bad = 'x\' OR 1=1; DROP TABLE "jobs" --'
    for with_dead, at in itertools.product((False, True), range(4)):
        made = []
        for prefix, value in (("aa", "plain"), ("aa", bad), ("select", "plain")):
            inbox = box(prefix, kind, left_out)
            dead = box(f"{prefix}_dead", kind, left_out) if with_dead else None
            made.append(texts(addresses(inbox, value)[at], prefix, dead))
        plain, hostile, other = made
        assert plain == hostile, "the groups of an address are bound"
        for text, same in zip(plain, other, strict=True):
            assert re.sub(r'"aa_(\w+)"', r'"select_\1"', text) == same
            assert "aa_" not in re.sub(r'"[^"]*"', "", text), text


@pytest.mark.parametrize("name", [name for name in HOSTILE if name], ids=ascii)
def test_what_cannot_be_a_name_of_a_column_or_table_is_refused(name: str) -> None:
    good: dict[str, Any] = {role: role for role in NEEDED}
    makers: list[Callable[[], Any]] = [
        lambda: Inbox.describe(name, **good),
        *(lambda role=role: Inbox.describe("t", **good | {role: name}) for role in (*ROLES, "fifo_group", "group")),
        lambda: Inbox.describe("t", **good, header={"h": name}),
        lambda: Inbox.describe("t", **good | {"id": Column(name, generated=True)}),
        lambda: Inbox(declared(name), "t"),
        lambda: Inbox(declared("payload"), name),
    ]
    for make in makers:
        with pytest.raises(rqfast.ConfigError, match="must be a name of letters"):
            make()


def declared(column: str) -> type:
    class Job:
        number: Annotated[int, Id]
        until: Annotated[float | None, LockedUntil]
        body: Annotated[str, Payload(column=column)]
        target: Annotated[str, Group]
        kind: Annotated[str, Header("x' -- \"")]

    Job.__annotations__ = {
        "number": Annotated[int, Id],
        "until": Annotated[float | None, LockedUntil],
        "body": Annotated[str, Payload(column=column)],
        "target": Annotated[str, Group],
        "kind": Annotated[str, Header("x' -- \"")],
    }
    return Job


def test_a_name_of_a_header_is_data() -> None:
    inbox = Inbox(declared("payload"), "t")
    assert inbox.header_columns == {"x' -- \"": "kind"}
    info = TableInfo(["number", "until", "payload", "target", "kind"])
    own = InboxStatements(Address(inbox), Statements(None), info)
    assert "x' --" not in own.outcome + own.take + own.upward.pick


# The text of a statement cannot contain NUL.
@pytest.mark.parametrize(
    "name", [*(name for name in HOSTILE if name and "\0" not in name), "select", 'a""b', '"', '""'], ids=ascii
)
def test_a_quoted_name_is_one_name(name: str) -> None:
    with sqlite3.connect(":memory:") as db:
        db.execute(f"CREATE TABLE {quote(name)}({quote(name)})")
        db.execute(f"INSERT INTO {quote(name)}({quote(name)}) VALUES(1)")
        assert db.execute("SELECT name FROM sqlite_master").fetchall() == [(name,)]
    db.close()


# -- requests -------------------------------------------------------------------------------------------------

MARK = "zq7"
BAD = f"{MARK}'); DROP TABLE rqfast_5_messages; --\"{MARK}"


def use_all(queue: rqfast.Transport[Any]) -> None:
    """Make each public call with data that would do harm as SQL text."""
    queue.publish(BAD, {BAD: BAD}, 2, headers={BAD: BAD}, dedup_id=BAD)
    queue.publish(BAD, f'"{BAD.replace(chr(34), "")}"'.encode(), rank=1, delay=0.001, dedup_id=f"{BAD}2")
    queue.publish("x'00'", "x'00'", with_statements=[["INSERT INTO own VALUES(?)", BAD]])
    queue.publish_many([(f"{BAD}{number}", BAD) for number in range(5)])
    queue.publish_soon(f"{BAD}soon", BAD)
    queue.flush()
    queue.pause(BAD)
    queue.resume(BAD)
    leases = queue.claim_many(BAD, 60, 5)
    assert len(leases) == 5
    queue.extend(leases[0], 90)
    queue.nack(leases[0], 0)
    queue.defer(leases[1], 1)
    queue.dead_letter(leases[2], BAD)
    queue.ack(leases[3], publish=[(BAD, BAD)], with_statements=[["UPDATE own SET a=?", BAD]])
    queue.nack(leases[4], 1)
    with suppress(rqfast.LeaseLost):
        queue.ack(rqfast.Lease(1, BAD, BAD, BAD))
    run = queue.claim_run(BAD, 60, limit=5)
    queue.ack_many(run)
    queue.claim(BAD)
    queue.release(BAD)
    queue.groups(after=None)
    queue.peek(BAD)
    queue.stats()
    queue.redrive(seqs=[letter.seq for letter in queue.dead_letters()])
    queue.purge(BAD)
    queue.purge(everything=True)


def known(queue: str) -> set[str]:
    texts = set(sections(queue).values())
    return texts | {"INSERT INTO own VALUES(?)", "UPDATE own SET a=?", "SELECT 1", PAUSED}


def test_over_http_each_text_is_one_of_the_list(dev_server: DevServer) -> None:
    with Proxy(dev_server.host, dev_server.port) as proxy:
        with rqfast.connect(proxy.url, queue="listed", discover=False) as queue:
            with suppress(rqfast.StatementError):
                queue.publish("g", 1, with_statements=[["CREATE TABLE own(a)"]])
            use_all(queue)
        bodies = [json.loads(exchange.body) for exchange in proxy.seen(lambda one: one.path.startswith("/db/"))]
    # After a late reply, the client checks the node with a statement that is a plain text.
    sent = {one if isinstance(one, str) else one[0] for body in bodies for one in body} - {"CREATE TABLE own(a)"}
    assert len(sent) > 50 and not [text for text in sent if MARK in text]
    assert sent <= known("listed")
    assert any(MARK in str(statement[1:]) for body in bodies for statement in body)


class Recording(sqlite3.Connection):
    """A connection that records the SQL text it runs."""

    texts: set[str]

    def execute(self, sql: str, *parameters: Any) -> sqlite3.Cursor:
        Recording.texts.add(sql)
        return super().execute(sql, *parameters)


def test_in_sqlite_each_text_is_one_of_the_list(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    Recording.texts = set()
    real = sqlite3.connect
    monkeypatch.setattr(sqlite3, "connect", lambda *args, **more: real(*args, **more | {"factory": Recording}))
    with rqfast.connect(tmp_path / "q.db", queue="listed") as queue:
        queue.publish("g", 1, with_statements=[["CREATE TABLE own(a)"]])
        use_all(queue)
    plain = re.compile(r"BEGIN( IMMEDIATE)?|COMMIT|ROLLBACK|PRAGMA \w+(=\w+)?|CREATE TABLE own\(a\)")
    sent = {text for text in Recording.texts if not plain.fullmatch(text)}
    assert len(sent) > 50 and not [text for text in sent if MARK in text]
    assert sent <= known("listed")


def test_of_a_table_no_value_is_text(dev_server: DevServer, tmp_path: Path) -> None:
    with Proxy(dev_server.host, dev_server.port) as proxy:
        worker = rqfast.Worker(proxy.url, discover=False)
        done: list[Any] = []
        columns: dict[str, Any] = {name: name for name in ("locked_until", "token", "payload", "attempt", "retry_at")}
        inbox = Inbox.describe("zq_jobs", id=Column("id", generated=True), fifo_group="grp", **columns)

        @worker.on_startup
        async def prepare(database: Any) -> None:
            await database.execute(
                "CREATE TABLE zq_jobs(id INTEGER PRIMARY KEY, grp TEXT, locked_until REAL, token TEXT, payload TEXT, "
                "attempt INT, retry_at REAL)"
            )
            await database.execute("INSERT INTO zq_jobs(grp, payload) VALUES(?, ?)", BAD, json.dumps(BAD))
            await database.execute("INSERT INTO zq_jobs(grp, payload) VALUES(?, ?)", BAD, json.dumps(BAD))

        @worker.subscriber(inbox.group(BAD), dead_letter=f"{BAD}dead", max_attempts=9)
        async def handle(payload: str, ctx: rqfast.Context) -> rqfast.Outcome:
            done.append(payload)
            if len(done) == 2:
                worker.stop()
                return rqfast.Dead(BAD)
            return rqfast.Retry() if len(done) > 2 else rqfast.Ack()

        worker.run()
        assert done == [BAD, BAD]
        bodies = [json.loads(exchange.body) for exchange in proxy.seen(lambda one: one.path.startswith("/db/"))]
    texts = [statement[0] if isinstance(statement, list) else statement for body in bodies for statement in body]
    assert any("zq_jobs" in text for text in texts) and not [text for text in texts if MARK in text]
