"""Switching between the queues of a database."""

import asyncio
import logging
import os
import re
import sqlite3
import threading
from contextlib import closing

import pytest
from starlette.applications import Starlette
from starlette.testclient import TestClient

import rqfast
from rqfast.arguments.database_url import parse_database_url
from rqfast.maintenance.schema_admin import drop_queue
from rqfast.web import app
from rqfast.web.queues import MAX_OPEN
from tests.support.cluster import wait_until
from tests.web.forms import ORIGIN, forms_of, press, send
from tests.web.incident import dead_letter
from tests.web.pages import PATHS


@pytest.fixture
def orders(url):
    """A second queue, whose names also exist in the first one."""
    with rqfast.connect(url, queue="orders") as orders:
        orders.publish("retrying", 1, key="order-0")
        orders.limit("a", 1)
        orders.schedule("tidy", "0 0 1 1 *", "chores")
        dead_letter(orders, ["dead"])
        yield orders


def registry(url):
    with closing(sqlite3.connect(url)) as db:
        return db.execute("SELECT * FROM rqfast_schema").fetchall()


@pytest.mark.slow
def test_a_mounted_page_shows_only_its_queue(browse, orders):
    page = browse(write=True)
    assert all("orders" not in page.get(path).text for path in PATHS)
    answers = [page.get(f"/queues/{name}/groups") for name in ("orders", "missing")]
    assert [answer.status_code for answer in answers] == [404, 404] and answers[0].text == answers[1].text.replace(
        "missing", "orders"
    )
    fields = forms_of(page.get("/").text)["Pause the queue"][1] | {"count": "1"}
    assert page.post("/queues/orders/do/pause", data=fields, headers={"Origin": ORIGIN}).status_code == 404
    assert not orders.stats().queue_paused
    assert browse(queue="orders").get("/queues/-/").status_code == 404


@pytest.mark.slow
@pytest.mark.parametrize(("home", "start"), [(None, "/queues/orders"), ("orders", "")])
def test_each_link_form_and_update_names_its_queue(browse, orders, home, start):
    page = browse(queue=home, write=True, all_queues=True)
    texts = [page.get(start + path).text for path in PATHS] + [press(page, start + "/groups", "Pause").text]
    for text in texts:
        without_switch = re.sub(r"<details.*</details>", "", text, flags=re.DOTALL)
        addresses = re.findall(r'(?:href|action|hx-get)="([^"]*)"', without_switch)
        assert [one for one in addresses if not one.startswith(("/queues/orders/", "/static/"))] == []
        assert not any(one.count("/queues/") > 1 for one in addresses)


def test_an_action_changes_only_the_queue_of_its_form(browse, queue, orders, caplog):
    caplog.set_level(logging.INFO, "rqfast.web")
    page = browse(write=True, all_queues=True)
    question = press(page, "/queues/orders/dead", "Delete all").text
    page.get("/dead")
    answer = send(page, question, "Delete")
    assert answer.url.path == "/queues/orders/dead" and "There are no dead letters" in answer.text
    assert (queue.stats().dead, orders.stats().dead) == (1, 0)
    assert "user ann: Deleted 1 dead letter (everything) in queue orders" in caplog.messages


def test_the_guard_protects_every_queue(browse, orders):
    page = browse(write=True, all_queues=True)
    address, fields = forms_of(page.get("/queues/orders/").text)["Pause the queue"]
    fields |= {"count": "1"}
    read_only = browse(all_queues=True)
    refusing = browse(write=True, all_queues=True, allow=lambda _, permission: "ann" if permission == "view" else None)
    for client, token, origin in (
        (page, "wrong", ORIGIN),
        (page, fields["token"], "http://other.example"),
        (read_only, fields["token"], ORIGIN),
        (refusing, fields["token"], ORIGIN),
    ):
        client.cookies = page.cookies
        assert client.post(address, data=fields | {"token": token}, headers={"Origin": origin}).status_code == 403
    assert not orders.stats().queue_paused


@pytest.mark.slow
def test_it_creates_and_upgrades_no_queue(browse, orders, url):
    with closing(sqlite3.connect(url)) as db, db:
        db.execute("UPDATE rqfast_schema SET version=4 WHERE queue='orders'")
    before, page = registry(url), browse(write=True, all_queues=True)
    fields = forms_of(page.get("/").text)["Pause the queue"][1] | {"count": "1"}
    for path in PATHS:
        assert "rqfast schema upgrade" in page.get("/queues/orders" + path).text
        for name in ("missing", "ORDERS", "a%22b", "%00", "prefix:harel"):
            assert page.get(f"/queues/{name}{path}").status_code == 404
    assert page.post("/queues/orders/do/pause", data=fields, headers={"Origin": ORIGIN}).status_code == 503
    assert registry(url) == before


@pytest.mark.slow
def test_the_list_follows_the_database(browse, url):
    page = browse(all_queues=True)
    assert "<details" not in page.get("/").text
    rqfast.connect(url, prefix="harel").close()
    rqfast.connect(url, queue="mails").close()
    wait_until(lambda: "the new queue", lambda: 'href="/queues/mails/dead"' in page.get("/dead").text)
    for name in ("mails", "prefix:harel"):
        assert "There are no dead letters" in page.get(f"/queues/{name}/dead").text
    asyncio.run(drop_queue(parse_database_url(url), "mails"))
    wait_until(lambda: "the end of the queue", lambda: page.get("/queues/mails/dead").status_code == 404)


@pytest.mark.slow
@pytest.mark.skipif(not os.path.isdir("/proc/self/fd"), reason="only Linux lists the open files")
def test_threads_and_files_do_not_grow_with_the_queues(browse, url):
    names = [f"q{n}" for n in range(3 * MAX_OPEN)]
    for name in names:
        with rqfast.connect(url, queue=name) as queue:
            queue.publish(f"in-{name}", 1)
    page, used = browse(all_queues=True), []
    for name in [*names, names[0]]:
        assert f">in-{name}<" in page.get(f"/queues/{name}/groups").text
        used.append(threading.active_count() + len(os.listdir("/proc/self/fd")))
    assert used[-1] - used[MAX_OPEN] < MAX_OPEN


def test_it_can_be_mounted_below_a_path_with_a_parameter(url, orders):
    project, queues = Starlette(), app(url, write=True, all_queues=True, allow=lambda *_: "ann")
    project.mount("/{queue}/tools", queues)
    page = TestClient(project, ORIGIN)
    answer = press(page, "/shop/tools/queues/orders/group?name=retrying", "Pause")
    assert answer.url.path == "/shop/tools/queues/orders/group" and 'href="/shop/tools/"' in answer.text
    assert orders.stats().paused == 1
    with TestClient(queues):  # Starlette does not end the lifespan of a mounted application.
        pass


def test_an_update_does_not_take_the_result_of_an_action(browse):
    page = browse(write=True)
    address, fields = forms_of(page.get("/group?name=running").text)["Pause"]
    page.post(address, data=fields, headers={"Origin": ORIGIN}, follow_redirects=False)
    page.get("/", headers={"HX-Request": "true"})
    assert ["Paused 1 group." in page.get("/").text for _ in range(2)] == [True, False]
