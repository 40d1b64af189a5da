"""Who can see and pause which subscriptions."""

import rqfast
from tests.support.reports import report, reporting
from tests.web.forms import ORIGIN, forms_of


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
