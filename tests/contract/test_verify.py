"""`rqfast verify` reports each kind of damage, repairs derived data, and reports nothing for a sound queue."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest

from rqfast import Message
from rqfast.arguments.database_url import parse_database_url
from rqfast.sql.objects import REQUIRED
from rqfast.verify.report import DISAGREE, OK, Report
from rqfast.verify.run import verify
from tests.fault.load import Load
from tests.support.backends import BOTH, queue_of
from tests.support.views import Clock, Queue, View, queue_name

TABLES, INDEXES, VIEWS = ([one.name for one in REQUIRED if one.kind == kind] for kind in ("table", "index", "view"))
# Sync or async makes no difference here.
ONCE = [param for param in BOTH if param.values[0][1] == "sync"]


@pytest.fixture(params=ONCE)
def q(request: pytest.FixtureRequest) -> Iterator[Queue]:
    """A queue with a unique name, which no other test uses."""
    yield from queue_of(request, *request.param, queue_name())


@pytest.fixture(params=ONCE)
def default_q(request: pytest.FixtureRequest) -> Iterator[Queue]:
    """The default queue in a database that has no other."""
    yield from queue_of(request, *request.param, None)


def look(q: Queue, *, repair: bool = False, wait: float = 20, is_busy: bool = False) -> Report:
    where = parse_database_url(q.url)
    with pytest.MonkeyPatch.context() as patch:
        if not is_busy:
            # These pauses let other clients finish their writes. Without such clients, they only take time.
            patch.setattr("rqfast.verify.derived_data.INTERVAL", 0)
            patch.setattr("rqfast.verify.nodes.POLL_INTERVAL", 0.005)
        return asyncio.run(verify(where, queue=q.queue or "", repair=repair, wait=wait))


def sound(report: Report) -> None:
    assert (report.findings, report.untold) == ([], [])
    assert [table for table in report.tables if table.difference or table.unread] == []
    assert report.status == OK


def fill(q: Queue, clock: Clock) -> View:
    """Fill every table: 20 groups, and others that are leased, retrying, delayed, paused or dead."""
    view = q.open(clock=clock)
    view.publish_many(Message(f"g{n % 20:02}", n, n % 5, dedup_id=f"d{n}") for n in range(40))
    view.publish("later", 1, delay=100)
    view.pause("paused")
    view.pause("g00")
    for lease in view.claim_many("w", 60, 3):
        view.dead_letter(lease, "broken")
    for lease in view.claim_many("w", 60, 2):
        view.nack(lease, 50)
    running = view.claim_many("w", 60, 4)
    assert len(running) == 4
    view.save_step(running[0], "first", 1, 60)
    assert len(view.claim_run("w", 60, 5)) == 2
    return view


def test_several_publishes_can_share_a_message(q: Queue) -> None:
    view = q.open()
    for n in range(3):
        view.publish("g", n, key="k", if_waiting="replace", expires=60)
    sound(look(q))


def drain(view: View, clock: Clock) -> None:
    """Process all messages."""
    clock.advance(1000)
    for group in ("paused", "g00"):
        view.resume(group)
    left = view.stats().messages
    assert left > 30
    while leases := view.claim_many("w", 600, 100):
        assert view.ack_many(leases) == []
    assert view.stats().messages == view.stats().groups == 0


def test_a_sound_queue_is_sound(q: Queue, clock: Clock) -> None:
    view = fill(q, clock)
    sound(look(q))
    sound(look(q, repair=True))
    drain(view, clock)
    report = look(q)
    sound(report)
    assert report.repaired == [] and report.queues == [q.queue]
    if q.engine != "embedded":
        assert len(report.nodes) == (3 if q.engine == "three nodes" else 1)
        assert {len(table.rows) for table in report.tables} == {len(report.nodes)}
        assert report.index is not None


def test_the_default_queue_is_sound(default_q: Queue, clock: Clock) -> None:
    view = fill(default_q, clock)
    sound(look(default_q))
    drain(view, clock)
    sound(look(default_q, repair=True))


DERIVED = {
    "group_missing": ("DELETE FROM {groups} WHERE group_id IN ('g05','g07')", "g05"),
    "group_empty": ("INSERT INTO {groups}(group_id,turn) VALUES('nothing',1)", "nothing"),
    "group_late": ("UPDATE {groups} SET ready_at=5e14 WHERE group_id='g09'", "g09"),
    "group_late for good": ("UPDATE {groups} SET ready_at=9e15 WHERE paused=0", "g01"),
    "group_waits": ("UPDATE {groups} SET ready_at=7e15, waits_for='g' WHERE group_id='g09'", "g09"),
    "group_priority": ("UPDATE {groups} SET priority=-1 WHERE group_id='g04'", "g04"),
    "group_turn": ("UPDATE {groups} SET turn=5000 WHERE group_id='g03'", "g03"),
    "group_head": ("UPDATE {groups} SET head=33 WHERE group_id='g12'", "g12"),
    "group_head with a wrong time": ("UPDATE {groups} SET head_due=4e9 WHERE group_id='g12'", "g12"),
    "group_lease without an end": ("UPDATE {groups} SET token='~a:1',leased=head WHERE group_id='g12'", "g12"),
    "group_lease of another group": (
        "UPDATE {groups} SET token='~a:1',lease_end=4e9,leased=14 WHERE group_id='g12'",
        "g12",
    ),
    "place_missing": ("DELETE FROM {places} WHERE seq=33", "33"),
    "place_stray": ("INSERT INTO {places} VALUES('g12',5,0,999,NULL)", "999"),
    "notes_left": ("INSERT INTO {notes}(seq,group_id) VALUES(999,'g12')", "999"),
    "state_removing": ("UPDATE {state} SET removing=1", "state"),
    "state_timer": (
        "INSERT INTO {schedules}(name,next_at,group_id,event,rule) "
        "VALUES('s',1,'a','1',json_object('when',7000000,'tz',NULL,'catch_up','none'))",
        "state",
    ),
    "steps_left": ("INSERT INTO {steps}(seq,name,done_at) VALUES(999,'charge',1)", "999"),
    "sequence": ("UPDATE sqlite_sequence SET seq=7 WHERE name={messages!r}", "sqlite_sequence"),
    "sequence gone": ("DELETE FROM sqlite_sequence WHERE name={messages!r}", "sqlite_sequence"),
}


def real(q: Queue, text: str) -> str:
    """Insert the real table names: {groups} as an identifier, {messages!r} as a string."""
    names = {name: q.table(name) for name in TABLES}
    return text.replace("{messages!r}", "'" + names["messages"] + "'").format(**names)


@pytest.mark.slow
@pytest.mark.parametrize("damage", DERIVED)
def test_what_is_derived_is_mended(q: Queue, clock: Clock, damage: str) -> None:
    view = fill(q, clock)
    before = q.sql(f"SELECT * FROM {q.table('messages')} ORDER BY seq")
    statement, subject = DERIVED[damage]
    q.execute(real(q, statement))
    report = look(q)
    assert report.status == DISAGREE
    [found] = report.findings
    assert (found.check, found.subject, found.mendable) == (damage.split()[0], subject, True)
    assert found.queue == q.queue and (
        subject in found.text or found.check in ("state_removing", "state_timer", "sequence")
    )
    assert "~a" not in found.text, "tokens are not told"
    repaired = look(q, repair=True)
    sound(repaired)
    assert len(repaired.repaired) == 1
    again = look(q, repair=True)
    sound(again)
    assert again.repaired == []
    assert q.sql(f"SELECT * FROM {q.table('messages')} ORDER BY seq") == before, "messages are not touched"
    assert view.publish("g10", "new", dedup_id="new") == 42
    drain(view, clock)
    sound(look(q))


@pytest.mark.slow
def test_many_groups_are_mended(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish_many((f"g{n}", n) for n in range(12_000))
    q.execute(real(q, "DELETE FROM {groups} WHERE rowid>1"))
    report = look(q)
    assert report.findings[0].count == 11_999 and "11,999" in report.findings[0].text
    assert look(q, repair=True).repaired == [f"queue {q.queue}: restored the rows of 11,999 groups"]
    sound(look(q))
    assert view.stats().ready == 12_000
    seen = {lease.seq for lease in view.claim_many("w", 60, 500)}
    assert seen == set(range(1, 501)), "they come back in the order of their messages"


OTHER = {
    "state_row": ["DELETE FROM {state}"],
    "state_value": ["UPDATE {state} SET turn='many'"],
    "group_priority": ["UPDATE {groups} SET priority=7 WHERE group_id='g04'"],
    "message_lock": ["UPDATE {notes} SET parked_until='never' WHERE parked_until NOTNULL"],
    "message_value": ["UPDATE {notes} SET attempts=-1"],
    "dead_again": [
        "INSERT INTO {messages}(seq,group_id,event,due) SELECT seq,group_id,event,due FROM {dead} ORDER BY seq LIMIT 1"
    ],
    "dead_priority": ["UPDATE {dead} SET priority=9 WHERE seq=(SELECT min(seq) FROM {dead})"],
    "lane_number": ["INSERT INTO {lane}(lane,n,at) VALUES('x',-1,0)"],
    "dedup_seq": ["UPDATE {dedup} SET seq=3 WHERE id='d9'"],
}


@pytest.mark.slow
@pytest.mark.parametrize("damage", OTHER)
def test_what_is_not_derived_is_named(q: Queue, clock: Clock, damage: str) -> None:
    fill(q, clock)
    for statement in OTHER[damage]:
        q.execute(real(q, statement))
    for repair in (False, True):
        report = look(q, repair=repair)
        assert report.status == DISAGREE
        names = {found.check for found in report.findings if not found.mendable}
        assert names == {damage.split()[0]}
        assert not any("~" in found.text for found in report.findings), "tokens are not told"


@pytest.mark.slow
@pytest.mark.parametrize("name", [*INDEXES, *VIEWS])
def test_an_index_or_view_that_is_missing_is_made_anew(q: Queue, clock: Clock, name: str) -> None:
    view = fill(q, clock)
    q.execute(f"DROP {'INDEX' if name in INDEXES else 'VIEW'} {q.table(name)}")
    q.execute(real(q, "DELETE FROM {groups} WHERE group_id='g05'"))
    report = look(q)
    assert report.status == DISAGREE
    assert (report.findings[0].check, report.findings[0].subject) == ("objects", q.table(name))
    if name in ("n_parked", "n_expires"):
        assert any(q.table(name) in untold for untold in report.untold)
    sound(look(q, repair=True))
    drain(view, clock)
    sound(look(q))


def test_an_index_that_is_another_is_made_anew(q: Queue, clock: Clock) -> None:
    view = fill(q, clock)
    q.execute(f"DROP INDEX {q.table('p_key')}")
    q.execute(real(q, "CREATE INDEX " + q.table("p_key") + " ON {places}(group_id,key)"))
    [found] = look(q).findings
    assert found.text.endswith("was changed")
    sound(look(q, repair=True))
    drain(view, clock)


@pytest.mark.parametrize("table", TABLES)
def test_a_table_that_is_missing_is_named(q: Queue, clock: Clock, table: str) -> None:
    fill(q, clock)
    q.execute(f"DROP TABLE {q.table(table)}")
    for repair in (False, True):
        report = look(q, repair=repair)
        assert report.status == DISAGREE
        assert q.table(table) in [found.subject for found in report.findings if found.check == "tables"]


def test_a_table_that_lacks_a_column_is_named(q: Queue, clock: Clock) -> None:
    fill(q, clock)
    # SQLite keeps a column as long as a trigger or a view uses it, also through another view.
    find = "SELECT type,name,sql FROM sqlite_master WHERE type IN ('trigger','view') AND instr(name,?)=1 ORDER BY type"
    objects = q.sql(find, q.table("messages").removesuffix("messages"))
    for kind, name, _ in objects:
        q.execute(f'DROP {kind} "{name}"')
    q.execute(real(q, "ALTER TABLE {messages} DROP COLUMN headers"))
    for _, _, text in reversed(objects):
        q.execute(text)
    report = look(q)
    assert [(found.check, found.subject) for found in report.findings] == [("tables", q.table("messages"))]


@pytest.mark.slow
def test_nothing_is_found_while_it_is_used(q: Queue) -> None:
    """Every check under load finds sound bookkeeping. Comparing the nodes may have to wait."""
    load = Load(publishers=2, workers=4, count=150)
    q.open().close()
    load.start(q.open)
    looks = 0
    while len(load.acked) < load.total and not load.errors and looks < 50:
        report = look(q, repair=True, wait=0.2, is_busy=True)
        assert report.findings == [] and report.repaired == []
        assert not any(table.difference for table in report.tables)
        assert all("busy" in untold for untold in report.untold)
        looks += 1
    load.finish()
    sound(look(q))
    assert looks > 0
