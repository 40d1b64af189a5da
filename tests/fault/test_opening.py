"""A queue that cannot be opened raises at once. Missing tables never look like success."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest

import rqfast
from tests.fault.calls import GROUP, rows, take
from tests.fault.queues import FaultyQueue, faulty_queue
from tests.support.cluster import Cluster
from tests.support.time_limit import within
from tests.support.views import View, open_address

pytestmark = pytest.mark.cluster


def raises_at_once(kind: type[BaseException], step: Callable[[], Any], match: str | None = None) -> BaseException:
    with within(3), pytest.raises(kind, match=match) as caught:
        step()
    return caught.value


@pytest.fixture(scope="module")
def locked() -> Iterator[Cluster]:
    """A node that requires a user and a password."""
    with Cluster(1, auth=("user", "p@ss:w/rd")) as cluster:
        yield cluster


@pytest.mark.parametrize("colour", ["sync", "async"])
@pytest.mark.parametrize("user", ["", "user:wrong@", "nobody:p%40ss%3Aw%2Frd@"])
def test_a_wrong_password_raises_at_once(locked: Cluster, user: str, colour: str) -> None:
    with faulty_queue("one node", colour, locked) as q:
        q.url = q.url.replace("//", f"//{user}")
        error = raises_at_once(rqfast.RqfastError, q.open, match="401")
        assert not isinstance(error, rqfast.Unavailable | rqfast.OutcomeUnknown)
        assert "p@ss" not in str(error)
        assert "wrong" not in str(error)


@pytest.mark.parametrize("colour", ["sync", "async"])
def test_the_right_password_opens(locked: Cluster, colour: str) -> None:
    with faulty_queue("one node", colour, locked) as q:
        in_options = q.open(auth=("user", "p@ss:w/rd"))
        q.url = q.url.replace("//", "//user:p%40ss%3Aw%2Frd@")
        in_url = q.open()
        seqs = [in_options.publish(GROUP, 1), in_url.publish(GROUP, 2)]
        assert rows(q) == [(seq,) for seq in seqs]


def test_a_password_changed_under_a_running_client(locked: Cluster) -> None:
    with faulty_queue("one node", "async", locked) as q:
        view = q.open(auth=("user", "p@ss:w/rd"))
        view.publish(GROUP, 1)
        q.proxy.answer(401, count=None)
        raises_at_once(rqfast.RqfastError, lambda: view.publish(GROUP, 2), match="401")
        q.proxied.clear()
        view.publish(GROUP, 3)
        assert rows(q, "event") == [("1",), ("3",)]


def test_a_queue_that_is_not_there_raises_at_once(q: FaultyQueue) -> None:
    raises_at_once(rqfast.SchemaError, lambda: q.open(create=False), match=str(q.queue))


def test_a_version_that_is_not_known_raises_at_once(q: FaultyQueue) -> None:
    q.open().close()
    q.execute("UPDATE rqfast_schema SET version=9999 WHERE queue=?", q.queue)
    raises_at_once(rqfast.SchemaError, q.open, match="9999")


def test_a_foreign_table_in_the_way_raises_at_once_and_nothing_stays(q: FaultyQueue) -> None:
    q.execute(f"CREATE TABLE {q.table('state')}(something_else TEXT)")
    raises_at_once(rqfast.RqfastError, q.open)
    prefix = f"rqfast_5_{q.queue}_"
    found = q.sql("SELECT name FROM sqlite_master WHERE substr(name,1,?)=?", len(prefix), prefix)
    assert found == [(f"{prefix}state",)]


@pytest.mark.parametrize("url", ["http://", "http://127.0.0.1:notaport", "ftp://127.0.0.1:4001", "http://a:1,:2"])
@pytest.mark.parametrize("colour", ["sync", "async"])
def test_a_bad_url_raises_at_once(q: FaultyQueue, url: str, colour: str) -> None:
    raises_at_once(rqfast.ConfigError, lambda: open_address(q.address._replace(url=url, colour=colour)))


def settle(view: View, lease: rqfast.Lease[Any]) -> None:
    view.ack(lease)


USES: dict[str, Callable[[View, rqfast.Lease[Any]], Any]] = {
    "publish": lambda view, lease: view.publish("h", 1),
    "publish with a rank": lambda view, lease: view.publish("h", 1, rank=1),
    "claim": lambda view, lease: view.claim("w"),
    "ack": lambda view, lease: view.ack(lease),
    "nack": lambda view, lease: view.nack(lease),
    "extend": lambda view, lease: view.extend(lease, 60),
}
each_use = pytest.mark.parametrize("use", [pytest.param(USES[name], id=name) for name in USES])


@each_use
@pytest.mark.parametrize("table", ["messages", "groups", "state", "lane"])
def test_a_table_dropped_under_a_running_client(
    q: FaultyQueue, table: str, use: Callable[[View, rqfast.Lease[Any]], Any]
) -> None:
    view = q.open()
    view.publish_many([("f", 0), (GROUP, 0)])
    lease = take(view)
    q.execute(f"DROP TABLE {q.table(table)}")
    before = contents(q)
    if table == "messages" and use in (USES["nack"], USES["extend"]):
        # These calls neither read nor write the message.
        use(view, lease)
        assert contents(q)["groups"] != before["groups"]
        return
    error = raises_at_once(rqfast.SchemaError, lambda: use(view, lease))
    assert "nothing was applied" in str(error)
    assert contents(q) == before


def contents(q: FaultyQueue) -> dict[str, list[tuple[Any, ...]]]:
    """Return all rows of the queue's existing tables. For lanes, only sum their counters."""
    there = {name for (name,) in q.sql("SELECT name FROM sqlite_master WHERE type='table'")}
    columns = dict.fromkeys(("messages", "places", "notes", "groups", "state", "dedup", "dead"), "*")
    columns["lane"] = "sum(n)"
    return {
        table: q.sql(f"SELECT {what} FROM {q.table(table)}")
        for table, what in columns.items()
        if q.table(table) in there
    }


@pytest.mark.parametrize("index", ["n_parked", "g_ready"])
def test_an_index_dropped_under_a_running_client_stops_its_claims(q: FaultyQueue, index: str) -> None:
    view = q.open()
    view.publish(GROUP, 0)
    q.execute(f"DROP INDEX {q.table(index)}")
    raises_at_once(rqfast.SchemaError, lambda: view.claim("w"))
    assert rows(q, "token, attempts") == [(None, 0)]


@each_use
@pytest.mark.parametrize("index", ["n_parked", "g_running", "g_ready", "g_due"])
def test_a_dropped_index_never_makes_a_false_success(
    q: FaultyQueue, index: str, use: Callable[[View, rqfast.Lease[Any]], Any]
) -> None:
    """A call either works without the index or raises a `SchemaError` that states the outcome."""
    view = q.open()
    view.publish_many([("f", 0), (GROUP, 0)])
    lease = take(view)
    q.execute(f"DROP INDEX {q.table(index)}")
    everything, before = contents(q), rows(q, "seq, token, attempts, lease_end")
    refused, answer = None, None
    try:
        answer = use(view, lease)
    except rqfast.SchemaError as error:
        refused = str(error)
    if refused is not None:
        assert contents(q) == everything or "may have taken effect in part" in refused
        return
    assert rows(q, "seq, token, attempts, lease_end") != before, f"told {answer!r}, nothing was done"


@pytest.mark.parametrize("view_name", ["any", "high", "claimed", "claimed to a run", "leasing", "stored_head"])
def test_a_dropped_view_stops_claims_and_takes_no_message(q: FaultyQueue, view_name: str) -> None:
    view = q.open()
    view.publish(GROUP, 0, priority=2)
    q.execute(f"DROP VIEW {q.table(view_name.split()[0])}")
    # Without this view, a lone claim gets its full form, which reads the others.
    q.execute(f"DROP VIEW {q.table('claiming')}")
    claim = {"claimed to a run": view.claim_run, "claimed": partial(view.claim_many, limit=2)}.get(
        view_name, view.claim
    )
    error = raises_at_once(rqfast.SchemaError, lambda: claim("w", min_priority=int(view_name == "high")))
    # The other views are read by a statement with RETURNING, which v8 skips.
    assert ("nothing was applied" in str(error)) == (view_name in ("any", "high", "claimed", "claimed to a run"))
    assert rows(q, "token, attempts") == [(None, 0)]
    assert view.publish(GROUP, 1) == rows(q)[-1][0]


@pytest.mark.parametrize("view_name", ["any", "leasing", "stored_head", "claiming", "lone_head"])
def test_a_lone_claim_works_if_only_one_of_its_forms_has_lost_a_view(q: FaultyQueue, view_name: str) -> None:
    view = q.open()
    view.publish(GROUP, 0)
    q.execute(f"DROP VIEW {q.table(view_name)}")
    lease = view.claim("w")
    assert rows(q, "seq, token, attempts") == [(lease.seq, lease.token, 1)]


def test_another_client_is_not_disturbed_by_one_that_cannot_open(q: FaultyQueue) -> None:
    view = q.open()
    view.publish(GROUP, 1)
    with pytest.raises(rqfast.SchemaError):
        open_address(q.address, queue=f"{q.queue}x", create=False)
    assert take(view).event == 1
