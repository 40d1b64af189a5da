"""`rqfast publish --reject` sets bad records aside, and publishes all others once."""

import json
from pathlib import Path

import pytest

import rqfast
from tests.support.command import call

pytestmark = pytest.mark.usefixtures("folder")

REJECT = ["--reject", "bad.jsonl"]
RESUME = ["--resume", "state"]


def publish(data, *options):
    Path("input").write_bytes(data)
    return call("publish", "-u", "q.db", "--create", "--file", "input", "--group-field", "g", *options)


def numbers():
    with rqfast.connect("q.db") as queue:
        return [int(message.event["n"]) for message in queue.peek("a", 1000)]


def rejected():
    return [json.loads(line) for line in Path("bad.jsonl").read_bytes().splitlines()]


def line(n):
    return b'{"g":"a","n":%d}\n' % n


@pytest.mark.parametrize("block_size", [7, 1 << 20])
@pytest.mark.parametrize(
    ("start", "good", "bad", "end"),
    [
        (
            b"",
            b'{"g":"a","n":%d}\n',
            {b"Traceback:": "invalid JSON", b'{"n":1}': "field 'g'", b'{"g":"\xe4"}': "--encoding", b"[]": "object"},
            b"\n",
        ),
        (
            b"g,n\n",
            b"a,%d\n",
            {b"a,1,2": "2 cells", b",1": "empty", b'a,"1"2': "quote", b"a,\xe4": "--encoding", b'"1\n2"': "2 cells"},
            b"\r\n",
        ),
        (b"[", b'{"g":"a","n":%d},\n', {b"7": "object", b'{"g":"%b"}' % (b"x" * 2000): "1,024 bytes"}, b",\n"),
    ],
    ids=["jsonl", "csv", "json"],
)
def test_each_kind_of_bad_record(start, good, bad, end, block_size, monkeypatch):
    monkeypatch.setattr("rqfast.cli.publish.reading.source.BLOCK_SIZE", block_size)
    data = start + b"".join(good % n + text + end for n, text in enumerate(bad)) + good % 9 + b"]" * (start == b"[")
    ran = publish(data, *REJECT)
    assert ran.ok.out.endswith(f" Rejected {len(bad)} records; see bad.jsonl.\n")
    assert numbers() == [*range(len(bad)), 9]
    for entry, (text, cause) in zip(rejected(), bad.items(), strict=True):
        shown = '{"g":"","n":"1"}' if text == b",1" else text.decode(errors="backslashreplace")
        assert entry["text"] == shown and cause in entry["cause"]
        assert data.splitlines()[entry["line"] - 1].startswith(text.splitlines()[0])


def test_a_line_that_is_too_large():
    assert publish(line(1) + b"x" * (20 << 20) + b"\n" + line(2) + b"?\n", *REJECT).ok
    assert numbers() == [1, 2] and [entry["line"] for entry in rejected()] == [2, 4]
    assert "at most 16 MiB" in rejected()[0]["cause"]


def test_an_open_quote_still_stops():
    ran = publish(b'g,n\na,1\n,\xe4\na,"2\na,3\n', *REJECT)
    assert ran.status == 1 and ran.err.startswith("rqfast: line 4: ") and "1 record is in bad.jsonl" in ran.err
    assert numbers() == [1]


@pytest.mark.parametrize("rate", [[], ["--rate", "1000"]])
def test_a_stopped_import_continues_past_bad_lines(rate):
    data = b"".join(line(n) if n % 250 < 248 else b"?\n" for n in range(500))
    assert "--reject FILE" in publish(data, *RESUME).err
    [result] = publish(data, *RESUME, *REJECT, *rate, "--json").ok.json
    assert (result["published"], result["rejected"], result["lines"]) == (248, 4, 500)
    [result] = publish(data + b"!\n" + line(501), *RESUME, *REJECT, "--json").ok.json
    assert (result["published"], result["rejected"]) == (1, 1)
    assert numbers() == [*range(248), *range(250, 498), 501]
    assert [entry["line"] for entry in rejected()] == [249, 250, 499, 500, 501]


def test_a_line_that_is_still_being_written_is_read_again():
    for data in (line(1) + line(2)[:9], line(1) + line(2)[:9], line(1) + line(2) + line(3)):
        assert publish(data, *RESUME, *REJECT).ok
    assert numbers() == [1, 2, 3] and len(rejected()) == 1


def test_a_dry_run_lists_them_and_no_run_repeats_one():
    data = line(1) + b"?\n?\n"
    [result] = publish(data, *REJECT, "--dry-run", "--json").ok.json
    assert (result["checked"], result["rejected"]) == (1, 2)
    whole = Path("bad.jsonl").read_bytes()
    # A crash has cut the last entry.
    Path("bad.jsonl").write_bytes(whole[:-5])
    assert publish(data, *REJECT).ok
    assert Path("bad.jsonl").read_bytes() == whole[:-5] + b"\n" + whole.splitlines(keepends=True)[1]


def test_a_row_of_totals():
    assert publish(b"g,n\na,1\nTotal,1\n", *REJECT).ok
    assert numbers() == [1] and "totals" in rejected()[0]["cause"]


@pytest.mark.parametrize("name", ["input", "state", "q.db", "notes.txt", "missing/bad.jsonl"])
def test_the_file_must_be_its_own(name):
    Path("notes.txt").write_text("keep")
    ran = publish(b"?\n" + line(1), *RESUME, "--reject", name)
    assert ran.status == 1 and "--reject" in ran.err
    assert sorted(path.name for path in Path().iterdir()) == ["input", "notes.txt"]
    assert (Path("input").read_bytes(), Path("notes.txt").read_text()) == (b"?\n" + line(1), "keep")
