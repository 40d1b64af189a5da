"""The programs in examples/sharding keep each group in order while a cluster is added."""

from __future__ import annotations

import itertools
import json
import os
import runpy
import shutil
import subprocess
import sys
import threading
from collections import Counter, defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

import pytest

import rqfast
from tests.docs.pages import ROOT
from tests.docs.session import Session
from tests.support.cluster import Cluster, wait_until

SECONDS = 60
CUSTOMERS = [f"customer-{number}/" for number in range(30)]
# The reader's module. Each order causes a mail. One file has the calls of all workers in their order.
SHOP = """
import json, os, rqfast

async def handle(event, ctx):
    if event.get("until") and not os.path.exists(event["until"]):
        return rqfast.Dead("not yet") if event.get("dies") else rqfast.Retry(0.1, count=False)
    with open(f"handled-{os.environ['SHARD']}.txt", "a") as own, open("handled.txt", "a") as shared:
        own.write(ctx.group + "\\n")
        shared.write(json.dumps([ctx.group, event["number"]]) + "\\n")
    if ctx.group.endswith("/orders"):
        return rqfast.Ack(publish=[(ctx.group.replace("/orders", "/mails"), {"number": event["number"]})])
"""


class Site:
    """The example's files in a folder, and the processes that run them."""

    def __init__(self, folder: Path, urls: dict[str, str], stack: ExitStack) -> None:
        self.folder, self.urls, self.stack = folder, urls, stack
        self.session = Session(folder)
        shutil.copytree(ROOT / "examples" / "sharding", folder, dirs_exist_ok=True)
        (folder / "shop.py").write_text(SHOP, encoding="utf-8")
        self.published: dict[str, list[int]] = defaultdict(list)
        self._numbers = itertools.count()

    def variables(self, names: str, joining: str = "") -> dict[str, str]:
        return {"SHARDS": " ".join(f"{name}={self.urls[name]}" for name in names), "JOINING": joining}

    def producer(self, variables: dict[str, str]) -> SimpleNamespace:
        """Load shards.py as a new process would, with connections of its own."""
        with mock.patch.dict(os.environ, variables):
            shards = SimpleNamespace(**runpy.run_path(str(self.folder / "shards.py")))
        for name in shards.URLS:
            self.stack.enter_context(shards.queue(name))
        return shards

    def publish(self, shards: SimpleNamespace, customer: str, event: dict | None = None, **options: object) -> int:
        number = next(self._numbers)
        shards.publish(f"{customer}orders", {"number": number, **(event or {})}, dedup_id=str(number), **options)
        self.published[customer].append(number)
        return number

    @contextmanager
    def workers(self, names: str, variables: dict[str, str]) -> Iterator[None]:
        with ExitStack() as stack:
            for name in names:
                env = self.session.env | variables | {"SHARD": name}
                process = stack.enter_context(subprocess.Popen([sys.executable, "worker.py"], cwd=self.folder, env=env))
                stack.callback(process.terminate)
            yield

    def move(self, command: str, variables: dict[str, str]) -> list[str]:
        env = self.session.env | variables
        command_line = [sys.executable, "move.py", command]
        return subprocess.check_output(command_line, cwd=self.folder, env=env, text=True, timeout=SECONDS).splitlines()

    def lines(self, name: str) -> list[str]:
        path = self.folder / name
        return path.read_text(encoding="utf-8").splitlines() if path.exists() else []

    def handled(self) -> dict[str, list[int]]:
        numbers = defaultdict(list)
        for group, number in map(json.loads, self.lines("handled.txt")):
            numbers[group].append(number)
        return numbers


@pytest.fixture(params=["files", pytest.param("nodes", marks=pytest.mark.cluster("three separate nodes"))])
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    if sys.platform == "win32":
        pytest.skip("Windows has no SIGTERM that lets a worker finish its messages")
    with ExitStack() as stack:
        if request.param == "files":
            urls = {name: str(tmp_path / f"{name}.db") for name in "abc"}
        else:
            with ThreadPoolExecutor() as pool:
                clusters = pool.map(lambda _: stack.enter_context(Cluster(1)), "abc")
                urls = {name: cluster.url for name, cluster in zip("abc", clusters, strict=True)}
        yield Site(tmp_path, urls, stack)


@contextmanager
def traffic(site: Site, producers: list[SimpleNamespace], customers: list[str]) -> Iterator[None]:
    """Publish in several threads during the block. Each customer's messages pass through all producers in turn."""
    done = threading.Event()

    def publish(own: list[str]) -> None:
        for rounds in itertools.count():
            for shards, customer in itertools.product(producers, own):
                site.publish(shards, customer)
            if done.wait(0.3) and rounds:
                return

    with ThreadPoolExecutor() as pool:
        threads = [pool.submit(publish, customers[start::3]) for start in range(3)]
        try:
            yield
        finally:
            done.set()
        for thread in threads:
            thread.result()


@pytest.mark.slow
def test_adding_a_cluster_keeps_each_group_in_order(site: Site) -> None:
    before, during, after = site.variables("ab"), site.variables("abc", joining="c"), site.variables("abc")
    old, new, other, final = map(site.producer, (before, during, during, after))
    moving = [customer for customer in CUSTOMERS if final.home(customer) == "c"]
    delayed, retrying, leased, paused, dying, repeated, *plain = moving
    busy = [*plain, *[customer for customer in CUSTOMERS if customer not in moving][:4]]
    assert {old.home(customer) for customer in moving} == {"a", "b"} and plain

    # Steps 1 and 2. The old workers start late, so there is a backlog. Only some producers know the new cluster.
    site.publish(old, leased)
    holder = old.queue(old.home(leased))
    lease = holder.claim(group_id=f"{leased}orders", visibility=600)
    site.publish(old, retrying, {"until": "repaired"})
    site.publish(old, dying, {"until": "repaired", "dies": True})
    dead_number = site.published[dying].pop()
    old.queue(old.home(paused)).pause(f"{paused}mails")
    for shards, customer in itertools.product((old, new, old), sorted(set(CUSTOMERS) - {delayed})):
        site.publish(shards, customer)
    repeated_number = site.publish(new, repeated)
    assert final.queue("c").stats().messages == 0

    with site.workers("c", during):
        with traffic(site, [new, other], busy):
            site.publish(new, delayed, delay=3)
            site.move("switch", during)  # step 3
            site.move("switch", during)
        for customer in (delayed, retrying, leased, paused, dying, *plain):
            site.publish(other, customer)
        other.publish(f"{repeated}orders", {"number": repeated_number}, dedup_id=str(repeated_number))
        waiting = len(moving) - 1
        wait_until("the new worker", lambda: final.queue("c").stats().retrying == waiting, SECONDS)
        assert site.handled() == {}

        # Step 4. A customer that is held up keeps no other one waiting.
        with site.workers("ab", during):
            free = {f"{customer}mails" for customer in (delayed, dying, *plain)}
            wait_until("the first customers", lambda: free <= set(site.lines("handled-c.txt")), SECONDS)
            left = {line.split()[1] for line in site.move("left", during)}
            assert left >= {f"{retrying}orders", f"{leased}orders", f"{paused}mails"}
            assert not [group for group in site.lines("handled-c.txt") if group.startswith((retrying, leased, paused))]
            (site.folder / "repaired").touch()
            holder.nack(lease)
            old.queue(old.home(paused)).resume(f"{paused}mails")
            wait_until("the old clusters", lambda: not site.move("left", during), SECONDS)
            site.move("dead", during)
            site.published[dying].append(dead_number)

    # Step 5. Again the producers do not change at the same time.
    with site.workers("abc", after):
        for shards, customer in itertools.product((final, new, final), CUSTOMERS):
            site.publish(shards, customer)
        queues = [final.queue(name) for name in "abc"]
        wait_until("empty queues", lambda: not any(queue.stats().messages for queue in queues), SECONDS)

    kinds = ("orders", "mails")
    assert site.handled() == {customer + kind: site.published[customer] for customer in CUSTOMERS for kind in kinds}
    assert {final.customer(group) for group in site.lines("handled-c.txt")} == set(moving)
    assert [queue.stats().dead for queue in queues] == [0, 0, 0]


def test_a_new_cluster_takes_its_share_and_nothing_else_moves(tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = Site(tmp_path, {name: str(tmp_path / f"{name}.db") for name in "abc"}, stack)
        two, three = site.producer(site.variables("ab")), site.producer(site.variables("cba"))
        moves = Counter(two.home(f"customer-{n}/orders") + three.home(f"customer-{n}/mails") for n in range(3000))
        assert moves.keys() == {"aa", "bb", "ac", "bc"}
        assert 900 < moves["ac"] + moves["bc"] < 1100


def test_an_error_of_your_own_statement_switches_nothing(tmp_path: Path) -> None:
    with ExitStack() as stack:
        site = Site(tmp_path, {name: str(tmp_path / f"{name}.db") for name in "abc"}, stack)
        shards = site.producer(site.variables("abc", joining="c"))
        rqfast.Database(shards.queue("c")).execute("CREATE TABLE orders(number INTEGER PRIMARY KEY)")
        customer = next(customer for customer in CUSTOMERS if shards.home(customer) == "c")
        with pytest.raises(rqfast.StatementError, match="no such table"):
            site.publish(shards, customer, with_statements=[["INSERT INTO orders VALUES(1)"]])
        assert shards.queue("c").stats().messages == 0
