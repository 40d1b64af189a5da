"""Real processes of 0.5.0 stay connected while their queue is upgraded. Afterwards they can change nothing."""

import os
import subprocess
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

import rqfast
from tests.support.cluster import Cluster
from tests.support.command import call
from tests.support.databases import ClusterDatabase, EmbeddedDatabase
from tests.support.hub import HubProcess
from tests.support.older import source_of

# The first test compiles the release.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

OWN = [["INSERT INTO own VALUES(1)"]]
CALLS = [
    "queue.publish('g0', 1)",
    f"queue.publish('g0', 1, with_statements={OWN})",
    "queue.publish('new', 1, key='k', if_waiting='replace')",
    "queue.publish_many([('g0', 1), ('new', 2)], resume='import')",
    "queue.claim()",
    "queue.claim(prefix='g')",
    "queue.claim_many(limit=5)",
    "queue.claim_run(limit=5)",
    "queue.extend(lease, 60)",
    "queue.save_step(lease, 'step', 1, 60)",
    "queue.nack(lease)",
    "queue.defer(lease, 60)",
    "queue.dead_letter(lease, 'why')",
    "queue.ack(lease)",
    f"queue.ack(other, with_statements={OWN})",
    "queue.pause()",
    "queue.pause('g1')",
    "queue.purge('g2')",
    "queue.delete(12)",
    "queue.release('g0')",
    "queue.limit('g', running=1)",
    "queue.keep_history(60)",
    "queue.schedule('daily', '0 0 * * *', 'g0', 1)",
    "queue.stats()",
    "queue.peek('g0')",
    "database.execute('INSERT INTO own VALUES(1)')",
    "finish_the_handler()",
    "rqfast.connect(url, queue=name, hub=hub)",
]
NODE = pytest.mark.cluster("one node")
HUB = pytest.mark.skipif(os.name == "nt", reason="a hub needs Unix sockets")


def contents(database):
    objects = database.sql("SELECT type,name,sql FROM sqlite_master ORDER BY name", ())
    return objects, [database.sql(f'SELECT * FROM "{name}"', ()) for kind, name, _ in objects if kind == "table"]


@pytest.mark.parametrize(
    ("place", "name", "has_hub"),
    [
        ("file", None, False),
        ("file", "orders", False),
        pytest.param("file", "orders", True, marks=HUB),
        pytest.param("node", None, False, marks=NODE),
        pytest.param("node", "orders", False, marks=NODE),
        pytest.param("node", None, True, marks=[NODE, HUB]),
    ],
)
def test_each_call_of_an_old_process_fails_and_changes_nothing(place, name, has_hub, tmp_path, monkeypatch):
    source = source_of("a39bc9e3")
    with ExitStack() as stack:
        if place == "file":
            database = stack.enter_context(closing(EmbeddedDatabase(tmp_path / "q.db")))
            database.sql("PRAGMA journal_mode=WAL", ())
        else:
            database = ClusterDatabase(stack.enter_context(Cluster(1)))
        with monkeypatch.context() as patch:
            patch.syspath_prepend(source)  # The hub gets this path.
            hub = stack.enter_context(HubProcess(database.url)).address if has_hub else ""
        client = stack.enter_context(
            subprocess.Popen(
                [sys.executable, Path(__file__).with_name("old_client.py"), database.url, name or "", hub],
                env=os.environ | {"PYTHONPATH": str(source)},
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        stack.callback(client.kill)

        def old(line):
            print(line, file=client.stdin, flush=True)
            return client.stdout.readline().strip()

        assert client.stdout.readline().startswith(f"0.5.0 {source}")
        for answer, on_terminal in ((b"n\n", True), (b"", False)):
            asked = call("schema", "upgrade", "--url", database.url, stdin=answer, on_terminal=on_terminal)
            assert asked.status != 0 and "still report: billing@" in " ".join(asked.out.split())
        assert old("queue.publish('g0', 12)") == "ok"

        if place == "file":
            rqfast.connect(database.url, queue=name).close()
        else:
            assert call("schema", "upgrade", "--url", database.url, stdin=b"y\n", on_terminal=True).status == 0
        before = contents(database)
        assert [line for line in CALLS if old(line) not in ("SchemaError", "StatementError", "PublishIncomplete")] == []
        assert contents(database) == before

        with rqfast.connect(database.url, queue=name) as queue:
            stats = queue.stats()
            assert (stats.messages, stats.running, stats.workers) == (14, 3, 0)
            assert [one.event for one in queue.peek("g0")] == [0, 4, 8, 12]
        assert not database.sql("SELECT name FROM sqlite_master WHERE name IN ('messages','groups')", ())
