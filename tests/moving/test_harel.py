"""rqfast as the transport of harel, and the code in the guide. Needs the extra `harel`."""

import json
import os
import subprocess
import sys
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest

import rqfast
from tests.docs.pages import blocks
from tests.moving.mixed import MixedQueue
from tests.support.cluster import wait_until
from tests.support.command import call
from tests.support.legacy_tables import take_over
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
    """Each check opens its own queue, with a prefix."""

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
    take_over(q, "prefix:harel")
    with closing(old), lines_of_the_page("+", q.url) as new:
        old.publish("g", Event(kind="old"))
        new.publish("g", Event(kind="new", data={"total": 3}))
        for kind in [*map(str, range(waiting)), "old"]:
            lease = new.claim("w", 60)
            assert lease.event.kind == kind
            new.ack(lease)
        assert new.claim("w", 60).event.data == {"total": 3}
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

        if str(url).startswith("http"):
            assert call("schema", "upgrade", "--url", url, "--queue", f"prefix:{prefix}").ok
        with subprocess.Popen([sys.executable, launcher.title], cwd=folder, env=os.environ | variables) as worker:
            try:
                send("Send", "Sent")
                send("Arrive", "Arrived")
            finally:
                worker.terminate()
        assert worker.returncode == 0
        assert [store.load(one).outcome for one in parcels] == ["success"] * GROUPS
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
