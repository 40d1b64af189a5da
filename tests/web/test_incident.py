"""The page while a queue is large and keeps changing."""

import html
import json
import re
import subprocess
import sys
import threading
from datetime import timedelta

import pytest

import rqfast
from rqfast.texts.text import amount
from rqfast.web.charts import make_charts
from rqfast.web.data import Point
from rqfast.web.indent import indent_json
from tests.support.cluster import wait_until
from tests.web.forms import ORIGIN, press, send
from tests.web.incident import dead_letter, running, shop


def post(page, action, **fields):
    page.get("/workers")
    return page.post(
        f"/do/{action}", data={"token": page.cookies["rqfast_token"], **fields}, headers={"Origin": ORIGIN}
    )


@pytest.mark.slow
def test_the_pages_cover_all_dead_letters_with_a_prefix(browse, queue):
    seqs = dead_letter(queue, [f"a/{n}" for n in range(120)], "old outage") + dead_letter(queue, ["a/x"], "new bug")
    page, seen, links = browse(), [], ["/dead?prefix=a/"]
    assert re.findall(r"dead\?error=[^>]+>([^<]+)", page.get(links[0]).text) == ["new bug", "old outage"]
    while links:
        text = page.get(html.unescape(links[0])).text
        seen += map(int, re.findall(r">Message (\d+)<", text))
        links = re.findall(r'href="([^"]+)">Next page', text)
    assert seen == seqs[::-1]


def test_only_the_counted_messages_are_deleted(browse, queue):
    queue.publish_many(("flood", n) for n in range(2100))
    queue.publish("flood-2", 1)
    queue.pause("flood")
    page = browse(write=True)
    question = press(page, "/groups?prefix=flood&state=paused", "Delete messages").text
    queue.publish("flood", "late", rank=-1)
    queue.pause("flood-2")
    assert "Deleted 2,100 messages." in send(page, question, "Delete").text
    assert [message.event for message in queue.peek("flood") + queue.peek("flood-2")] == ["late", 1]


def test_it_asks_again_if_an_old_message_returns(browse, queue):
    queue.publish("dead", 1)
    page = browse(write=True)
    question = press(page, "/group?name=dead", "Delete all messages").text
    queue.redrive()
    assert "It was 1" in send(page, question, "Delete").text
    assert len(queue.peek("dead")) == 2


def test_only_the_counted_dead_letters_are_deleted(browse, queue):
    page = browse(write=True)
    assert "No row was selected" in press(page, "/dead", "Redrive selected").text
    question = press(page, "/dead", "Delete all").text
    queue.move_to_dead_letters(queue.peek("retrying")[0].seq)
    assert "Deleted 1 dead letter." in send(page, question, "Delete").text
    assert [letter.group_id for letter in queue.dead_letters()] == ["retrying"]


@pytest.mark.slow
def test_the_tiles_add_up_and_a_retry_ends_no_sleep(browse, queue, url):
    with shop(url, queue):
        queue.publish_many((group, 1) for group in ("running", "retrying", "paused", "shop/sleeps") for _ in range(10))
    page = browse(write=True)
    assert "This ends the sleep of 1 message" in press(page, "/groups", "Release").text
    assert "<b>1 group</b>" in press(page, "/groups?state=retrying", "Release").text
    for group, waiting, paused in (("paused", 30, 11), ("running", 20, 21), (None, 0, 42)):
        queue.pause(group)
        tiles = {name: int(n) for name, n in re.findall(r"<span>(\w+)</span><b>(\d+)", browse().get("/").text)}
        assert [tiles[name] for name in ("waiting", "paused", "retrying", "sleeping")] == [waiting, paused, 1, 1]
        assert sum(tiles.values()) - tiles["dead"] == queue.stats().messages


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_handler_past_its_timeout_is_shown(browse, queue, url):
    worker, may_end = rqfast.Worker(url), threading.Event()

    @worker.subscriber(group="<slow>", timeout=0.05)
    def hang(event):
        may_end.wait(100)

    queue.publish("<slow>", 1)
    with running(worker, queue):
        try:
            wait_until(lambda: "the report", lambda: bool(queue.workers()[0].overdue))
            for path in ("/", "/workers"):
                assert re.search(r"past their timeout.\s*<br>hang: .*&lt;slow&gt;", browse().get(path).text)
        finally:
            may_end.set()


def test_schedules_and_limits_need_the_right_to_change_them(browse, queue):
    queue.schedule("tidy", timedelta(days=1), "chores")
    queue.limit("a", 1)
    before = queue.schedules(), queue.limits()
    read_only = browse()
    assert all("/do/" not in read_only.get(path).text for path in ("/schedules", "/limits?change=1"))
    for page in (read_only, browse(write=True, allow=lambda _, permission: "ann" if permission == "view" else None)):
        for action in ("pause_schedule", "resume_schedule", "run_schedule", "limit", "remove_limit"):
            assert post(page, action, schedule="tidy", prefix="a", running=2, count=1).status_code == 403
    assert (queue.schedules(), queue.limits()) == before and not queue.peek("chores")


def test_a_wrong_limit_is_explained(browse, queue):
    page = browse(write=True)
    for fields, text in (
        ({}, "a rate, or both"),
        ({"rate": "fast"}, "such as 10/s"),
        ({"running": 0}, "1 or more"),
        ({"running": 10**30}, "not valid"),
        ({"running": 1, "prefix": "a*"}, "without a *"),
    ):
        answer = post(page, "limit", count=1, **fields)
        assert answer.status_code == 400 and text in answer.text
    assert queue.limits() == []


def test_a_chart_shows_a_slow_rate():
    rates, _ = make_charts([Point(at, at // 10, 0, 0) for at in range(0, 66, 2)])
    assert [amount(line.last) for line in rates.lines] == ["0.1", "0.1"]


def test_indenting_changes_no_value():
    value = {"a": [1, {}, [], {'b\\"{,: ': None}], "c": 10**30}
    assert indent_json(json.dumps(value)) == json.dumps(value, indent=2)
    assert indent_json('[1.10,"cut, of') == '[\n  1.10,\n  "cut, of'


CAPPED = """
import asyncio, itertools, resource, sys
import rqfast.web

page = rqfast.web.app(sys.argv[1], write=True, allow=lambda request, permission: "ann")

async def post(chunks):
    chunks = itertools.chain([b"token=t&queue=1&"], chunks)
    async def receive():
        body = next(chunks, b"")
        return {"type": "http.request", "body": body, "more_body": bool(body)}
    async def send(message):
        print(message.get("status", ""))
    headers = [(b"host", b"localhost"), (b"origin", b"http://localhost"), (b"cookie", b"rqfast_token=t")]
    scope = dict(type="http", method="POST", scheme="http", path="/do/pause", query_string=b"", headers=headers)
    await page(scope, receive, send)

async def main():
    await post([])
    with open("/proc/self/statm") as file:
        cap = int(file.read().split()[5]) * resource.getpagesize() + (128 << 20)
    resource.setrlimit(resource.RLIMIT_DATA, (cap, cap))
    room = (1 << 20) - len("token=t&queue=1&")
    for chunks in ([(b"%" * 50_000).ljust(room)], [b"a" * (room + 1)], [b"a&" * 997 + b"a"], [b"a&" * 998 + b"a"]):
        await post(chunks)
    await post([b"%" * room])
    await post(itertools.repeat(b"a" * 65536))

asyncio.run(main())
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux enforces this cap on memory")
def test_the_limits_of_a_form_under_a_cap_on_memory(url):
    ran = subprocess.run([sys.executable, "-c", CAPPED, url], capture_output=True, text=True, timeout=100)
    assert ran.stdout.split() == ["200", "200", "413", "200", "413", "413", "413"], ran.stderr
