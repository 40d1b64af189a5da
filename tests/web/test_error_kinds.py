"""Dead letters are grouped by their problem, on the page and in the terminal."""

import html
import json
import re
from pathlib import Path

import pytest

import rqfast
from tests.support.command import call
from tests.web.forms import press, send
from tests.web.pages import Open

FRAMES = 'Traceback (most recent call last):\n  File "shop.py", line 7, in pay\n    pay()\n'
# The stored errors of each row.
ROWS = [
    ["HTTPError: 503 for /orders/401\nSee the manual", "HTTPError: 503 for /orders/8\nSee elsewhere"],
    ["HTTPError: 401 for /orders/7\nSee the manual"],
    ["OSError: the server said 503"],
    ["OSError: the server said 401"],
    ["OSError: [Errno 28]"],
    ["OSError: [Errno 13]"],
    ["E1: failed"],
    ["E2: failed"],
    [f"LookupError: no order {order}" for order in (7, 404, 503, "0b9f1c2e-77aa-4c1d-9e0f-123456789abc")],
    ["ValueError: \nfirst\nSee the manual"],
    ["ValueError: \r\nsecond\r\nSee the manual"],
    [f"{FRAMES}KeyError: 'a'\n\nThen:\n\n{FRAMES}TypeError: bad\nSee the manual\n", "TypeError: bad"],
    ["é" * 30_000 + "x"],
    ["é" * 30_000 + "y"],
    ['\x1b[31m<b>"a"\t&amp; +%20'],
    [" \n "],
]


@pytest.fixture
def url(tmp_path: Path) -> str:
    """A queue with the dead letters of `ROWS`. Their group is the number of their row."""
    url = str(tmp_path / "q.db")
    with rqfast.connect(url) as queue:
        for row, errors in enumerate(ROWS):
            for error in errors:
                queue.publish(str(row), 1)
                queue.dead_letter(queue.claim(), error)
    return url


def rows_of(queue: rqfast.Transport) -> list[int]:
    return [int(letter.group_id) for letter in queue.dead_letters()]


def assert_one_row_is_gone(before: list[int], after: list[int]) -> None:
    [gone] = set(before) - set(after)
    assert after == [row for row in before if row != gone]


@pytest.mark.slow
@pytest.mark.parametrize("verb", ["Delete", "Redrive"])
def test_a_button_changes_exactly_its_row(browse: Open, queue: rqfast.Transport, verb: str) -> None:
    page = browse(write=True)
    links = re.findall(r'href="(/dead\?error=[^"]+)"', page.get("/dead").text)
    assert len(links) == len(ROWS)
    for link in links:
        before = rows_of(queue)
        send(page, press(page, html.unescape(link), f"{verb} all of them").text, verb)
        assert_one_row_is_gone(before, rows_of(queue))


@pytest.mark.slow
@pytest.mark.parametrize("command", [["drop", "--yes"], ["redrive"]])
def test_a_command_changes_exactly_its_row(url: str, queue: rqfast.Transport, command: list[str]) -> None:
    rows = [json.loads(line) for line in call("dead", "errors", "--json", "-u", url).out.splitlines()]
    assert [row["count"] for row in rows] == sorted(map(len, ROWS), reverse=True)
    assert "\x1b" not in call("dead", "errors", "-u", url).out
    for row in rows:
        before, like = rows_of(queue), ("--like", str(row["seq"]), "-u", url)
        assert len(call("dead", "list", "--json", *like).out.splitlines()) == row["count"]
        assert call("dead", *command, *like).status == 0
        assert_one_row_is_gone(before, rows_of(queue))


@pytest.mark.parametrize("command", [["drop", "--yes"], ["redrive"]])
def test_no_match_does_not_mean_everything(url: str, queue: rqfast.Transport, command: list[str]) -> None:
    before = rows_of(queue)
    for status, like in enumerate((["1", "--group", "2"], ["999"], ["1", "--all"])):
        assert call("dead", *command, "-u", url, "--like", *like).status == status
    assert rows_of(queue) == before


def test_the_exception_of_a_handler_is_shown_by_its_first_line(url: str, browse: Open, queue: rqfast.Transport) -> None:
    worker = rqfast.Worker(url)

    @worker.subscriber(max_attempts=1, dead_letter=True)
    async def fail(number: int) -> None:
        worker.stop()
        raise OSError("down\nSee the manual")

    queue.publish("new", 1)
    worker.run()
    shown = [call("dead", name, "--group", "new", "-u", url).out for name in ("list", "errors")]
    for text in (*shown, browse().get("/dead").text):
        assert "OSError: down" in text and "manual" not in text


@pytest.mark.slow
def test_a_row_counts_beyond_one_read(browse: Open, queue: rqfast.Transport) -> None:
    queue.publish_many((f"many-{number}", 1) for number in range(2100))
    while leases := queue.claim_many("w", 600, 500):
        for lease in leases:
            queue.dead_letter(lease, "too many")
    assert '"dead letters">2,100<' in browse().get("/dead").text
