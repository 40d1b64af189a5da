"""Who can see and pause which subscriptions."""

import re

import pytest

import rqfast
from tests.support.reports import report, reporting
from tests.web.forms import ORIGIN, forms_of, press, send


def test_a_viewer_sees_a_pause_and_cannot_end_it(browse, queue, url):
    with reporting(url, queue, {"billing": {"prefix": "billing/"}}) as worker:
        worker.pause("billing")
    queue.publish("billing/1", 1)
    page = browse()
    for path in ("/", "/workers"):
        assert "<b>billing</b> is paused" in page.get(path).text
    for path in ("/groups", "/group?name=billing/1"):
        assert page.get(path).text.count("its subscription billing is paused") == 1
    assert "Resume" not in forms_of(page.get("/").text)
    page = browse(write=True, allow=lambda request, permission: "ann" if permission in ("view", "resume") else None)
    address, fields = forms_of(page.get("/").text)["Resume"]
    assert page.post(address, data=fields, headers={"Origin": ORIGIN}).status_code == 403


def test_a_page_leaves_the_subscriptions_of_other_queues_alone(browse, queue, url):
    report(url, queue, {"billing": {"prefix": "billing/"}})
    with rqfast.connect(url, queue="other") as other, reporting(url, other, {"payroll": {}}) as worker:
        worker.pause("payroll")
    page = browse(write=True)
    assert "payroll" not in page.get("/").text
    fields = forms_of(page.get("/").text)["Pause"][1] | {"subscription": "payroll", "count": "1"}
    assert "Nothing was changed" in page.post("/do/resume_subscription", data=fields, headers={"Origin": ORIGIN}).text


@pytest.mark.parametrize("priority", [0, 2])
def test_the_overview_counts_a_paused_subscription(browse, url, priority):
    with rqfast.connect(url, queue="shop") as queue:
        with reporting(url, queue, {"billing": {"prefix": "b", "min_priority": priority}}) as worker:
            worker.pause("billing")
        queue.publish_many((group, 1, priority) for group in ("b1", "b2", "b3", "other") * 2)
        queue.claim(group_id="b1", visibility=9000)
        queue.publish("b2", 1, priority, delay=9000)
        queue.pause("b3")
        page = browse(write=True, queue="shop")
        with reporting(url, queue, {"search": {"prefix": "s"}}):
            text = page.get("/").text
    tiles = dict(re.findall(r"<span>(\w+)</span><b>([1-9]\d*)</b>", text))
    assert tiles == {"ready": "1", "running": "1", "waiting": "1", "delayed": "1", "paused": "5"}
    assert "<small>in 3 groups</small>" in text and "matches 1 ready group:" in text
    assert page.get("/groups?state=paused").text.count("until someone resumes its subscription") == 2
    question = press(page, "/groups?state=paused", "Resume").text
    assert "3 groups will stay paused" in question
    assert "Resumed 1 group" in send(page, question, "Resume").text
