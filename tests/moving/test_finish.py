"""`rqfast schema finish`, without a legacy worker."""

from __future__ import annotations

import asyncio
import threading

import pytest

from bench.reference import Event
from rqfast.arguments.database_url import parse_database_url
from rqfast.sql.migrations import SCHEMA_VERSION
from rqfast.verify.run import verify
from tests.moving.mixed import MixedQueue, triggers
from tests.support.command import call
from tests.support.legacy_tables import make_old


def schema(url: str, command: str, *arguments: str) -> str:
    """Return what it prints."""
    return call("schema", command, "--url", url, *arguments).ok.out


def test_finish_drops_the_triggers_and_may_be_repeated(any_q: MixedQueue) -> None:
    make_old(any_q)
    view = any_q.open()
    assert "old workers  allowed" in schema(any_q.url, "show")
    assert schema(any_q.url, "finish").startswith("Done")
    assert triggers(any_q) == 0
    assert schema(any_q.url, "finish").startswith("Nothing to do")
    assert "not allowed" in schema(any_q.url, "show")
    # Open clients keep working, and new ones do not recreate the triggers.
    for transport in (view, any_q.open()):
        transport.publish("g", 1)
        lease = transport.claim("w", 60)
        assert lease is not None
        transport.nack(lease)
        lease = transport.claim("w", 60)
        assert lease is not None
        transport.ack(lease)
    assert triggers(any_q) == 0
    assert any_q.sql("SELECT count(*) FROM messages") == [(0,)]


def test_finish_in_the_tables_of_harel(any_q: MixedQueue) -> None:
    queue = ("--queue", "prefix:harel")
    view = any_q.open(prefix="harel")
    assert asyncio.run(verify(parse_database_url(any_q.url), queue="prefix:harel")).findings == []
    assert "old workers  allowed" in schema(any_q.url, "show", *queue)
    assert schema(any_q.url, "finish", *queue).startswith("Done")
    assert triggers(any_q) == 0
    assert "not allowed" in schema(any_q.url, "show", *queue)
    view.publish("g", 1)
    assert view.claim("w") is not None


def test_finish_while_workers_of_rqfast_are_at_work(any_q: MixedQueue) -> None:
    view = any_q.open()
    view.publish_many((f"g{n % 20}", n) for n in range(300))
    done: list[int] = []
    errors: list[BaseException] = []

    def work() -> None:
        try:
            lease = view.claim("w", 600)
            while lease is not None:
                done.append(lease.event)
                lease = view.claim("w", 600, ack=lease)
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=work, daemon=True) for _ in range(4)]
    for thread in threads:
        thread.start()
    schema(any_q.url, "finish")
    for thread in threads:
        thread.join(60)
    assert errors == []
    # A worker may find nothing while others hold the last groups.
    rest = view.claim_many("w", 600, 100)
    assert sorted(done + [lease.event for lease in rest]) == list(range(300))


def test_finish_warns_of_old_workers_that_are_still_at_work(q: MixedQueue) -> None:
    plain = q.open_plain()
    plain.publish("g", Event(1))
    q.open()
    assert plain.claim("old", 600.0) is not None
    assert "they are running 1 message" in schema(q.url, "show")
    assert "still running 1 message" in schema(q.url, "finish")


def test_a_queue_with_a_name_has_no_triggers(any_q: MixedQueue) -> None:
    any_q.open(queue="orders")
    assert triggers(any_q) == 0
    with pytest.raises(AssertionError, match="the default queue is not in this database; queues that are: orders"):
        schema(any_q.url, "finish")
    assert f"orders (version {SCHEMA_VERSION})" in schema(any_q.url, "show")


def test_a_fresh_file_has_no_triggers(any_q: MixedQueue) -> None:
    """The legacy client needs a server. Only there do new tables have triggers."""
    any_q.open()
    assert triggers(any_q) == (0 if any_q.engine in ("embedded", "hub on file") else 9)
