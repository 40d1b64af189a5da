"""Rules for every statement: its length, its forbidden words, and plans that do not depend on statistics."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Iterator
from typing import Any

import orjson
import pytest

from rqfast._core import DEAD, DEFER, EXTEND, NACK, STATEMENTS, for_prefix
from rqfast.backends.rqlite.http.replies import RETURNING
from rqfast.errors import ConfigError
from rqfast.sql import Statements, harel, registry
from rqfast.sql.loader import FILES
from rqfast.sql.names import check_queue, queue_of, quote, table_names
from rqfast.sql.objects import numbered

LONGEST = "abcdefghijklmnopqrstuv_9"
QUEUES = (None, LONGEST)
# rqlite compresses longer statements on every request.
MOST_BYTES = 1023
# Plain reads, which are never in the log.
LOOKS = ("look", "look_high", "look_list", "look_prefix", "look_indexed", "look_indexed_high")
LONG_READS = (
    *LOOKS, "stats_ready", "stats_waiting", "find", "find_seq",
    *(f"groups_{some}_{order}" for some in ("all", "running", "retrying", "paused") for order in ("sorted", "by_name")),
    "groups_unserved_in", "groups_held_up", "groups_left_list", "groups_left_prefix",
    "stats_parts_high", "stats_ready_in_pause", "stats_waiting_in_pause", "stats_paused",
)  # fmt: skip
# Reads the wall clock of the node that answers, and is never in the log either.
WALL = "server_wall"
# Expressions whose result may differ between nodes or between two runs.
FORBIDDEN = re.compile(
    r"\brandom(blob)?\s*\(|current_(time|date|timestamp)|'now'"
    r"|\b(date|time|datetime|julianday|unixepoch|strftime|timediff)\s*\(|last_insert_rowid|changes\s*\(",
    re.IGNORECASE,
)
# A scan of these indexes stops early, at a LIMIT or a bound of the statement. g_asked has a row for each claim.
PARTIAL = ("g_ready", "g_pri", "g_due", "g_asked")
HOT = (
    "publish",
    "dedup",
    "claim",
    "ack",
    "settle",
    "dead",
    "groups",
    "look",
    "wake",
    "lane_step",
    "lane_follow",
    "clock",
    "outcome",
    "run",
    "single",
    "stored",
    "lone",
)


def sections(queue: str | None) -> Iterator[tuple[str, str]]:
    """Yield the name and the text of each statement of a queue."""
    statements = Statements(queue)
    for section in (
        statements.queue,
        statements.operate,
        statements.schema,
        statements.opening,
        statements.verify,
    ):
        yield from section.items()


ALL = [(name, text) for queue in QUEUES for name, text in sections(queue)]


def bare(text: str) -> str:
    """Return the text without its quoted names and literals."""
    return re.sub(r"\"[^\"]*\"|'[^']*'", "?", text)


def selects_cut(text: str) -> Iterator[str]:
    """For each LIMIT, yield the SELECT that it limits, without nested brackets."""
    for cut in re.finditer(r"\bLIMIT\b", text):
        depth, inside = 0, ""
        for letter in reversed(text[: cut.start()]):
            depth += {")": 1, "(": -1}.get(letter, 0)
            if depth < 0:
                break
            if depth == 0:
                inside = letter + inside
        yield inside


# -- the text --------------------------------------------------------------------------------------


def test_a_statement_is_short() -> None:
    for name, text in ALL:
        if name in LONG_READS and len(text.encode()) > MOST_BYTES:
            assert text.startswith(("SELECT ", "WITH ")), "only what is never in the log may be longer"
        elif name not in FILES.blocks("schema_views.sql"):  # Those are sent only once.
            assert len(text.encode()) <= MOST_BYTES, name


def test_a_request_to_the_tables_of_harel_is_short() -> None:
    """Longer prefixes work as well, but rqlite compresses the statements."""
    statements = Statements(queue_of(None, "a" * 21))
    everything = statements.queue | statements.operate
    longer = [name for name, text in everything.items() if len(text) > MOST_BYTES]
    assert set(longer) <= {*LONG_READS}


def test_a_statement_does_the_same_on_every_node() -> None:
    for name, text in ALL:
        assert (FORBIDDEN.search(text) is not None) == (name == WALL), name
        if name == WALL:
            assert text.startswith("SELECT ")


def test_only_named_statements_return_rows_and_rqlite_sees_that_they_do() -> None:
    for name, text in ALL:
        words = re.findall(r"\bRETURNING\b", bare(text), re.IGNORECASE)
        assert len(words) == (name in RETURNING), name
        if name in RETURNING:
            check_returning(text)


def check_returning(text: str) -> None:
    """Check that rqlite v8 finds the RETURNING. It finds none in a text that its parser does not understand."""
    head, tail = text.split("RETURNING ")
    assert head.startswith(("UPDATE ", "INSERT INTO ")) and tail and " OR FAIL " not in head
    assert " FROM " not in outside_brackets(head) or head.startswith("INSERT INTO ")
    assert "INDEXED BY" not in outside_brackets(head)
    assert not re.search(r"MATERIALIZED|COLLATE|\bIS (NOT )?DISTINCT\b|\bmain\.", bare(text))
    assert not re.match(r"UPDATE \S+ AS\b", text)
    # The parser does not accept a keyword as a name either.
    assert not re.search(r"\bkey\b", bare(text), re.IGNORECASE)


@pytest.mark.parametrize("queue", QUEUES)
def test_rows_of_a_read_are_never_asked_of_a_write(queue: str | None) -> None:
    """/db/execute returns no rows for a SELECT. Writes use RETURNING, and a SELECT can read the rows again."""
    statements = Statements(queue)
    everything = statements.queue | statements.operate | statements.opening
    assert set(everything) >= RETURNING - {"table_outcome"}
    reads = {name for name in STATEMENTS if everything[name].startswith("SELECT ")}
    assert reads == {
        "claim_select",
        "claim_read",
        "claim_read_bare",
        "run_read",
        "run_read_bare",
        "dedup_seqs_again",
        "outcome_again",
        "single_held",
        "single_outcome",
    }


def outside_brackets(text: str) -> str:
    """Return the text without its bracketed parts."""
    while (shorter := re.sub(r"\([^()]*\)", "", text)) != text:
        text = shorter
    return text


def test_a_statement_is_one_statement_without_a_comment() -> None:
    for name, text in ALL:
        assert text and text == text.strip() and "\n" not in text, name
        trigger = re.fullmatch(r"(CREATE TRIGGER .* BEGIN )(.*); END", text)
        inner = trigger.expand(r"\1\2").replace("; ", " ") if trigger else text
        assert not re.search(r";|--|/\*|[{}]", inner), name


@pytest.mark.parametrize("queue", [*QUEUES, "prefix:_Ab9"])
def test_no_name_of_a_table_an_index_or_a_view_needs_quotes(queue: str | None) -> None:
    for name in table_names(queue).values():
        assert re.fullmatch(r"(sqlite_autoindex_)?rqfast_5_\w+", numbered(name, 1), re.ASCII), name


def test_every_limit_has_an_order() -> None:
    for name, text in ALL:
        for select in selects_cut(text):
            # If all rows are the same, any of them will do.
            assert "ORDER BY" in select or re.match(r"SELECT 0 FROM", select), name


def test_every_limit_is_found() -> None:
    text = "SELECT (SELECT a FROM b LIMIT 1) FROM c WHERE d IN (SELECT e FROM f ORDER BY g, max(h) LIMIT 2) LIMIT 3"
    found = [select.strip() for select in selects_cut(text)]
    assert [select.split()[0] for select in found] == ["SELECT", "SELECT", "SELECT"]
    assert ["ORDER BY" in select for select in found] == [False, True, False]


def test_a_new_queue_alters_no_table() -> None:
    """Each ALTER TABLE reads the schema of the whole database."""
    assert not [name for name, text in ALL if "ALTER TABLE" in text]


# -- the plans -------------------------------------------------------------------------------------


def database(queue: str | None, rows: int | None, keys: bool = True) -> tuple[sqlite3.Connection, Statements]:
    """Create a queue with `rows` rows of each kind, half of the messages leased. None: without statistics.

    Without `keys`, the partial indexes of rare columns are empty. SQLite then has no statistics for them, and plans
    differ.
    """
    statements = Statements(queue)
    db = sqlite3.connect(":memory:", isolation_level=None)
    for text, *parameters in registry.creating(statements, queue):
        db.execute(str(text), parameters)
    for name in ("dedup_index", "steps_drop"):
        db.execute(statements.operate[name])
    for name in ("g_prefix", "g_ranked"):
        db.execute(numbered(statements.queue[name], 1))
    db.execute(statements.queue["lane_open"], ('["lane"]', 0.0))
    fill(db, statements, "g", rows or 0)
    if not keys:
        db.execute(f"UPDATE {quote(statements.names['places'])} SET key=NULL")
        db.execute(f"UPDATE {quote(statements.names['notes'])} SET expires=NULL, parked_until=NULL")
        db.execute(f"UPDATE {quote(statements.names['dead'])} SET key=NULL")
    if rows is not None:
        db.execute("ANALYZE")
    return db, statements


def fill(db: sqlite3.Connection, statements: Statements, prefix: str, rows: int) -> None:
    """Add groups of one message each, with dead letters and dedup ids."""
    name = {short: quote(real) for short, real in statements.names.items()}
    numbers = range(1, rows + 1)
    db.execute("BEGIN")
    for i in numbers:
        group = f"{prefix}{i}"
        seq = db.execute(f"INSERT INTO {name['messages']}(group_id,event,key) VALUES(?,'1',?)", (group, i)).lastrowid
        db.execute(
            f"INSERT INTO {name['notes']}(seq,group_id,expires,parked_until) VALUES(?,?,?,-1)", (seq, group, 9 + i)
        )
        lease = (f"~w:{i}", 5.0, seq) if i % 2 else (None, None, None)
        db.execute(
            f"INSERT INTO {name['groups']}(group_id,priority,ready_at,turn,head,head_due,token,lease_end,leased) "
            "VALUES(?,?,?,?,?,0,?,?,?)",
            (group, i % 5, i % 2 * (5.0 + i % 3), i, seq, *lease),
        )
    db.executemany(
        f"INSERT INTO {name['dedup']}(id,seq,until) VALUES(?,?,?)", ((f"{prefix}{i}", i, 9.0 + i) for i in numbers)
    )
    db.execute(
        f"INSERT OR IGNORE INTO {name['dead']}(seq,group_id,event,rank,due,attempts,priority,died_at,key) "
        f"SELECT seq,group_id,event,0,0,1,0,1.0,key FROM {name['messages']}"
    )
    db.execute("COMMIT")


def faults(db: sqlite3.Connection, statements: Statements, text: str) -> list[str]:
    """Return the steps of a plan that read a whole table or sort more than the request's own rows."""
    count = max(map(int, re.findall(r"\?(\d)", text)), default=0) + len(re.findall(r"\?(?!\d)", text))
    plan = db.execute(f"EXPLAIN QUERY PLAN {text}", [None] * count).fetchall()
    found = [detail for _, _, _, detail in plan if reads_all(statements, text, detail)]
    for _, parent, _, detail in plan:
        beside = [
            other for _, its_parent, _, other in plan if its_parent == parent and other.startswith(("SCAN", "SEA"))
        ]
        if "TEMP B-TREE" in detail and not all("VIRTUAL TABLE" in other for other in beside):
            found.append(f"{detail}: {beside}")
    return found


def reads_all(statements: Statements, text: str, detail: str) -> bool:
    """Return True if a line of a plan scans one of the tables that grow."""
    match = re.match(r"(?:SCAN|SEARCH) (\w+)", detail)
    if match is None:
        return False
    called = match[1]
    grow = [statements.names[table] for table in ("messages", "places", "notes", "groups", "dead", "dedup")]
    is_one = called in grow or any(re.search(rf'"{name}" (AS )?{called}\b', text) for name in grow)
    is_one = is_one or (len(called) == 1 and called in "gk" and "VIEW" not in text and "json_each" not in detail)
    if not is_one:
        return False
    if detail.startswith("SCAN"):
        return not any(f"INDEX {statements.names[index]}" in detail for index in PARTIAL)
    if called == "g" and "(ready_at>?)" in detail:
        # Without an upper bound, this reads all blocked groups.
        return "ready_at<9e15" not in text
    return "(rowid>?)" in detail or "(rowid<?)" in detail


# These run again after a lost reply. They scan only the leased messages, not the queue.
READ_AGAIN = {"claim_read", "claim_read_bare", "run_read", "run_read_bare"}

# These sort only the messages of a run, or the request's own rows.
SORT_A_RUN = {"publish_waiting", "claim_surplus", "claim_surplus_refund"}
# These sort only the groups that they name.
SORT_NAMED = {"stored_claim_list", "stored_claim_prefix", "claim_list", "claim_prefix", "look_list", "look_prefix"}
# These sort only groups that they find by id, one for each limit around the prefix.
SORT_BY_ID = {"look_indexed", "look_indexed_high"}

each_database = pytest.mark.parametrize(
    ("queue", "rows"), [(queue, rows) for queue in QUEUES for rows in (None, 0, 1, 3, 50)]
)


@each_database
@pytest.mark.parametrize("keys", [True, False])
def test_a_plan_reads_no_whole_table_and_sorts_nothing(queue: str | None, rows: int | None, keys: bool) -> None:
    db, statements = database(queue, rows, keys)
    names = {name for name in statements.queue if name.startswith(HOT)} - READ_AGAIN
    texts = {name: for_prefix(statements.queue[name], '["g"]') for name in names}
    assert not bad_plans(db, statements, texts, SORT_A_RUN | SORT_NAMED)
    db.close()


def bad_plans(
    db: sqlite3.Connection, statements: Statements, texts: dict[str, str], may_sort: set[str]
) -> dict[str, list[str]]:
    """Return the bad steps of each statement that has some. Statements in `may_sort` may sort."""
    found = {name: faults(db, statements, text) for name, text in texts.items()}
    for name in SORT_BY_ID & found.keys():
        found[name] = [fault for fault in found[name] if not re.fullmatch(r"USE TEMP [^,]*\(group_id=\?\)'\]", fault)]
    for name in may_sort & found.keys():
        found[name] = [fault for fault in found[name] if "TEMP B-TREE" not in fault]
    return {name: some for name, some in found.items() if some}


# Steps of an admin operation go by seq. If the statistics show 1 or 3 rows, the planner always scans the table.
# Some statements sort, but only the rows of their step.
BY_SEQ = {
    "purge_queue_step", "purge_queue_count", "purge_queue", "redrive_pick_all", "redrive_pick_seqs", "redrive_insert",
    "redrive_notes", "redrive_groups", "redrive_delete", "drop_count", "drop", "purge_queue_forget", "drop_forget",
    "drop_steps", "find_seq", "find_dead_seq",
}  # fmt: skip
BY_RANGE = BY_SEQ - {"redrive_pick_all", "redrive_insert", "redrive_notes", "redrive_groups"}
SORT_A_STEP = {
    "purge_group_count", "purge_queue_count", "cancel_count", "redrive_groups", "find", "find_seq", "history_key",
    "workers", "timer_groups", "timer_publish", "timer_expiry", "timer_step", "schedules_due", "replay_groups",
}  # fmt: skip
WALK = ("stats", "groups")

DECIDED = {1: BY_SEQ, 3: BY_RANGE}


@each_database
def test_a_plan_of_an_operating_call_reads_no_whole_table(queue: str | None, rows: int | None) -> None:
    db, statements = database(queue, rows)
    texts = {name: text for name, text in statements.operate.items() if not name.startswith(WALK)}
    bad = bad_plans(db, statements, texts, SORT_A_STEP)
    for name in ("redrive_pick_all", "dead_all"):
        # These read in order from a seq up to their LIMIT.
        if bad.get(name) == ["SEARCH d USING INTEGER PRIMARY KEY (rowid>?)"]:
            del bad[name]
    tolerated = DECIDED.get(rows or 0, set())
    if rows == 1:
        tolerated = tolerated | {"dead_all"}
    assert bad.keys() <= tolerated, bad
    db.close()


def test_a_bad_plan_is_seen() -> None:
    db, statements = database(None, 3)
    for text in (
        "UPDATE rqfast_5_messages SET event=1 WHERE event=?1",
        "DELETE FROM rqfast_5_groups WHERE priority=?1",
        'SELECT * FROM "rqfast_5_dead" d WHERE d.event=?1',
        'SELECT * FROM "rqfast_5_dedup" WHERE seq+0=?1',
        "SELECT 1 FROM rqfast_5_messages m WHERE m.group_id=?1 ORDER BY m.event",
        "DELETE FROM rqfast_5_messages WHERE seq>?1",
    ):
        assert faults(db, statements, text), text
    assert not faults(db, statements, "SELECT 1 FROM rqfast_5_messages m WHERE m.seq=?1")
    db.close()


@pytest.mark.parametrize("rows", [None, 0, 1, 2, 3, 5, 10, 50, 200])
def test_the_work_of_a_statement_does_not_grow_with_the_queue(rows: int | None) -> None:
    few, many = work(rows, 200), work(rows, 4000)
    grown = {name: (few[name], many[name]) for name in few if many[name] > 2 * few[name] + 300}
    assert not grown


def work(rows: int | None, more: int) -> dict[str, int]:
    """Count the steps of SQLite's VM, in tens, for each statement. `more` groups are added after ANALYZE."""
    db, statements = database(None, rows)
    fill(db, statements, "h", more)
    groups = '{"h4":0}'

    def lease(number: int) -> tuple[int, str, str]:
        return (rows or 0) + number, f"~w:{number}", f"h{number}"

    def settlement(number: int, action: int, argument: object) -> str:
        return orjson.dumps([[*lease(number), action, argument]]).decode()

    db.execute("DELETE FROM rqfast_5_dead WHERE seq=?", lease(11)[:1])
    nacks = settlement(13, DEFER, 1.0)
    program: list[tuple[str, tuple[object, ...]]] = [
        ("ack_verdict", ("[1]", "lane", '{"~w:1":{"1":"h1"}}')),
        ("ack_delete", ("[1]", "lane")),
        ("settle_verdict", (nacks, "lane")),
        ("settle_back", (nacks, "lane")),
        ("settle_extend", (settlement(9, EXTEND, 5.0), "lane")),
        ("settle_dead", (settlement(11, DEAD, ["reason", None]), "lane")),
        ("groups_free", (groups,)),
        ("publish_ready", (groups,)),
        ("groups_drain", ()),
        ("publish_plain", ('{"h4":"1"}',)),
        ("publish_groups", (groups,)),
        ("wake_due", (300,)),
        ("claim_any", (1, 4.5, None, 0, "~x:1")),
        ("claim_heads", ("~x:1", 4.5)),
        ("claim_select", ("~x:1", 4.5)),
        ("claim_high", (1, 4.5, None, 1, "~x:4")),
        ("outcome", ("lane",)),
        ("outcome_high", ("lane",)),
        ("look", (1.0, 0)),
        ("look_high", (1.0, 1)),
        ("lone_claim", ("lane", 1, 0.0, "~x:2", 3.5)),
        ("lone_extend", ("lane", 2, 0.0, *lease(3), 2.5)),
        ("lone_nack", ("lane", 3, 0.0, *lease(3), None)),
        ("lone_ack", ("lane", 4, 0.0, *lease(5))),
        ("lone_ack_claim", ("lane", 5, 0.0, *lease(7), "~x:3", 1.5)),
    ]
    taken = count_steps(db, [(name, statements.queue[name], parameters) for name, parameters in program])
    db.close()
    return taken


def count_steps(db: sqlite3.Connection, program: list[tuple[str, str, tuple[object, ...]]]) -> dict[str, int]:
    """Run statements and return the VM steps of each, in tens, by name."""
    steps = 0

    def count() -> int:
        nonlocal steps
        steps += 1
        return 0

    db.set_progress_handler(count, 10)
    taken = {}
    for name, text, parameters in program:
        steps = 0
        db.execute(text, parameters).fetchall()
        taken[name] = steps
    return taken


@pytest.mark.parametrize("rows", [None, 0, 1, 2, 3, 50, 200])
def test_the_work_of_a_run_does_not_grow_with_its_group(rows: int | None) -> None:
    few, many = run_work(rows, 200), run_work(rows, 4000)
    grown = {name: (few[name], many[name]) for name in few if many[name] > few[name] + 300}
    assert not grown


@pytest.mark.parametrize("rows", [None, 0, 2, 3, 10, 50, 100])
def test_settlements_do_not_read_the_messages_between_them(rows: int | None) -> None:
    def steps(count: int) -> int:
        db, statements = database(None, rows)
        fill(db, statements, "h", count)
        nacks = orjson.dumps([[seq, "~w:1", "h1", 1, 0.0] for seq in (1, count)]).decode()
        taken = count_steps(db, [("nacks", statements.queue["settle_back"], (nacks, "lane"))])
        db.close()
        return taken["nacks"]

    assert steps(2000) <= steps(200) + 10


ACKS_OF_A_RUN = ("run_ack_delete", "ack_delete", "run_ack_order")


def run_work(rows: int | None, count: int) -> dict[str, int]:
    """Do the same for a run of 20 in a group of `count` messages, all due at once."""
    db, statements = database(None, rows)
    db.execute("BEGIN")
    db.executemany("INSERT INTO rqfast_5_messages(group_id,event,published_at) VALUES('hot','1',0)", [()] * count)
    db.execute("COMMIT")
    first = db.execute("SELECT min(seq) FROM rqfast_5_messages WHERE group_id='hot'").fetchone()[0]
    db.execute("INSERT INTO rqfast_5_groups(group_id,turn,head,head_due) VALUES('hot',-5,?,0)", (first,))
    token = "~w:x.1.0+"
    db.execute(statements.queue["clock_step"], (0.0, 2, 0.0))
    db.execute(statements.queue["claim_any"], (1, 30.0, None, 0, token))
    turn = db.execute("SELECT turn FROM rqfast_5_groups WHERE group_id='hot'").fetchone()[0]

    seqs = {str(seq): "hot" for seq in range(first, first + 20)}
    in_order = str(list(map(int, seqs)))

    def listed(*more: object) -> str:
        return orjson.dumps([[int(seq), f"{token}{turn}", "hot", *more] for seq in list(seqs)[1:]]).decode()

    program: list[tuple[str, tuple[object, ...]]] = [
        ("run_pick", (token, 30.0, None, 20, 1 << 20)),
        ("run_claim", (token, 30.0)),
        ("run_read", (token,)),
        ("run_ack_verdict", (in_order, "lane", orjson.dumps({f"{token}{turn}": seqs}).decode(), 0)),
        ("run_settle_verdict", (listed(EXTEND, 5.0), "lane")),
        ("settle_extend", (listed(EXTEND, 5.0), "lane")),
        ("run_cut", (listed(NACK, 0.0), "lane")),
        ("settle_back", (listed(NACK, 0.0), "lane")),
        ("run_advance", ('{"hot":0}',)),
    ]
    taken = count_steps(db, [(name, statements.queue[name], parameters) for name, parameters in program])
    left = db.execute("SELECT count(*), count(token) FROM rqfast_5_queued WHERE group_id='hot'").fetchone()
    assert left == (count, 1), "the run was claimed, and all but its first message given back"
    taken |= count_steps(db, [(name, statements.queue[name], (in_order, "lane")) for name in ACKS_OF_A_RUN])
    assert db.execute("SELECT count(*) FROM rqfast_5_messages WHERE group_id='hot'").fetchone() == (count - 20,)
    db.close()
    return taken


@pytest.mark.parametrize("rows", [None, 0, 2, 3, 50, 200])
def test_the_work_of_the_triggers_does_not_grow_with_the_queue(rows: int | None) -> None:
    few, many = harel_work(rows, 200), harel_work(rows, 4000)
    grown = {name: (few[name], many[name]) for name in few if many[name] > 2 * few[name] + 300}
    assert not grown


def harel_work(rows: int | None, more: int) -> dict[str, int]:
    """Do the same for the statements of harel's publishers."""
    db, statements = database(None, rows)
    for (text,) in harel.stubs(None, has_publishers=True):
        db.execute(text)
    fill(db, statements, "h", more)
    program: list[tuple[str, str, tuple[object, ...]]] = [
        ("publish", "INSERT INTO rqfast_5_messages(group_id,event) VALUES(?,?)", ("h2", "1")),
        ("group", "INSERT OR IGNORE INTO rqfast_5_groups(group_id,priority) VALUES(?,0)", ("h2",)),
        ("first publish", "INSERT INTO rqfast_5_messages(group_id,event) VALUES(?,?)", ("new", "1")),
        ("new group", "INSERT OR IGNORE INTO rqfast_5_groups(group_id,priority) VALUES(?,0)", ("new",)),
    ]
    taken = count_steps(db, program)
    assert db.execute("SELECT count(*) FROM rqfast_5_groups WHERE group_id='new'").fetchone() == (1,)
    db.close()
    return taken


# -- names -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("queue", ["a", "orders", "orders_2", "a_", LONGEST])
def test_a_name_of_a_queue(queue: str) -> None:
    assert check_queue(queue) == queue
    assert len(LONGEST) == 24


def test_no_name_is_the_default_queue() -> None:
    assert check_queue(None) is None
    assert table_names(None)["messages"] == "rqfast_5_messages"
    assert table_names(None)["groups"] == "rqfast_5_groups"


@pytest.mark.parametrize(
    "queue",
    ["", "A", "Orders", "1a", "_a", "a-b", "a b", "a.b", 'a"b', "a'b", "a;b", "ä", "a\n", "a" * 25, "a\0", "\uff41"],
)
def test_what_is_no_name_of_a_queue(queue: str) -> None:
    with pytest.raises(ConfigError, match="queue must be 1 to 24 lower-case letters"):
        check_queue(queue)


@pytest.mark.parametrize("queue", [1, b"orders", ["orders"], True])
def test_what_is_not_text_is_no_name(queue: object) -> None:
    with pytest.raises(ConfigError, match="str or None"):
        check_queue(queue)  # type: ignore[arg-type]


@pytest.mark.parametrize("prefix", ["harel", "_a", "My_App2", "a" * 30])
def test_a_prefix_of_harel(prefix: str) -> None:
    queue = queue_of(None, prefix)
    assert check_queue(queue) == queue
    names = table_names(queue)
    assert (names["messages"], names["groups"]) == (f"rqfast_5__{prefix}_messages", f"rqfast_5__{prefix}_groups")


@pytest.mark.parametrize(
    "prefix", ["", "1a", "a-b", 'a"b', "a;b", "ä", "a\n", "a\0", "a" * 31, "rqfast", "RQFAST_a", "sqlite_", 1, b"harel"]
)
def test_what_is_no_prefix_of_harel(prefix: Any) -> None:
    with pytest.raises(ConfigError, match="prefix must be"):
        queue_of(None, prefix)


def test_queues_share_no_table_index_or_view() -> None:
    queues = (None, "a", "b", "a_b", LONGEST, "prefix:a", "prefix:_a", "prefix:a_b", "prefix:harel")
    names = [name for queue in queues for name in table_names(queue).values()]
    assert len(set(names)) == len(names)
    # No name ends with another one, so no other two queues can collide either.
    own = [name.removeprefix("rqfast_5_a") for name in table_names("a").values()]
    assert not [(one, other) for one in own for other in own if one != other and one.endswith(other)]


def test_a_quoted_name_is_a_name() -> None:
    db = sqlite3.connect(":memory:")
    db.execute("CREATE TABLE " + quote('or"der') + "(a)")
    assert db.execute("SELECT name FROM sqlite_master").fetchall() == [('or"der',)]
    db.close()
