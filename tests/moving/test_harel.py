"""rqfast as the transport of harel, and workers of both on one queue. Needs the extra `harel`."""

from __future__ import annotations

import json
import os
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.docs.pages import blocks
from tests.moving.mixed import MixedQueue
from tests.support.cluster import wait_until
from tests.support.command import call
from tests.support.plain import first_node
from tests.support.views import queue_name, run_async

pytest.importorskip("harel", reason="harel is not installed: pip install '.[harel]'")

from harel import definition_from_dsl
from harel.engine.distributed import DistributedRunner
from harel.engine.store import SqliteStore
from harel.engine.transport import RqliteTransport, SqliteTransport
from harel.spec.states import Event
from harel.testing.transport import assert_async_transport_contract, assert_transport_contract

GROUPS = 3
MESSAGES = 30
# Only the right order of its events ends this machine.
MACHINE = """
event Send {}
event Arrive {}
machine parcel {
  initial Packed
  state Packed {}
  state Sent {}
  final Arrived success
  from Packed to Sent on Send
  from Sent to Arrived on Arrive
}
"""


@pytest.mark.slow
def test_the_contract_of_harel(any_q: MixedQueue) -> None:
    """Each check opens its own queue, in harel's tables."""

    def options(clock: Callable[[], float]) -> dict[str, Any]:
        return {"prefix": queue_name(), "clock": clock, "decode": Event.model_validate_json}

    if any_q.colour == "sync":
        assert_transport_contract(lambda clock: rqfast.connect(any_q.url, **options(clock)))
    else:
        contract = assert_async_transport_contract(lambda clock: rqfast.connect_async(any_q.url, **options(clock)))
        run_async(contract, "the contract of harel")


def lines_of_the_page(sign, url):
    """Run the lines of the first diff of the page, before or after the change. Return its transport."""
    lines = blocks("docs/guides/moving-over.md", "diff")[0].text.splitlines()
    names = {"url": url}
    exec("\n".join(line[1:] for line in lines if line.startswith(sign)), names)
    return names["transport"]


@pytest.mark.parametrize("waiting", [0, 2])
def test_the_line_of_the_page_serves_the_queue_of_harel(q, waiting, caplog):
    old = lines_of_the_page("-", first_node(q.url))
    for n in range(waiting):
        old.publish("g", Event(kind=str(n)))
    with closing(old), lines_of_the_page("+", q.url) as new:
        old.publish("g", Event(kind="old"))
        new.publish("g", Event(kind="new", data={"total": 3}))
        for kind in [*map(str, range(waiting)), "old"]:
            lease = new.claim("w", 60)
            assert lease.event.kind == kind
            new.ack(lease)
        assert old.claim("w", 60).event.data == {"total": 3}
        assert new.queues() == ["prefix:harel"] and not caplog.records
        new.ack(lease)
        assert "the lease was lost" in caplog.text


def test_the_line_of_the_page_also_replaces_the_transport_for_a_file(tmp_path):
    with closing(SqliteTransport(tmp_path / "q.db")) as old, lines_of_the_page("+", tmp_path / "q.db") as new:
        old.publish("g", event := Event(kind="paid"))
        assert new.claim("w", 60).event == event


def run_the_launcher(folder, url, transport, **variables):
    """Let harel's own transport start some machines, and the page's launcher finish them. Then stop the launcher."""
    (launcher,) = blocks("docs/guides/moving-over.md", "python")
    (folder / launcher.title).write_text(launcher.text, encoding="utf-8")
    (folder / "parcel.stm").write_text(MACHINE, encoding="utf-8")
    variables |= {"HAREL_STORE_DB": "harel.db", "HAREL_DEFINITIONS_DIR": ".", "PYTHONPATH": os.pathsep.join(sys.path)}
    prefix = variables.get("HAREL_PREFIX", "harel")
    with closing(transport), closing(SqliteStore(folder / "harel.db", prefix=prefix)) as store:
        runner = DistributedRunner(
            store, transport, {"parcel": definition_from_dsl(MACHINE, "parcel")}, execution="inline"
        )
        parcels = [runner.create("parcel").id for _ in range(GROUPS)]

        def send(kind, state):
            for parcel in parcels:
                runner.send(parcel, Event(kind=kind))
            wait_until(
                state, lambda: worker.poll() is not None or {store.load(one).active_path for one in parcels} == {state}
            )

        with subprocess.Popen([sys.executable, launcher.title], cwd=folder, env=os.environ | variables) as worker:
            try:
                send("Send", "Sent")
                send("Arrive", "Arrived")
            finally:
                worker.terminate()
        assert worker.returncode == 0
        assert [store.load(one).outcome for one in parcels] == ["success"] * GROUPS
    # The command knows the queue only if the launcher has opened it with rqfast.
    stats = call("stats", "--url", str(url), "--queue", f"prefix:{prefix}", "--json")
    assert json.loads(stats.ok.out)["messages"] == 0


needs_signals = pytest.mark.skipif(sys.platform == "win32", reason="harel's worker needs signal handlers in its loop")


@pytest.mark.slow
@needs_signals
def test_the_launcher_runs_the_worker_of_harel_on_a_file(tmp_path):
    path = tmp_path / "harel.db"
    run_the_launcher(
        tmp_path, path, SqliteTransport(path), HAREL_TRANSPORT_BACKEND="sqlite", HAREL_TRANSPORT_DB=str(path)
    )


@pytest.mark.slow
@needs_signals
@pytest.mark.not_on("sync", reason="the launcher always opens an async queue")
def test_the_launcher_runs_the_worker_of_harel_on_a_server(q, tmp_path):
    url, prefix = first_node(q.url), queue_name()
    variables = {"HAREL_TRANSPORT_BACKEND": "rqlite", "HAREL_RQLITE_URL": url, "HAREL_PREFIX": prefix}
    run_the_launcher(tmp_path, url, RqliteTransport(url, prefix=prefix), **variables)


def test_workers_of_harel_and_rqfast_share_a_queue(q: MixedQueue) -> None:
    """On a server. A paused group is paused for both."""
    harel = RqliteTransport(first_node(q.url))
    for n in range(MESSAGES // 2):
        harel.publish(f"g{n % GROUPS}", Event(kind=str(n)))
    view = q.open(prefix="harel", decode=Event.model_validate_json)
    for n in range(MESSAGES // 2, MESSAGES):
        (harel, view)[n % 2].publish(f"g{n % GROUPS}", Event(kind=str(n)))
    view.publish("paused", Event(kind="paused"))
    view.pause("paused")
    done: dict[str, list[int]] = {}
    end = time.monotonic() + 60
    while sum(map(len, done.values())) < MESSAGES:
        assert time.monotonic() < end, f"waited 60 s for {MESSAGES} messages, got {done}"
        for transport in (harel, view):
            lease = transport.claim("w", 60)
            if lease is not None:
                done.setdefault(lease.group_id, []).append(int(lease.event.kind))
                transport.ack(lease)
    assert done == {f"g{k}": list(range(k, MESSAGES, GROUPS)) for k in range(GROUPS)}
    assert harel.claim("w", 60) is None
    harel.close()


def test_workers_of_harel_cannot_share_a_queue_in_a_file(tmp_path: Path) -> None:
    """They would not notice that a message is held back.  harel's publishers still work."""
    harel = SqliteTransport(tmp_path / "queue.db")
    for n in range(3):
        harel.publish("g", Event(kind=str(n)))
    held = harel.claim("harel", 60)
    with rqfast.connect(tmp_path / "queue.db", prefix="harel", decode=Event.model_validate_json) as transport:
        harel.publish("g", Event(kind="3"))
        assert transport.claim("w") is None
        harel.ack(held)
        with pytest.raises(sqlite3.IntegrityError, match="stop the workers of harel"):
            harel.claim("harel", 60)
        harel.close()
        for n in range(1, 4):
            lease = transport.claim("w")
            assert lease is not None and lease.event.kind == str(n)
            transport.ack(lease)
