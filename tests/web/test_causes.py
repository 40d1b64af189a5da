"""All pages agree on why a group waits, and say when a list is cut."""

import html
import re
import sqlite3
from contextlib import closing
from datetime import timedelta

import pytest

import rqfast
from rqfast.sql import Statements
from tests.support.cluster import wait_until
from tests.web.forms import forms_of, press, send
from tests.web.incident import blocked, dead_letter, running
from tests.web.pages import HOSTILE

UNSERVED, HUNG = "no live subscription matches it", "its handler is past its timeout"


def rows(text):
    """Return the rows of a table of groups by their names."""
    found = re.findall(r'<td class="first"><a [^>]+>([^<]+)</a>(.*?)</tr>', text, re.DOTALL)
    return {html.unescape(name): row for name, row in found}


def group_page(page, name):
    return page.get("/group", params={"name": name}).text


@pytest.mark.slow
@pytest.mark.parametrize("name", ["hung", "it's", HOSTILE, "x: message 1 of 'running' (attempt 1)\\"])
def test_every_page_names_a_hung_handler_and_a_missing_subscription(browse, queue, url, name):
    queue.purge(HOSTILE)
    queue.publish("typo", 1)
    with blocked(url, queue, name):
        page = browse()
        for group, cause in ((name, HUNG), ("typo", UNSERVED)):
            for path in ("/", "/groups", "/message"):
                listed = rows(page.get(path, params={"find": group}).text)
                assert [one for one, row in listed.items() if cause in row] == [group], path
            assert cause in group_page(page, group)
        assert "has run for more than 0.05 s" in group_page(page, name)
        assert not re.search("timeout|subscription", group_page(page, "running") + group_page(page, "typ"))


@pytest.mark.slow
def test_a_hung_handler_no_longer_blocks_a_group_that_was_taken_from_it(browse, queue, url):
    with blocked(url, queue):
        queue.pause("hung")
        assert HUNG in group_page(browse(), "hung")
        queue.release("hung")
        assert HUNG not in group_page(browse(), "hung")


def test_subscriptions_match_by_name_prefix_and_priority(browse, queue, url):
    queue.purge(everything=True)
    worker = rqfast.Worker(url)
    subscriptions = [{"prefix": "b"}, {"prefix": "bb"}, {"prefix": "d"}, {"prefix": "e", "min_priority": 2}]
    for number, options in enumerate([*subscriptions, {"group": "f"}]):
        worker.subscriber(name=f"s{number}", **options)(repr)
    with running(worker, queue):
        for number in range(5):
            worker.pause(f"s{number}")
        queue.publish_many([*((name, 1) for name in ("a", "b", "bb1", "bc", "c", "d1", "e1", "f", "f1")), ("e2", 1, 2)])
        page = browse()
        unserved = [name for name, row in rows(page.get("/groups").text).items() if UNSERVED in row]
        assert unserved == list(rows(page.get("/").text)) == ["a", "c", "e1", "f1"]


@pytest.mark.slow
def test_a_group_names_the_causes_in_the_whole_queue(browse, queue):
    assert "No worker reports to this queue" in group_page(browse(), HOSTILE)
    queue.pause()
    page = browse(write=True)
    for name, whom, button in (("delayed", "the queue", "Pause"), ("paused", "it", "Resume")):
        text = group_page(page, name)
        assert "The queue is paused" in text and f"until someone resumes {whom}" in text
        assert forms_of(text).keys() & {"Pause", "Resume"} == {button}


def test_the_overview_warns_only_if_it_sees_no_work(browse, queue, url):
    with closing(sqlite3.connect(url)) as db, db:
        for table, column in (("messages", "due"), ("places", "due"), ("notes", "due"), ("groups", "head_due")):
            db.execute(f"UPDATE {Statements(None).names[table]} SET {column}={column}-600")
    assert '<p class="warning">' not in browse().get("/").text  # A loop of claims holds a message.
    queue.release("running")
    assert "and none is running" in browse().get("/").text


@pytest.mark.slow
def test_the_overview_names_the_largest_blocked_groups(browse, queue, url):
    queue.purge(HOSTILE)
    queue.pause("empty")
    with blocked(url, queue):
        queue.publish_many([("shop/alone", 1), ("shop/sleeps", 1)])
        wait_until(lambda: "the sleeps", lambda: queue.stats().sleeping == 2)
        sizes = {"running": 90, "retrying": 50, "typo": 40, "hung": 30, "shop/sleeps": 20, "paused": 10}
        queue.publish_many((name, n) for name, size in sizes.items() for n in range(size))
        text = browse().get("/").text
        assert list(rows(text)) == list(sizes)[1:] and "More groups are blocked" not in text

        queue.publish_many((f"a{group}", n) for group in range(9) for n in range(group + 25))
        text = browse().get("/").text
        assert list(rows(text)) == ["retrying", "typo", "a8", "a7", "a6"] and "More groups are blocked" in text


def test_a_failing_group_is_also_named_during_its_next_attempt(browse, queue):
    queue.release("retrying")
    queue.claim_many("shop-8", 600, 9)
    assert "in attempt 2" in rows(browse().get("/").text)["retrying"]


def test_search_finds_a_group_that_has_only_dead_letters(browse):
    page = browse()
    assert 'href="/group?name=dead"' in page.get("/message?find=dead").text
    assert list(rows(page.get("/message?find=r").text)) == ["retrying", "running"]
    for text in ("x", "%", "_", "*"):
        assert "No group's name begins" in page.get("/message", params={"find": text}).text


@pytest.mark.parametrize("more", [0, 1])
def test_a_list_says_if_it_is_cut(browse, queue, more):
    queue.keep_history(3600)
    for _ in range(50 + more):
        dead_letter(queue, ["g"])
    for _ in range(20 + more):
        queue.publish("g", 1, 4)
        queue.ack(queue.claim(min_priority=4))
    queue.publish_many([rqfast.Message("k", n, key="same") for n in range(100 + more)])
    queue.publish_many((f"h{n}", n) for n in range(10 + more))
    page = browse()
    for path, text in (
        ("/group?name=g", "These are the last 20."),
        ("/group?name=g", "These are the newest 50."),
        ("/message?find=same", "These are the first 100."),
        ("/message?find=h", "These are the first 10."),
    ):
        assert (text in page.get(path).text) == bool(more), text
    assert ("the list starts again" in page.get("/groups?after=" + ("gone" if more else "k")).text) == bool(more)


@pytest.mark.slow
def test_limits_and_schedules_page_by_page(browse, queue):
    for n in range(130):
        queue.limit(f"t&{n:03}", 1)
        queue.schedule(f"s{n:03}", timedelta(days=1), "chores")
    page = browse(write=True)
    assert "All 130 limits" in page.get("/").text
    for name in ("limits", "schedules"):
        assert f"1 to 100 of 130 {name}" in page.get(f"/{name}").text
        last = page.get(f"/{name}?skip=100").text
        assert f"101 to 130 of 130 {name}" in last and "Previous page" in last and "Next page" not in last
        assert "past the end" in page.get(f"/{name}?skip=200").text

    answer = send(page, press(page, "/limits?find=t%2612", "Remove").text, "Remove")
    assert re.findall(r">t&amp;(\d+)\*<", answer.text) == [str(n) for n in range(121, 130)]
    assert "No limit matches" in page.get("/limits?find=x").text
