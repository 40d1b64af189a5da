"""The examples run unchanged, as a user would start them. Those that promise to continue are also killed."""

from __future__ import annotations

import subprocess
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.subscriptions.killing import EXIT, run_example
from tests.support.backends import ENGINES
from tests.support.processes import ChildProcess
from tests.support.script import run_python
from tests.support.selection import size
from tests.support.views import Database

pytestmark = pytest.mark.slow

EXAMPLES = Path(__file__).parents[2] / "examples"
SECONDS = 100.0

# The examples' tables.
TABLES = (
    "sync_jobs", "sync_jobs_dead", "orders", "shipments", "started", "steps", "charges", "parcels", "invoices", "mails",
)  # fmt: skip

PRINTED = {
    "crm_sync": [
        "1 timed out",
        "1 Lyon arrived at attempt 2",
        "2 Oslo arrived at attempt 1",
        "4 Rome arrived at attempt 1",
        "5 Bern arrived at attempt 1",
        'given up: {"customer": 3, "city": ""}: failed after 3 attempts',
        "4 changes arrived, 1 given up, 3 failures",
    ],
    "crm_sync_by_hand": [
        "crm fifo {'id': 'id', 'group': 'target', 'attempt': 'attempt', 'locked_until': 'locked_until', "
        "'payload': 'payload', 'headers': 'headers'}",
        "in order: {1: 'Lyon', 2: 'Oslo', 4: 'Rome', 5: 'Bern'}; 1 given up",
    ],
    "outbox": [*(f"order {number} placed" for number in range(1, 6)), "shipped: 1 2 3 4 5"],
    "chain": [f"{step} 5 times, for 5 orders" for step in ("charged", "packed", "sent")],
    "order_steps": ["5 charges, 5 parcels, 5 invoices"],
    "welcome": ["5 welcome mails", "5 tips mails"],
    "fan_in": ["5,000 readings of 1,000 customers, 1,000 of them in order"],
    "pipeline": ["published 5000 new rows", "the table has 5000 orders"],
    "shop": ["10 orders are done"],
    "moving_over": [
        "the old worker is locked out: True",
        "the old publisher is locked out: True",
        "160 messages, each once: True; 8 groups in order",
    ],
}


@pytest.fixture(
    params=["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))], ids=["embedded", "one node"]
)
def database(request: pytest.FixtureRequest) -> Iterator[Database]:
    """A database without queues, before and after."""
    found = ENGINES[request.param](request)
    clean(found)
    yield found
    clean(found)
    found.close()


def clean(database: Database) -> None:
    for queue in (None, "inbox"):
        database.drop(queue)
    for table in TABLES:
        database.execute(f"DROP TABLE IF EXISTS {table}", ())


def test_each_example_is_known() -> None:
    assert {path.stem for path in EXAMPLES.glob("*.py")} == PRINTED.keys()


def check(name: str, ran: subprocess.CompletedProcess[str]) -> None:
    assert ran.returncode == 0, ran.stdout + ran.stderr
    printed = ran.stdout.splitlines()
    assert [line for line in printed if line in PRINTED[name]] == PRINTED[name], ran.stdout + ran.stderr


# The legacy client speaks HTTP only, so its example needs a server.
@pytest.mark.parametrize("name", [name for name in PRINTED if name != "moving_over"])
def test_the_example_runs_by_itself(name: str, tmp_path: Path) -> None:
    check(name, run_python(tmp_path, str(EXAMPLES / f"{name}.py")))
    assert list(tmp_path.iterdir()) == []


# Other tests kill these, and run them to the end with a URL.
KILLED = ("outbox", "chain", "order_steps", "welcome")
EACH = [
    pytest.param(engine, name, marks=pytest.mark.cluster(engine) if engine == "one node" else ())
    for engine in ("embedded", "one node")
    for name in PRINTED
    if name not in KILLED and (engine, name) != ("embedded", "moving_over")
]


@pytest.mark.parametrize(("database", "name"), EACH, indirect=["database"])
def test_the_example_runs_with_a_url(name: str, database: Database, tmp_path: Path) -> None:
    check(name, run_python(tmp_path, str(EXAMPLES / f"{name}.py"), database.url))


# -- killed at every step ---------------------------------------------------------------------------------


def run(folder: Path, name: str, url: str, orders: int, kill_at: str | None = None) -> bool:
    """Run the example for `orders` orders. Return whether it was killed."""
    arguments = (EXAMPLES / f"{name}.py", [url, str(orders)], folder, kill_at)
    process = ChildProcess(target=run_example, args=arguments)
    process.start()
    process.join(SECONDS)
    ended = process.exitcode
    process.kill()
    assert ended in (0, EXIT), (kill_at, ended, (folder / "output").read_text(encoding="utf-8"))
    return ended == EXIT


def steps(name: str, database: Database, folder: Path) -> list[str]:
    """List all steps at which the example can be killed."""
    assert not run(folder, name, database.url, 2)
    return (folder / "steps").read_text(encoding="utf-8").splitlines()


def some_of(found: list[str], count: int) -> list[str]:
    """Return all lines of the example, and others evenly spread."""
    own = [one for one in found if one.startswith("example:")]
    other = [one for one in found if not one.startswith("example:")]
    return [*own, *other[:: max(1, len(other) // count)]]


def kill_at_each(name: str, database: Database, folder: Path) -> Iterator[int]:
    """Kill a run at each step, each with one more order. Yield the highest possible number of orders."""
    orders = 2
    killed = 0
    for step in some_of(steps(name, database, folder), size(8, 24)):
        orders += 1
        killed += run(folder, name, database.url, orders, step)
        yield orders
    assert killed > size(4, 20)
    assert not run(folder, name, database.url, orders)
    yield orders


@pytest.mark.timeout(600)
def test_the_outbox_is_killed_at_every_step(database: Database, tmp_path: Path) -> None:
    placed, shipped, orders = [], [], 0
    for orders in kill_at_each("outbox", database, tmp_path):
        placed = numbers(database, "SELECT number FROM orders")
        shipped = numbers(database, "SELECT number FROM shipments")
        published = numbers(database, "SELECT event ->> 'number' FROM rqfast_5_messages")
        assert set(placed) <= set(range(1, orders + 1))
        # Each order is either shipped or still has its event.
        assert sorted(placed) == sorted(shipped + published)
    assert sorted(placed) == sorted(shipped) == list(range(1, orders + 1))


@pytest.mark.timeout(600)
def test_the_chain_is_killed_at_every_step(database: Database, tmp_path: Path) -> None:
    order = ("charged", "packed", "sent")
    waits_for = {"charge": "charged", "pack": "packed", "send": "sent"}
    started, done, most = [], [], 0
    for most in kill_at_each("chain", database, tmp_path):  # noqa: B007 - the last is what was asked for
        started = numbers(database, "SELECT number FROM started")
        done = database.sql("SELECT number, step FROM steps", ())
        assert [one for one, times in Counter(done).items() if times > 1] == []
        left = {number: group for group, number in split(database.sql("SELECT group_id FROM rqfast_5_messages", ()))}
        for number in started:
            reached = [step for step in order if (number, step) in done]
            assert reached == list(order[: len(reached)])
            # One message represents the next step.
            following = waits_for[left.pop(number)] if number in left else None
            assert following == (order[len(reached)] if len(reached) < 3 else None)
        assert left == {}
    assert sorted(started) == list(range(1, most + 1)) and len(done) == 3 * most


@pytest.mark.timeout(600)
def test_an_order_with_steps_is_killed_at_every_step(database: Database, tmp_path: Path) -> None:
    orders = 0
    invoices: list[Any] = []
    for orders in kill_at_each("order_steps", database, tmp_path):  # noqa: B007 - the last is what was asked for
        # Each answer that an invoice names is that of the service.
        invoices = database.sql(
            "SELECT i.number, c.key, p.key FROM invoices i LEFT JOIN charges c ON c.id=i.charge "
            "LEFT JOIN parcels p ON p.id=i.parcel ORDER BY i.number",
            (),
        )
        assert invoices == [(number, f"order-{number}", f"order-{number}") for number, _, _ in invoices]
    assert [number for number, _, _ in invoices] == list(range(1, orders + 1))
    assert database.sql("SELECT * FROM rqfast_5_steps", ()) == []


@pytest.mark.timeout(600)
def test_a_handler_that_sleeps_is_killed_at_every_step(database: Database, tmp_path: Path) -> None:
    users = 0
    for users in kill_at_each("welcome", database, tmp_path):  # noqa: B007 - the last is what was asked for
        mails = dict(database.sql("SELECT key, sent_at FROM mails", ()))
        for key, sent_at in mails.items():
            kind, user = key.split("-")
            assert kind == "welcome" or sent_at >= mails[f"welcome-{user}"] + 0.5
    assert mails.keys() == {f"{kind}-{user}" for kind in ("welcome", "tips") for user in range(1, users + 1)}


def numbers(database: Database, statement: str) -> list[int]:
    if not has_tables(database):
        return []
    return [row[0] for row in database.sql(statement, ())]


def has_tables(database: Database) -> bool:
    return bool(database.sql("SELECT 1 FROM sqlite_master WHERE name IN ('shipments', 'steps')", ()))


def split(rows: list[tuple[str]]) -> Iterator[tuple[str, int]]:
    for (group_id,) in rows:
        group, _, number = group_id.partition("/")
        yield group, int(number)
