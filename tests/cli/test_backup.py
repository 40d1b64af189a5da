"""`rqfast backup` and `rqfast restore`, on files and clusters."""

import json
import os
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from pathlib import Path

import pytest

import rqfast
from tests.cli.backups import DAMAGE, backup, behind_proxy, dump, dump_without_counters, events, publish, restore
from tests.cli.backups import url as url
from tests.docs.pages import blocks
from tests.support.cluster import Cluster, Node, wait_until
from tests.support.command import call


def test_a_queue_moves_there_and_back_with_all_its_state(url: str) -> None:
    with rqfast.connect("old.db") as queue:
        queue.keep_history(timedelta(days=1))
        queue.limit("a", running=1)
        queue.schedule("report", timedelta(days=300), "reports")
        queue.publish_many(("a", number) for number in range(4))
        queue.ack(queue.claim())
        queue.dead_letter(queue.claim(), "broken")
        lease = queue.claim()
        queue.save_step(lease, "paid", 7)
        queue.nack(lease)
    assert backup("old.db").ok
    saved = Path("backup.db").read_bytes()
    assert call("restore", "backup.db", "--url", url).ok
    assert Path("backup.db").read_bytes() == saved
    assert backup(url, "again.db").ok and restore("back.db", "again.db").ok
    assert dump("back.db") == dump("old.db")
    assert call("verify", url).ok
    with rqfast.connect(url) as queue:
        lease = queue.claim()
        assert (lease.event, queue.peek("a")[0].steps["paid"].result) == (2, 7)
        assert queue.publish("a", 4) == 5


def test_a_restore_asks_if_there_are_tables(url: str) -> None:
    publish("other.db", "saved")
    publish(url, "live")
    command = ("restore", "other.db", "--url", url)
    assert call(*command).status == 2
    assert call(*command, stdin=b"n\n", on_terminal=True).status == 1
    assert events(url) == ["live"]
    assert call(*command, stdin=b"y\n", on_terminal=True).status == 0
    assert events(url) == ["saved"]


def test_an_open_client_continues_without_its_lease(url: str) -> None:
    publish("other.db", "saved")
    with rqfast.connect(url) as queue:
        queue.publish("a", "live")
        lease = queue.claim()
        assert restore(url, "other.db").ok
        with pytest.raises(rqfast.LeaseLost):
            queue.extend(lease, 30)
        queue.publish("a", "later")
        assert queue.claim().event == "saved"
    assert events(url) == ["saved", "later"]


def test_backup_and_restore_next_to_a_busy_publisher(url: str) -> None:
    publish(url, *["x" * 100_000] * 60)
    confirmed: list[int] = []
    stop = threading.Event()

    def keep_publishing() -> None:
        with rqfast.connect(url, **({"timeout": 60} if "://" in url else {})) as queue:
            while not stop.is_set():
                confirmed.append(queue.publish("b", 1))

    with ThreadPoolExecutor() as pool:
        publisher = pool.submit(keep_publishing)
        try:
            last = wait_until("a publish", lambda: confirmed)[-1]
            assert backup(url).ok and restore(url).ok
            restored = len(confirmed)
            wait_until("more publishes", lambda: len(confirmed) > restored + 2 or publisher.done())
        finally:
            stop.set()
        publisher.result()
    with rqfast.connect("backup.db") as saved, rqfast.connect(url) as queue:
        assert saved.stats().messages >= last
        assert queue.peek("b", len(confirmed))[-1].seq == confirmed[-1]
    assert confirmed == sorted(set(confirmed))
    assert call("verify", url).ok


def test_a_damaged_backup_is_not_restored(url: str) -> None:
    publish(url, "x" * 20_000)
    assert backup(url).ok
    publish(url, 2)
    for name, damage in DAMAGE.items():
        Path(name).write_bytes(damage(Path("backup.db").read_bytes()))
    for name in (*DAMAGE, "missing"):
        done = restore(url, name)
        assert done.status == 1 and name in done.err and "bug" not in done.err
    assert events(url) == ["x" * 20_000, 2]


@pytest.mark.parametrize("damage", DAMAGE)
def test_a_damaged_file_keeps_the_last_backup_and_is_restored_from_it(damage: str) -> None:
    publish("q.db", 1)
    assert backup("q.db").ok
    saved = Path("backup.db").read_bytes()
    Path("q.db").write_bytes(DAMAGE[damage](Path("q.db").read_bytes()))
    assert backup("q.db").status == 1
    assert Path("backup.db").read_bytes() == saved
    assert sorted(os.listdir()) == ["backup.db", "q.db"]
    assert restore("q.db").ok
    assert dump_without_counters("q.db") == dump_without_counters("backup.db")


@pytest.mark.parametrize("file", ["q.db", "q.db-wal", "open.db", ".", "-", "new/", "new/b.db", "http://a:hunter2@b"])
@pytest.mark.parametrize("options", [(), ("--overwrite",)])
def test_a_backup_refuses_a_wrong_place(file: str, options: tuple[str, ...]) -> None:
    publish("q.db", 1)
    with rqfast.connect("open.db"):
        done = backup("q.db", file, *options)
    assert done.status in (1, 2) and "hunter2" not in done.err and "bug" not in done.err
    assert (events("q.db"), events("open.db"), len(os.listdir())) == ([1], [], 2)


def test_own_functions_and_another_page_size_survive() -> None:
    with closing(sqlite3.connect("own.db")) as db:
        db.create_function("mine", 1, str, deterministic=True)
        db.executescript("CREATE TABLE t(a); CREATE INDEX i ON t(mine(a)); INSERT INTO t VALUES(1)")
    with closing(sqlite3.connect("wide.db")) as db:
        db.executescript("PRAGMA page_size=16384; CREATE TABLE t(a); INSERT INTO t VALUES(2)")
    publish("q.db", 1)
    for file in ("own.db", "wide.db"):
        assert backup(file, "a #1%20.db").ok and restore("q.db", "a #1%20.db").ok
        assert dump_without_counters("q.db") == dump_without_counters(file)


@pytest.mark.cluster("three nodes")
def test_the_documented_users_work_through_a_follower(folder: Path) -> None:
    [users] = [json.loads(block.text) for block in blocks("docs/operating/deploying.md") if block.title == "users.json"]
    passwords = {user["username"]: user.get("password") for user in users}
    users.append({"username": "test", "password": "test", "perms": ["all"]})
    with Cluster(3, auth=("test", "test"), args=_users(folder, users)) as cluster:
        follower = cluster.followers()[0].url
        urls = {name: follower.replace("//", f"//{name}:{password}@") for name, password in passwords.items()}
        publish(urls["app"], 1)
        saved = backup(urls["backup"]).ok
        publish(urls["app"], 2)
        refused = {"backup": backup(urls["app"]), "load": restore(urls["backup"])}
        for permission, done in refused.items():
            assert done.status == 1 and f'permission "{permission}"' in done.err
        assert events(urls["app"]) == [1, 2]
        restored = restore(urls["admin"]).ok
        assert events(urls["app"]) == [1]
        assert call("verify", urls["app"]).ok
        assert "CHANGE" not in repr((saved, refused, restored))


@pytest.mark.cluster("three nodes")
def test_an_idle_cluster_answers_after_a_node_has_joined() -> None:
    publish("old.db", 1)
    with Cluster(1, args=["-raft-leader-lease-timeout", "1s"]) as cluster:
        url = cluster.url

        def join(name: str) -> None:
            cluster.nodes.append(Node(name))
            cluster.nodes[-1].start(join=cluster.nodes[:1])

        assert restore(url, "old.db").ok
        publish(url, 2)
        join("2")
        assert backup(url).ok
        join("3")
        assert events(url) == events("backup.db") == [1, 2]
        assert call("verify", url).ok


def _users(folder: Path, users: list[object]) -> list[str]:
    (folder / "users.json").write_text(json.dumps(users))
    return ["-auth", str(folder / "users.json"), "-join-as", "node", "-raft-leader-lease-timeout", "1s"]


@pytest.mark.cluster("one node")
def test_a_broken_transfer_is_never_taken_for_a_success() -> None:
    def is_backup(exchange) -> bool:
        return exchange.path.startswith("/db/backup")

    def is_load(exchange) -> bool:
        return exchange.path.startswith("/db/load") and bool(exchange.body)

    with behind_proxy() as proxy:
        publish(proxy.url, 1)
        cut = proxy.cut_half(is_backup)
        assert backup(proxy.url).ok and cut.hits
        publish(proxy.url, 2)
        proxy.cut_half(is_backup, count=3)
        assert backup(proxy.url).status == 3
        for name, damage in DAMAGE.items():
            is_cut_off = name in ("empty", "half", "last byte")
            proxy.rewrite(damage, is_backup, count=3 if is_cut_off else 1)
            assert backup(proxy.url).status == (3 if is_cut_off else 1)
        assert os.listdir() == ["backup.db"]
        proxy.answer(200, b'{"results":[]}', match=is_load)
        assert restore(proxy.url).status == 4
        proxy.answer(500, b"remote node failed to load: not leader\n", match=is_load, count=4)
        assert restore(proxy.url).status == 3
        assert events(proxy.url) == [1, 2]
        cut = proxy.cut_after(is_load)
        assert restore(proxy.url).ok and cut.hits
        assert events(proxy.url) == [1]
