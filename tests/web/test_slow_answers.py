"""The page tells a slow answer from an outage."""

from urllib.parse import urlsplit

import pytest
from starlette.testclient import TestClient

import rqfast
from rqfast.devserver import DevServer
from rqfast.web import app
from tests.support.cluster import wait_until
from tests.support.proxy import Proxy
from tests.web.forms import ORIGIN, send

pytestmark = pytest.mark.slow


@pytest.fixture
def proxy():
    with DevServer() as server, Proxy("127.0.0.1", urlsplit(server.url).port) as proxy:
        with rqfast.connect(server.url) as queue:
            queue.publish_many((f"g{n}", n) for n in range(7))
        yield proxy


@pytest.fixture
def page(proxy):
    with TestClient(app(proxy.url, write=True, allow=lambda *_: "ann"), ORIGIN) as page:
        yield page


def test_a_slow_read_is_no_outage(page, proxy):
    rule = proxy.delay(
        5.0, lambda exchange: b"rqfast_5_dead" in exchange.body and b"count(" in exchange.body, count=None
    )

    def shows_numbers():
        text = page.get("/").text
        assert text.count('role="alert"') == 1, "only the hidden warning of the script"
        return "<span>ready</span><b>7</b>" in text

    wait_until(lambda: "the numbers", shows_numbers, 90)
    rule.wait()


def test_an_action_does_not_wait_for_a_cluster_that_is_down(page, proxy):
    group = page.get("/group?name=g1").text
    proxy.down()
    wait_until(
        lambda: "the outage", lambda: "The numbers are" in (text := page.get("/").text) or "no leader" in text, 60
    )
    answer = send(page, group, "Pause")
    assert answer.status_code == 503 and "Nothing was changed" in answer.text
    proxy.up()
    wait_until(lambda: "the cluster", lambda: send(page, group, "Pause").status_code == 200, 60)
