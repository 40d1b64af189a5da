"""`rqfast publish --resume` continues from the progress files that the release 60f7fc7 wrote."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

import rqfast
from tests.cli.place import Place
from tests.support.command import Ran, call

RUN = "7603d857fef16c80"
# The files as that release wrote them. Only SOURCE and TARGET depend on the test.
# It has published lines 1 to 4.
FINISHED = (
    '{"source":SOURCE,"run":"7603d857fef16c80","lines":4,"published":4,"first":"b39ddf5faa0daf6c","sent":4,'
    '"digest":"8a9945a79112c12f0b0926fcfd2fc61bbd2a29b550ccc309e4ccaf2024746e7c","target":TARGET}'
)
# It has then sent lines 5 to 8, and was killed before it could save them.
KILLED = (
    '{"source":SOURCE,"run":"7603d857fef16c80","lines":4,"published":4,"first":"b39ddf5faa0daf6c","sent":8,'
    '"digest":"a20a7e3e9cb9db4e3ca3906bc33f134d2a8c88e9b6877f04e0190e7f3d3150a3","target":TARGET}'
)


def rows(count: int) -> bytes:
    return b"".join(b'{"customer":"c%d","n":%d}\n' % (n % 2, n) for n in range(1, count + 1))


def leave_behind(place: Place, progress: str, stored: int, source: str) -> None:
    """Write the progress file, and store the first lines with the dedup ids that the release gave them."""
    database = place.url if place.url.startswith("http") else Path(place.url).resolve()
    target = f"queue {place.name} of {database}"
    path = source if source == "-" else str(Path(source).absolute())
    text = progress.replace("SOURCE", json.dumps(path)).replace("TARGET", json.dumps(target))
    Path("state.json").write_text(text, encoding="utf-8")
    with place.open() as queue:
        queue.publish_many(
            rqfast.Message(f"c{n % 2}", line, dedup_id=f"{RUN}:{n}")
            for n, line in enumerate(rows(stored).splitlines(), 1)
        )


def resume(place: Place, lines: bytes, source: str, *more: str) -> Ran:
    Path("rows.jsonl").write_bytes(lines)
    options = ("--file", source, "--group-field", "customer", "--resume", "state.json", "--json")
    return call("publish", *place.options, *options, *more, stdin=lines)


def numbers(place: Place) -> list[list[int]]:
    with place.open() as queue:
        return [[message.event["n"] for message in queue.peek(group, 100)] for group in ("c1", "c0")]


@pytest.mark.parametrize("source", ["rows.jsonl", "-"])
@pytest.mark.parametrize(
    ("progress", "stored"),
    [(FINISHED, 4), (KILLED, 4), (KILLED, 6), (KILLED, 8)],
    ids=["finished", "killed, none arrived", "killed, some arrived", "killed, all arrived"],
)
def test_each_line_is_published_once(place: Place, progress: str, stored: int, source: str) -> None:
    leave_behind(place, progress, stored, source)
    for count, new in ((10, 10 - stored), (10, 0), (12, 2)):
        [result] = resume(place, rows(count), source).ok.json
        assert (result["published"], result["lines"]) == (new, count)
        assert numbers(place) == [list(range(first, count + 1, 2)) for first in (1, 2)]


@pytest.mark.parametrize(("progress", "changed"), [(FINISHED, 3), (KILLED, 7)], ids=["finished", "killed"])
def test_a_line_that_may_be_published_must_not_change(place: Place, progress: str, changed: int) -> None:
    leave_behind(place, progress, 4, "rows.jsonl")
    ran = resume(place, rows(10).replace(b":%d}" % changed, b":99}"), "rows.jsonl")
    assert ran.status == 1 and "have changed" in ran.err
    assert numbers(place) == [[1, 3], [2, 4]]


def test_a_run_that_stops_within_the_unconfirmed_lines_keeps_their_ids(place):
    leave_behind(place, KILLED, 8, "rows.jsonl")
    with place.open() as queue:
        database, table = rqfast.Database(queue), f"rqfast_{place.name}_imports"
        refusal = "WHEN NEW.stored>6 BEGIN SELECT raise(ABORT,'no'); END"
        database.execute(f"CREATE TRIGGER {table}_no BEFORE INSERT ON {table} {refusal}")
        assert resume(place, rows(10), "rows.jsonl", "--rate", "8").status == 1
        assert queue.imports()[0].stored == 6
        database.execute(f"DROP TRIGGER {table}_no")
    assert resume(place, rows(10), "rows.jsonl").ok.json[0]["published"] == 2
    assert numbers(place) == [[1, 3, 5, 7, 9], [2, 4, 6, 8, 10]]


def test_the_release_has_continued_a_file_that_this_version_had_used(place):
    leave_behind(place, FINISHED, 4, "rows.jsonl")
    assert resume(place, rows(4), "rows.jsonl").ok
    leave_behind(place, KILLED.replace('"lines":4,"published":4', '"lines":8,"published":8'), 8, "rows.jsonl")
    [result] = resume(place, rows(9), "rows.jsonl").ok.json
    assert (result["published"], result["duplicates"]) == (1, 0)


@pytest.mark.parametrize(("stored", "left"), [(0, [[], []]), (2, [[1], [2]])], ids=["all", "some"])
def test_a_restore_has_lost_lines(place, stored, left):
    leave_behind(place, FINISHED, stored, "rows.jsonl")
    ran = resume(place, rows(5), "rows.jsonl")
    assert ran.status == 1 and "has no position" in ran.err
    assert numbers(place) == left


def test_the_ids_that_a_restore_skips_are_not_taken_for_lines():
    place = Place(str(Path("queue.db").absolute()), "orders", Path.cwd())
    place.open().close()
    assert call("backup", "backup.db", "--url", place.url).ok
    leave_behind(place, FINISHED, 4, "rows.jsonl")
    assert call("restore", "backup.db", "--yes", "--url", place.url).ok
    ran = resume(place, rows(5), "rows.jsonl")
    assert ran.status == 1 and "has no position" in ran.err
