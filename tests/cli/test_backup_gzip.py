"""`rqfast restore` with the backups that rqlite makes itself."""

import gzip
import os
import sqlite3
import tracemalloc
from contextlib import closing
from pathlib import Path

import pytest

from tests.cli.backups import DAMAGE, backup, dump_without_counters, events, publish, restore
from tests.support.cluster import Cluster


@pytest.mark.cluster("one node")
def test_every_format_of_rqlite_is_restored_or_named() -> None:
    with Cluster(1) as cluster:
        publish(cluster.url, 1, "ä" * 100_000)
        # Automatic backups are the same as the first two.
        for options in ("compress", "compress&vacuum", "compress&fmt=delete", "vacuum", "fmt=binary"):
            assert backup(cluster.url).ok
            status, data = cluster.leader().request("GET", f"/db/backup?{options}")
            Path("saved").write_bytes(data)
            publish(cluster.url, 3)
            assert status == 200 and restore(cluster.url, "saved").ok and restore("q.db", "saved").ok
            assert Path("saved").read_bytes() == data
            assert sorted(dump_without_counters("q.db")) == sorted(dump_without_counters("backup.db"))
            assert events(cluster.url) == [1, "ä" * 100_000]
        for options in ("fmt=sql", "fmt=sql&compress"):
            Path("saved").write_bytes(cluster.leader().request("GET", f"/db/backup?{options}")[1])
            done = restore(cluster.url, "saved")
            assert done.status == 1 and "saved is an SQL dump" in done.err
    assert sorted(os.listdir()) == ["backup.db", "q.db", "saved"]


def test_a_gzip_file_is_restored_only_if_it_is_whole() -> None:
    publish("q.db", "saved")
    data = Path("q.db").read_bytes()
    packed, half = gzip.compress(data), gzip.compress(data[:8192])
    publish("q.db", "live")
    bad = [
        *((packed[:end], "not a complete gzip file") for end in (2, 20, len(packed) // 2, -8, -1)),
        (packed[:-8] + b"1234" + packed[-4:], "damaged gzip file"),
        (packed[:10] + b"\xff" * 20 + packed[30:], "damaged gzip file"),
        (packed[:500] + bytes(20) + packed[520:], ""),
        (half + b"unexpected EOF\n", ""),
        (gzip.compress(packed), "another format"),
        (b"PK\3\4" + data, "another format"),
        *((gzip.compress(damage(data)), "") for damage in DAMAGE.values()),
    ]
    for content, text in bad:
        Path("bad.gz").write_bytes(content)
        done = restore("q.db", "bad.gz")
        assert done.status == 1 and text in done.err and "bad.gz" in done.err and "nothing was changed" in done.err
    assert events("q.db") == ["saved", "live"]

    for content in (packed + b"i/o timeout\n", packed + bytes(512), half + gzip.compress(data[8192:]), data):
        Path("good.gz").write_bytes(content)
        publish("q.db", "live")
        assert restore("q.db", "good.gz").ok and events("q.db") == ["saved"]


def test_a_large_backup_is_not_unpacked_in_memory() -> None:
    with closing(sqlite3.connect("large.db")) as db:
        db.execute("CREATE TABLE t AS SELECT zeroblob(50000000) a")
    Path("large.gz").write_bytes(gzip.compress(Path("large.db").read_bytes(), 1))
    assert backup("large.db").ok  # This imports the modules.
    tracemalloc.start()
    try:
        assert restore("q.db", "large.gz").ok
        assert tracemalloc.get_traced_memory()[1] < 20_000_000
    finally:
        tracemalloc.stop()
    assert Path("q.db").stat().st_size == Path("large.db").stat().st_size
