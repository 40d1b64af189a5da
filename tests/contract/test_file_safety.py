"""A queue notices when its files lose their names, and keeps SQLite's locks."""

from __future__ import annotations

import sys
import time
from pathlib import Path

import pytest

import rqfast
from rqfast.backends.sqlite.files import CHECK_INTERVAL
from tests.contract.fork_safety import check_file
from tests.support.processes import run

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows cannot remove open files")


@pytest.mark.parametrize("name", ["q.db", "q.db-wal", "q.db-shm"])
@pytest.mark.parametrize("is_replaced", [False, True])
def test_no_write_to_a_file_that_is_gone(tmp_path: Path, name: str, is_replaced: bool) -> None:
    with rqfast.connect(tmp_path / "q.db") as queue:
        queue.publish("g", 1)
        moved = (tmp_path / name).rename(tmp_path / "moved")
        if is_replaced:
            (tmp_path / name).touch()
        time.sleep(2 * CHECK_INTERVAL)
        for _ in range(2):
            with pytest.raises(rqfast.StatementError, match=f"{name} was deleted, moved or replaced"):
                queue.publish("g", 2)
        moved.rename(tmp_path / name)
        queue.publish("g", 3)
    check_file(tmp_path / "q.db", 2)


def test_a_read_does_not_create_a_deleted_file(tmp_path: Path) -> None:
    path = tmp_path / "q.db"
    with rqfast.connect(path) as queue:
        path.unlink()
        with pytest.raises(rqfast.StatementError, match="was deleted"):
            queue.stats()
    assert not path.exists()


def test_a_symbolic_link_is_resolved_once(tmp_path: Path) -> None:
    link = tmp_path / "link.db"
    link.symlink_to("q.db")
    with rqfast.connect(link) as queue:
        link.unlink()
        link.symlink_to("other.db")
        queue.publish("g", 1)
        assert queue.stats().messages == 1


def test_a_warning_for_hard_links(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    rqfast.connect(tmp_path / "q.db").close()
    assert "hard links" not in caplog.text
    (tmp_path / "link.db").hardlink_to(tmp_path / "q.db")
    rqfast.connect(tmp_path / "q.db").close()
    assert "hard links" in caplog.text


def test_closing_one_transport_keeps_the_locks_of_another(tmp_path: Path) -> None:
    path = tmp_path / "q.db"
    with rqfast.connect(path) as queue:
        with rqfast.connect(path) as other:
            other.publish("g", other.stats().messages)
        # Without the locks, this process would delete the log when it closes.
        run(check_file, path, 1)
        queue.publish("g", 1)
        run(check_file, path, 2)
