"""`rqfast publish` reads files as they were written, and `--resume` notices when they change."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.support.command import call

BIG = 89490200001234567891
PUBLISH = ["publish", "--url", "q.db", "--create"]
pytestmark = pytest.mark.usefixtures("folder")


def stored(group: str = "ä") -> list[rqfast.StoredMessage[Any]]:
    with rqfast.connect("q.db") as queue:
        return queue.peek(group, 100)


def orders() -> list[int]:
    return [message.event["n"] for message in stored()]


def rows(*numbers: int) -> str:
    return "".join(f'{{"g":"ä","n":{number}}}\n' for number in numbers)


def resume(text: str, *options: str, encoding: str = "utf-8") -> Any:
    Path("rows.jsonl").write_bytes(text.encode(encoding))
    return call(*PUBLISH, "--file", "rows.jsonl", "--group-field", "g", "--resume", "state", *options)


def test_a_whole_message_keeps_its_digits() -> None:
    events = [str(BIG), f'{{"a":[-{BIG},"\\"1.0"]}}', "10.50", "[0.1234567890123456789012,1E5,-0,1e-400]", "9" * 400]
    lines = "".join(f'{{"delay": 0.0, "event": {event}, "group_id": "ä"}}\n' for event in events)
    assert call(*PUBLISH, stdin=lines.encode()).ok
    assert [message.raw for message in stored()] == events


def test_big_integers_as_ids_and_in_the_output() -> None:
    lines = "".join(f'{{"g":{BIG},"n":{BIG + more}}}\n' for more in (0, 1, 0))
    assert call(*PUBLISH, "--group-field", "g", "--dedup-field", "n", stdin=lines.encode()).ok
    assert [message.event["n"] for message in stored(str(BIG))] == [BIG, BIG + 1]
    with rqfast.connect("q.db") as queue:
        queue.save_step(queue.claim_many(limit=1)[0], "sim", BIG + 2)
    shown = call("peek", str(BIG), "--url", "q.db", "--json", "--payload").ok.out
    assert str(BIG + 1) in shown and f'"result":{BIG + 2}' in shown


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_files_from_windows(encoding: str) -> None:
    text = "\ufeff" + rows(1, 2).replace("\n", "\r\n")
    assert resume(text + "\x1a", encoding=encoding).ok
    assert resume(text + "\ufeff" + rows(3), encoding=encoding).ok
    assert orders() == [1, 2, 3]


@pytest.mark.parametrize(
    ("text", "encoding", "cause"),
    [
        ('{"g":"ä","n":NaN}', "utf-8", "has no NaN"),
        (rows(1), "cp1252", "not in UTF-8"),
        ('{\n"g": "a"\n', "utf-8", "is incomplete"),
    ],
)
def test_an_unreadable_file_names_the_cause(text: str, encoding: str, cause: str) -> None:
    ran = resume(text, encoding=encoding)
    assert ran.status == 1 and cause in ran.err and orders() == []


@pytest.mark.parametrize("changed", [(), (1, 6), (1, 6, 3), (1, 3, 2), (1, 2, 6, 3, 4)], ids=str)
def test_a_rewritten_file_is_refused(changed: tuple[int, ...]) -> None:
    assert resume(rows(1, 2, 3).rstrip()).ok
    ran = resume(rows(*changed))
    assert ran.status == 1 and "is not the file that state belongs to" in ran.err
    assert resume(rows(1, 2, 3, 4)).ok.err == ""
    assert orders() == [1, 2, 3, 4]


def test_lines_that_were_sent_but_not_confirmed_cannot_change() -> None:
    assert resume(rows(1)).ok
    with closing(sqlite3.connect("q.db")) as database:
        database.execute("CREATE TRIGGER broken BEFORE INSERT ON rqfast_5_messages BEGIN SELECT raise(ABORT,'no'); END")
        assert resume(rows(1, 2, 3, 4, 5)).status != 0
        database.execute("DROP TRIGGER broken")
    assert "first 5 lines have changed" in resume(rows(1, 2, 3, 4, 9)).err
    assert resume(rows(1, 2, 3, 4, 5, 6), "--rate", "11").ok
    assert resume(rows(1, 2, 3, 4, 5, 6, 7)).ok
    assert orders() == [1, 2, 3, 4, 5, 6, 7]


@pytest.mark.parametrize("other", [("--queue", "live"), ("--url", "live.db")])
def test_progress_for_another_queue_needs_a_decision(other):
    assert resume(rows(1, 2)).ok
    ran = resume(rows(1, 2), *other)
    assert ran.status == 1 and "live" in ran.err and ran.err.endswith("--skip 2\n")
    for skip in (("--skip", "2"), ()):
        ran = resume(rows(1, 2), *other, *skip)
        assert ran.status == 0 and f"published to the default queue of {Path('q.db').resolve()}; to publish" in ran.err
    assert resume(rows(1, 2, 3), "--url", "sqlite:///./q.db").ok
    assert orders() == [1, 2, 3]


@pytest.mark.parametrize("options", [(), ("--delimiter", ",")])
def test_spaces_around_the_ids_of_csv_are_removed(options):
    ids = ("--group-field", "g", "--key-field", "n", "--dedup-field", "n")
    assert call(*PUBLISH, *ids, *options, stdin="g,n\nä,1\nä ,2 \n\xa0ä, 3\nä, 1\n".encode()).ok
    assert [(message.key, message.event["n"]) for message in stored()] == [("1", "1"), ("2", "2 "), ("3", " 3")]
    assert "line 2: " in call(*PUBLISH, *ids, *options, stdin=b"g,n\n ,4\n").err


def test_json_keeps_the_spaces_of_a_group():
    assert call(*PUBLISH, "--group-field", "g", stdin=b'{"g":"a "}').ok
    assert len(stored("a ")) == 1


@pytest.mark.parametrize("has_count", [False, True], ids=["no count", "stale count"])
def test_a_progress_file_that_the_queue_has_not_counted_needs_skip(has_count: bool) -> None:
    assert resume(rows(1, 2, 3)).ok
    saved = json.loads(Path("state").read_bytes())
    assert call("imports", "forget", saved["run"], "--url", "q.db").ok
    if has_count:
        with rqfast.connect("q.db") as queue:
            queue.publish_many([("other", 1)], resume=saved["run"])
    Path("state").write_text(json.dumps({"source": saved["source"]} | saved))
    ran = resume(rows(1, 2, 3, 4))
    assert ran.status == 1 and "once with --skip 3" in ran.err
    assert resume(rows(1, 2, 3, 4), "--skip", "3").ok and resume(rows(1, 2, 3, 4, 5)).ok
    assert orders() == [1, 2, 3, 4, 5]


@pytest.mark.parametrize("lines", [0, 3])
def test_a_progress_file_without_the_sent_lines_is_refused(lines: int) -> None:
    assert resume(rows(1, 2, 3)).ok
    saved = json.loads(Path("state").read_bytes()) | {"lines": lines, "published": lines}
    Path("state").write_text(json.dumps({key: saved[key] for key in ("source", "run", "lines", "published", "first")}))
    ran = resume(rows(1, 2, 3, 4))
    assert ran.status == 1 and "--skip" in ran.err
    assert orders() == [1, 2, 3]
