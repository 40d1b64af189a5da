"""If a file of `rqfast publish` fails, the error names it, and its advice neither loses nor repeats a record."""

import gzip
import json
import re
import subprocess
import sys
from pathlib import Path

import pytest

import rqfast
from tests.support.command import COMMAND, SECONDS, call, environment
from tests.support.storage import filled, small_disk, without_sync

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the tests use the devices and file systems of Linux")

PUBLISH = ["publish", "-u", "q.db", "--create", "--group-field", "g"]
FULL = "No space left on device"


def publish(lines, *options):
    Path("input").write_text("".join(f"{line}\n" for line in lines))
    return call(*PUBLISH, "--file", "input", *options)


def good(*numbers):
    return [json.dumps({"g": "a", "n": n}) for n in numbers]


def numbers():
    with rqfast.connect("q.db") as queue:
        return [message.event["n"] for message in queue.peek("a", 1000)]


def rejected(path):
    return [json.loads(line)["line"] for line in Path(path).read_bytes().splitlines()]


@pytest.fixture
def disk(folder):
    with small_disk(folder / "disk", "64k") as found:
        yield found


@pytest.mark.parametrize("earlier", [0, 2])
def test_no_space_for_the_progress_at_the_start(disk, earlier):
    if earlier:
        assert publish(good(*range(earlier)), "--resume", "disk/state").ok
    with filled(disk):
        ran = publish(good(0, 1, 2), "--resume", "disk/state")
    assert (ran.status, ran.err) == (
        1,
        f"rqfast: cannot write the file of --resume, disk/state: {FULL}; nothing was published; free space on its "
        "volume, then run the same command again to continue\n",
    )
    assert [path.name for path in disk.iterdir()] == ["state"] * bool(earlier)
    assert publish(good(0, 1, 2), "--resume", "disk/state").ok
    assert numbers() == [0, 1, 2]


@pytest.mark.parametrize("rest", [good(2, 3), ["?", *good(2, 3)]], ids=["good", "bad line"])
def test_no_space_for_the_progress_after_a_commit(disk, rest):
    # The rejected line takes one of the two pages that each save needs. That happens just before the commit.
    options = ["--resume", "disk/state", "--reject", "disk/bad"]
    with filled(disk, leave=8192):
        ran = publish([*good(0, 1), *rest, "?"], *options)
    assert ran.status == 1 and f"the file of --resume, disk/state: {FULL}; 4 messages were published; " in ran.err
    assert publish([*good(0, 1), *rest, "?", *good(4)], *options).ok
    assert numbers() == [0, 1, 2, 3, 4] and rejected("disk/bad") == ([5] if len(rest) == 2 else [3, 6])


@pytest.mark.parametrize("resume", [[], ["--resume", "state"]])
def test_no_space_for_rejected_lines_in_the_middle(disk, resume, monkeypatch):
    monkeypatch.setattr("rqfast.cli.publish.reading.source.BLOCK_SIZE", 1000)
    lines = [line for n in range(20) for line in (*good(n), "?" * 400)]
    with filled(disk, leave=4096):
        ran = publish(lines, "--reject", "disk/bad", *resume)
    assert ran.status == 1 and 0 < len(numbers()) < 20
    assert ran.err.startswith(
        f"rqfast: cannot write the file of --reject, disk/bad: {FULL}; {len(numbers())} messages were published; "
        f"{len(rejected('disk/bad'))} records are in disk/bad; free space on its volume, then "
    )
    assert publish(lines, "--reject", "disk/bad", *(resume or re.findall(r"(--skip) (\d+)", ran.err)[0])).ok
    assert numbers() == list(range(20)) and rejected("disk/bad") == list(range(2, 41, 2))


def test_a_rejected_line_that_has_not_reached_the_disk_is_written_again():
    runs = []
    without_sync(lambda: runs.append(publish(["{}"], "--reject", "bad", "--dry-run")))
    assert "cannot write the file of --reject, bad: Input/output error; nothing was published; " in runs[0].err
    assert rejected("bad") == []


@pytest.mark.parametrize(
    ("options", "error"),
    [
        (["--file", "input", "--reject", "/dev/full"], f"write the file of --reject, /dev/full: {FULL}"),
        (["--file", "input", "--resume", "no/state"], "write the lock file of --resume, no/state.rqfast-lock: No "),
        (["--file", "input", "--resume", "folder"], "read the file of --resume, folder: Is a directory"),
        (["--file", "/proc/self/mem"], "read the file of --file, /proc/self/mem: Input/output error"),
        (["--file", "input/x"], "read the file of --file, input/x: Not a directory"),
    ],
)
def test_a_file_that_fails_at_once(options, error):
    Path("input").write_text("{}\n")
    Path("folder").mkdir()
    ran = call(*PUBLISH, *options)
    assert ran.status == 1 and ran.err.startswith(f"rqfast: cannot {error}") and "; nothing was published; " in ran.err


def test_no_space_for_the_copy_of_a_table(disk, monkeypatch):
    pytest.importorskip("pyarrow")
    monkeypatch.setattr("tempfile.tempdir", str(disk))
    ran = call(*PUBLISH, stdin=gzip.compress(b"PAR1" + bytes(100_000)))
    assert ran.status == 1 and f"TMPDIR: {FULL}; nothing was published; " in ran.err


@pytest.mark.slow
@pytest.mark.parametrize(
    ("arguments", "redirection", "error"),
    [
        (["a", "1"], ">/dev/full", f"stdout: {FULL}; the message was published with the id 1, so do not publish it"),
        (["--json"], ">/dev/full", f"stdout: {FULL}; 1 message was published; the input was read to its end, so do"),
        ([], "<&-", "stdin is closed; pass the input through a pipe, or name it with --file"),
    ],
)
def test_a_standard_stream_that_fails(folder, arguments, redirection, error):
    ran = subprocess.run(
        ["sh", "-c", f'exec "$@" {redirection}', "sh", *COMMAND, *PUBLISH[:4], *arguments],
        env=environment(folder),
        input='{"group_id":"a","event":1}\n',
        capture_output=True,
        text=True,
        timeout=SECONDS,
    )
    assert ran.returncode == 1 and error in ran.stderr and ran.stderr.count("\n") == 1
