"""`rqfast publish --resume` takes its position from the queue, and notices a row that was half written."""

import json
import re
import shutil
import sqlite3
import subprocess
from contextlib import closing, contextmanager
from pathlib import Path
from urllib.parse import urlsplit

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.command import COMMAND, call, environment
from tests.support.proxy import Proxy, contains

OPTIONS = ("--file", "input", "--group-field", "g", "--resume", "state")
STATE = Path("state")


def lines(*numbers):
    return "".join(f'{{"g":"a","n":{n}}}\n' for n in numbers)


def publish(place, text, *options):
    Path("input").write_bytes(text.encode())
    return call("publish", *place.options, *OPTIONS, *options)


def handle(place):
    numbers = []
    with place.open() as queue:
        while lease := queue.claim():
            numbers.append(lease.event["n"])
            queue.ack(lease)
    return numbers


@contextmanager
def unconfirmed():
    """Leave the progress file as a kill does that comes just after the commit."""
    before = json.loads(STATE.read_text()) if STATE.exists() else {"lines": 0, "published": 0}
    yield
    STATE.write_text(
        json.dumps(json.loads(STATE.read_text()) | {name: before[name] for name in ("lines", "published")})
    )


@contextmanager
def refusing(place):
    with place.open() as queue:
        database, table = rqfast.Database(queue), f"rqfast_5_{place.name}_messages"
        database.execute(f"CREATE TRIGGER {table}_no BEFORE INSERT ON {table} BEGIN SELECT raise(ABORT,'no'); END")
        yield
        database.execute(f"DROP TRIGGER {table}_no")


on_file = pytest.mark.not_on("one node", reason="it opens the file of the queue")


@pytest.mark.parametrize("if_waiting", ["skip", "replace"])
def test_handled_lines_are_not_published_again_after_a_kill(place, if_waiting):
    options = ("--key-field", "n", "--if-waiting", if_waiting)
    with unconfirmed():
        assert publish(place, lines(1, 2, 3), *options).ok
    assert handle(place) == [1, 2, 3]
    assert publish(place, lines(1, 2, 3, 4), *options).ok
    assert handle(place) == [4]


@on_file
def test_it_is_an_import_without_deduplication_ids(place):
    with refusing(place):
        assert publish(place, lines(1, 2, 3)).status == 1
    assert publish(place, lines(1, 2, 3)).ok
    saved = json.loads(STATE.read_text())
    assert saved.keys() == {"source", "run", "lines", "published", "first", "sent", "digest", "target"}
    with place.open() as queue, closing(sqlite3.connect(place.url)) as database:
        assert [(one.name, one.stored) for one in queue.imports()] == [(saved["run"], 3)]
        assert database.execute(f"SELECT count(*) FROM rqfast_5_{place.name}_dedup").fetchall() == [(0,)]


def test_rejected_and_blank_lines_do_not_shift_the_position(place):
    text = f"{lines(1)}?\n\n!\n{lines(2)}\n?\n"
    with unconfirmed():
        assert publish(place, text, "--reject", "bad").ok
    with unconfirmed():
        assert publish(place, f"{text}?\n{lines(3)}!\n{lines(4)}?", "--reject", "bad").ok
    assert publish(place, f"{text}?\n{lines(3)}!\n{lines(4, 5)}").ok
    assert handle(place) == [1, 2, 3, 4, 5]


def test_the_position_commits_with_the_message_after_a_rejected_line(place):
    text = f"[{lines(1)},7,8,{lines(2)}"
    assert "incomplete" in publish(place, text, "--reject", "bad").err
    assert publish(place, f"{text},{lines(3)}]").ok
    assert handle(place) == [1, 2, 3]


@on_file
def test_it_publishes_what_a_restore_has_lost(place):
    assert publish(place, lines(1, 2)).ok
    shutil.copy(place.url, "backup")
    assert publish(place, lines(1, 2, 3, 4)).ok
    shutil.copy("backup", place.url)
    assert "have changed" in publish(place, lines(1, 2, 3, 9)).err
    ran = publish(place, lines(1, 2, 3, 4, 5))
    assert ran.status == 0 and "counts 4 records, but the queue counts 2" in ran.err
    assert handle(place) == [1, 2, 3, 4, 5]


def test_an_outdated_copy_of_the_progress_file_publishes_nothing_twice(place):
    assert publish(place, lines(1)).ok
    copy = STATE.read_text()
    assert publish(place, lines(1, 2, 3)).ok
    STATE.write_text(copy)
    assert publish(place, lines(1, 2, 3, 4)).ok and publish(place, lines(1, 2, 3, 4, 5)).ok
    assert handle(place) == [1, 2, 3, 4, 5]


def forget(place):
    assert call("imports", "forget", json.loads(STATE.read_text())["run"], *place.options).ok


def test_a_job_continues_after_years(place):
    assert publish(place, lines(1, 2)).ok
    with place.open() as queue:
        rqfast.Database(queue).execute(f"UPDATE rqfast_5_{place.name}_imports SET used_at=used_at-4000*86400")
    assert publish(place, lines(1, 2, 3)).ok
    assert handle(place) == [1, 2, 3]


def test_without_a_position_it_continues_only_with_skip(place):
    assert publish(place, lines(1, 2)).ok
    forget(place)
    for options in ((), (), ("--skip", "1")):
        ran = publish(place, lines(1, 2, 3), *options)
        assert (ran.status, ran.out) == (1, "") and ran.err.endswith("once with --skip 2\n")
    assert "have changed" in publish(place, lines(1, 9, 3), "--skip", "2").err
    assert publish(place, lines(1, 2, 3), "--skip", "2").ok and publish(place, lines(1, 2, 3, 4)).ok
    assert handle(place) == [1, 2, 3, 4]


def test_a_killed_run_whose_position_was_forgotten(place):
    text = f"{lines(1)}\n?\n{lines(2)}"
    with unconfirmed():
        assert publish(place, text, "--reject", "bad").ok
    forget(place)
    ran = publish(place, text + lines(3), "--reject", "bad")
    assert ran.status == 1 and "(1 to 4)" in ran.err
    assert publish(place, text + lines(3), "--skip", "4").ok and publish(place, text + lines(3, 4)).ok
    assert handle(place) == [1, 2, 3, 4]


def test_a_cut_row_whose_position_was_forgotten(place):
    assert publish(place, "g,n\na,1\na,2").status == 0
    forget(place)
    assert "--skip 2 (the next row was half written" in publish(place, "g,n\na,1\na,25\n").err
    assert publish(place, "g,n\na,1\na,25\n", "--skip", "2").ok
    assert handle(place) == ["1", "2", "25"]


def test_a_first_run_that_stored_nothing_has_a_position(place):
    assert call("publish", "a", lines(0), *place.options).ok
    with refusing(place):
        assert publish(place, lines(1, 2)).status == 1
    assert publish(place, lines(1, 2)).ok
    assert handle(place) == [0, 1, 2]


@on_file
def test_it_stops_after_a_restore_from_before_the_import(place):
    assert call("publish", "a", lines(0), *place.options).ok
    shutil.copy(place.url, "backup")
    assert publish(place, lines(1)).ok
    shutil.copy("backup", place.url)
    ran = publish(place, lines(1, 2))
    assert ran.status == 1 and "delete state to publish all again" in ran.err
    STATE.unlink()
    assert publish(place, lines(1, 2)).ok
    assert handle(place) == [0, 1, 2]


@pytest.mark.parametrize("was_drained", [True, False])
def test_it_stops_at_a_recreated_queue(place, was_drained):
    assert publish(place, lines(1, 2)).ok
    handled = handle(place) if was_drained else []
    assert call("queues", "drop", place.name, "--url", place.url, "--yes").ok
    for _ in range(2):
        ran = publish(place, lines(1, 2, 3), "--create")
        assert ran.status == 1 and handle(place) == []
    assert re.search(r'`(rm state|del "state")`, and then the same command', ran.err) and "with --skip 2" in ran.err
    if not was_drained:
        STATE.unlink()
    assert publish(place, lines(1, 2, 3), *(["--skip", "2"] if was_drained else [])).ok
    assert handled + handle(place) == [1, 2, 3]


@pytest.mark.slow
@pytest.mark.parametrize("is_killed", [False, True])
def test_a_run_starts_before_the_first_has_written_its_file(place, folder, is_killed):
    arguments = ("publish", *place.options, *OPTIONS[2:], "--reject", "bad")
    # This is more than a pipe holds, so writing it ends only after the command has begun to read.
    start, rest = b'{"g":"a","n":1,"text":"%b"' % (b"x" * 500_000), f"}}\n?\n{lines(2)}".encode()
    with subprocess.Popen([*COMMAND, *arguments], env=environment(folder), stdin=subprocess.PIPE) as first:
        first.stdin.write(start)
        first.stdin.flush()
        second = call(*arguments, stdin=start + rest)
        assert second.status == 1 and "another import with state is running" in second.err and not STATE.exists()
        if is_killed:
            first.kill()
        else:
            first.stdin.write(rest)
    # Windows can release the lock of a killed process a little later.
    wait_until("the next run", lambda: call(*arguments, stdin=start + rest).status == 0)
    assert handle(place) == [1, 2] and len(Path("bad").read_text().splitlines()) == 1
    assert list(Path().glob("state*")) == [STATE]


@pytest.mark.slow
@pytest.mark.not_on("embedded", reason="a file has no requests that could be late")
def test_a_request_of_a_killed_run_arrives_after_the_next_has_read_the_position(place, folder):
    Path("input").write_text(lines(7001, 7002))
    with Proxy("127.0.0.1", urlsplit(place.url).port) as proxy:
        command = [*COMMAND, "publish", "--url", proxy.url, "--queue", place.name, *OPTIONS]
        variables = environment(folder) | {"RQFAST_DISCOVER": "0"}
        late = proxy.delay(match=contains(":7001}"))
        with subprocess.Popen(command, env=variables) as killed:
            late.wait(timeout=60)
            killed.kill()
        first_write = proxy.delay(match=contains(f"INTO rqfast_5_{place.name}_imports"))
        with subprocess.Popen(command, env=variables) as second, place.open() as queue:
            first_write.wait(timeout=60)
            late.release()
            wait_until("the late request", lambda: queue.stats().messages)
            first_write.release()
    assert (second.returncode, handle(place)) == (0, [7001, 7002])


@pytest.mark.parametrize("options", [(), ("--dedup-field", "id")], ids=["plain", "dedup"])
@pytest.mark.parametrize(("skip", "rest"), [("2", ["12500", "7"]), ("3", ["7"])])
def test_a_half_written_row_of_csv(place, options, skip, rest):
    whole = "g,id,n\na,x,1\na,y,12500\na,z,7\n"
    ran = publish(place, whole[:19], *options)
    assert ran.status == 0 and "line 3 has no line end, and was published as message 2" in ran.err
    assert publish(place, whole[:19], *options).ok
    for more in ((), ("--skip", "1")):
        ran = publish(place, whole, *options, *more)
        assert ran.status == 1 and "--skip 2 to" in ran.err and "--skip 3 to" in ran.err
        assert """message 2 of group 'a' has the cut payload {"g":"a","id":"y","n":"12"}""" in ran.err
    assert handle(place) == ["1", "12"]
    assert "its message in group 'a'" in publish(place, whole, *options).err
    assert "line 3 was half written" in publish(place, whole, *options, "--dry-run").err
    for _ in range(2):
        assert publish(place, whole, *options, "--skip", skip).ok
    assert publish(place, whole + "a,w,8\n", *options).ok
    assert handle(place) == [*rest, "8"]


@pytest.mark.parametrize("end", ["\n", "\r\n"])
def test_a_last_row_that_only_lacked_its_line_end(place, end):
    assert publish(place, f"g,n{end}a,1").status == 0
    assert publish(place, f"g,n{end}a,1{end}a,2{end}").ok
    assert handle(place) == ["1", "2"]


def test_another_change_is_not_taken_for_a_cut_row(place):
    assert publish(place, "g,n\na,1\na,12").status == 0
    for changed in ("g,n\na,9\na,125\n", "g,n\na,1\na,135\n"):
        assert "have changed" in publish(place, changed, "--skip", "2").err
    assert handle(place) == ["1", "12"]


@pytest.mark.parametrize(
    ("whole", "size"),
    [("g,n\na,1\na,25\n", 11), ('g,n\na,1\na,"25"\n', 12), ("x,g,n\n,a,1\n,a,25\n", 12), (lines('"1"', '"25"'), 25)],
    ids=["looks whole", "open quote", "empty cells", "json"],
)
def test_a_half_written_line_that_was_not_stored_can_grow(place, whole, size):
    with refusing(place):
        assert publish(place, whole[:size]).status == 1
    assert publish(place, whole).ok
    assert handle(place) == ["1", "25"]


@pytest.mark.slow
@pytest.mark.not_on("one node", reason="the queue does not see where a file ends")
@pytest.mark.parametrize("options", [(), ("--reject", "bad")], ids=["stop", "reject"])
def test_csv_continues_after_a_cut_at_any_place(place, options):
    whole = 'x,g,n\r\n,a,125\r\n"q",a,"1""\r\n2"\r\n\r\nk,a,\r\n'
    for size in range(len(whole)):
        STATE.unlink(missing_ok=True)
        first, second = publish(place, whole[:size], *options), publish(place, whole, *options)
        if advice := re.search(r"so message (\d+) .*?--skip (\d+)", second.err):
            assert "no line end" in first.err and call("delete", advice[1], *place.options).ok
            second = publish(place, whole, *options, "--skip", advice[2])
        assert second.ok and handle(place) == ["125", '1"\r\n2', ""], whole[:size]


def test_a_cut_row_that_was_a_duplicate_names_no_other_message(place):
    options = ("--key-field", "id", "--if-waiting", "skip")
    first, second = (publish(place, f"g,id,n\na,x,1\na,x,{end}", *options) for end in ("12", "125\n"))
    assert "unless it is a duplicate" in first.err and "If a message has that payload" in second.err
    assert "message 1" not in first.err + second.err
