"""Backups and restores that are killed, run out of space, or get errors from rqlite."""

import gzip
import itertools
import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.cli.backups import backup, behind_proxy, dump, events, publish, restore, saved_events
from tests.cli.backups import url as url
from tests.support.cluster import Cluster
from tests.support.command import SECONDS, call, environment, rqfast_command
from tests.support.proxy import Exchange

needs_unix = pytest.mark.skipif(sys.platform == "win32", reason="needs SIGKILL and limits")

# For each line of input, it runs the command in a child that kills itself one step later than the last one. A step
# opens or changes a file, reports progress, or is a part of the upload. Forking saves the time for the imports.
KILLED = """
import os, sys
from rqfast.cli import main
from rqfast.cli.app import make_app
import rqfast.cli.restore
make_app()

def step():
    global left
    left -= 1
    if left == 0:
        os.kill(os.getpid(), 9)

def on_event(event, arguments):
    if event in ("sqlite3.connect", "os.rename", "os.rmdir", "os.chmod"):
        step()

def on_call(frame, event, argument):
    if frame.f_code.co_name in ("report", "_upload", "_has_receipt"):
        step()

for left, _ in enumerate(sys.stdin, 1):
    if not os.fork():
        os.dup2(2, 1)
        sys.addaudithook(on_event)
        sys.settrace(on_call)
        os._exit(main())
    print(os.waitstatus_to_exitcode(os.wait()[1]), flush=True)
"""
WITHOUT_SPACE = """
import resource, sys
from rqfast.cli import main
resource.setrlimit(resource.RLIMIT_FSIZE, (500_000, 500_000))
sys.exit(main())
"""


def kills(*arguments: str) -> Iterator[None]:
    """Yield after each kill, until the command succeeds and leaves no temporary files."""
    command, pipe = [sys.executable, "-c", KILLED, *arguments], subprocess.PIPE
    with subprocess.Popen(command, env=environment(Path.cwd()), stdin=pipe, stdout=pipe, text=True) as process:
        for step in itertools.count(1):
            print(file=process.stdin, flush=True)
            status = int(process.stdout.readline())
            litter = [*Path().glob(".rqfast-*"), *Path("tmp").iterdir()]
            if status != -signal.SIGKILL:
                assert (status, litter) == (0, []) and step > 8
                return
            assert len(litter) <= 1
            yield


def is_backup(exchange: Exchange) -> bool:
    return exchange.path.startswith("/db/backup")


def is_load(exchange: Exchange) -> bool:
    return exchange.path.startswith("/db/load") and bool(exchange.body)


@pytest.mark.slow
@needs_unix
def test_a_killed_backup_leaves_a_whole_backup(url: str) -> None:
    publish(url, 1)
    assert backup(url).ok
    publish(url, 2)
    for _ in kills("backup", "backup.db", "--url", url):
        assert restore("copy.db").ok and events("copy.db") in ([1], [1, 2])
        assert events(url) == [1, 2]
    assert events("backup.db") == [1, 2]


@pytest.mark.slow
@needs_unix
def test_a_killed_restore_leaves_the_old_or_the_new_queue(url: str) -> None:
    saved = ["x" * 1_000_000] * 5  # A file gets this in more than one step.
    publish("saved.db", *saved)
    Path("saved.gz").write_bytes(gzip.compress(Path("saved.db").read_bytes()))
    publish(url, "live")
    for _ in kills("restore", "saved.gz", "--url", url, "--yes"):
        assert events(url) in (["live"], saved)
    assert events(url) == saved and call("verify", url).ok
    assert backup(url).ok and not any("rqfast_restore" in line for line in dump("backup.db"))


@pytest.mark.slow
@needs_unix
def test_a_killed_restore_of_a_damaged_file_can_be_repeated() -> None:
    publish("backup.db", "saved")
    Path("q.db").write_bytes(b"damaged" * 1000)
    for _ in kills("restore", "backup.db", "--url", "q.db", "--yes"):
        assert restore("q.db").ok and events("q.db") == ["saved"]
        [kept] = Path().glob("q.db.damaged-*")
        assert kept.read_bytes() == b"damaged" * 1000
        kept.replace("q.db")


@pytest.mark.slow
@needs_unix
def test_a_full_disk_changes_nothing(url: str) -> None:
    publish(url, "x" * 1_000_000)
    assert backup(url).ok
    saved = Path("backup.db").read_bytes()
    Path("backup.gz").write_bytes(gzip.compress(saved))
    publish(url, 2)
    for command in (("backup", "backup.db"), ("restore", "backup.db", "--yes"), ("restore", "backup.gz", "--yes")):
        arguments = [sys.executable, "-c", WITHOUT_SPACE, *command, "--url", url]
        done = subprocess.run(arguments, env=environment(Path.cwd()), capture_output=True, text=True, timeout=SECONDS)
        assert done.returncode == 1 and "nothing was changed. Free some space" in done.stderr
    assert Path("backup.db").read_bytes() == saved and len(events(url)) == 2
    assert [*Path().glob(".rqfast-*"), *Path("tmp").iterdir()] == []


@pytest.mark.cluster("one node")
def test_a_backup_leaves_the_folder_of_a_running_backup_alone() -> None:
    publish("q.db", 1)
    Path(".rqfast-backup-notes").mkdir()
    with behind_proxy() as proxy, ThreadPoolExecutor() as pool:
        publish(proxy.url, 2)
        held = proxy.delay(None, is_backup)
        slow = pool.submit(rqfast_command, Path.cwd(), "backup", "slow.db", "--url", proxy.url)
        proxy.wait_seen(is_backup, timeout=SECONDS)
        assert backup("q.db").ok
        held.release()
        assert slow.result().returncode == 0
    assert events("slow.db") == [2] and Path(".rqfast-backup-notes").exists()


@pytest.mark.cluster("one node")
def test_each_error_of_a_download_is_retried_or_explained(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rqfast.maintenance.cluster_backup.RETRY_DELAY", 0.01)
    with behind_proxy() as proxy:
        publish(proxy.url, "private " * 10_000)
        # After status 200, rqlite can only append its error to what it has sent.
        for end in (50, 4096, -4096, -15, None):
            broken = proxy.rewrite(lambda data, end=end: data[:end] + b"unexpected EOF!\n", is_backup, count=2)
            assert backup(proxy.url).ok and len(broken.hits) == 2
        saved = Path("backup.db").read_bytes()
        publish(proxy.url, 2)
        proxy.rewrite(lambda data: data[:-9000] + b"i/o timeout\n", is_backup, count=3)
        done = backup(proxy.url)
        assert done.status == 3 and "stopped in the middle" in done.err and "private" not in done.err
        for status, text in ((503, "leader not found"), (500, "backup database: database or disk is full")):
            proxy.answer(status, text.encode(), is_backup, count=3)
            done = backup(proxy.url)
            assert done.status == 3 and text in done.err
        proxy.answer(302, match=is_backup, headers=[("Location", "/login")])
        assert "address of an rqlite node itself" in backup(proxy.url).err
        proxy.answer(200, b"<html>Please log in</html>\n", is_backup)
        assert backup(proxy.url).status == 1
        assert os.listdir() == ["backup.db"] and Path("backup.db").read_bytes() == saved


def with_error_in_trailer(body: bytes) -> list[bytes]:
    """Return the reply of rqlite v10.4.0 and later to a backup that fails after this body."""
    head = b"HTTP/1.1 200 OK\r\nTrailer: X-STREAM-ERROR\r\nTransfer-Encoding: chunked\r\n\r\n"
    chunk = b"%x\r\n%b\r\n" % (len(body), body) if body else b""
    return [head + chunk + b"0\r\nX-Stream-Error: unexpected EOF\r\n\r\n"]


@pytest.mark.cluster("one node")
def test_a_download_with_its_error_in_a_trailer_is_retried(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rqfast.maintenance.cluster_backup.RETRY_DELAY", 0.01)
    with behind_proxy() as proxy:
        # A new node sends a whole database, so this is no failed download.
        done = backup(proxy.url)
        assert done.status == 1 and "has no tables" in done.err
        for number, end in enumerate((0, 5, 20, 99, 4096, -4096, -1), 1):
            publish(proxy.url, number)
            for failures, status in ((2, 0), (3, 3)):
                rules = [
                    proxy.reframe(lambda data, end=end: with_error_in_trailer(data[:end]), is_backup)
                    for _ in range(failures)
                ]
                done = backup(proxy.url)
                assert done.status == status and all(rule.hits for rule in rules), end
                assert len(saved_events()) == number
            assert "stopped in the middle" in done.err


@pytest.mark.cluster("one node")
def test_a_load_is_repeated_only_if_it_was_not_applied() -> None:
    publish("backup.db", "saved")
    with behind_proxy() as proxy:
        for text in (b"store not open", b"leadership transfer in progress", b"timed out enqueuing operation"):
            publish(proxy.url, "live")
            proxy.answer(500, text + b"\n", is_load)
            assert restore(proxy.url).ok and events(proxy.url) == ["saved"]
        publish(proxy.url, "live")
        proxy.answer(500, b"failed to write to temporary database file: no space left on device\n", is_load)
        done = restore(proxy.url)
        assert done.status == 4 and "no space left" in done.err
        proxy.answer(301, match=is_load, headers=[("Location", "/login")])
        assert restore(proxy.url).status == 1
        assert events(proxy.url) == ["saved", "live"]


@pytest.mark.cluster("one node")
def test_snapshots_and_vacuum_do_not_disturb_a_backup() -> None:
    with Cluster(1, args=["-raft-snap", "2", "-raft-snap-int", "10ms", "-auto-vacuum-int", "10ms"]) as cluster:
        for number in range(1, 6):
            publish(cluster.url, "x" * 1_000_000)
            assert call("backup", "backup.db", "--url", cluster.url).ok
            assert len(saved_events()) == number
