"""Requests fit through proxies and slow links, and a healthy database never fails a producer."""

import contextlib
import socket
import threading
import time
from urllib.parse import urlsplit

import pytest

import rqfast
from rqfast import Message
from tests.producers.site import TIMEOUT

pytestmark = pytest.mark.not_on("embedded", "hub on file", reason="a file has no network")

ROWS = {
    "escapes": lambda n: (f"g{n % 5}", {"n": n, "items": [{"a": "\\", "b": '"'}] * 15}),
    "options": lambda n: Message(f"g{n % 5}", {"n": n, "text": "ü" * 100}, dedup_id=f"row-{n}", expires=600),
}


def limit_bodies(site, size):
    return site.proxy.answer(413, b"<html>too large</html>", lambda sent: len(sent.body) > size, count=None)


def check_stored(site, rows):
    assert [[one["n"] for one in site.events(f"g{n}")] for n in range(5)] == [list(range(n, rows, 5)) for n in range(5)]


@pytest.mark.parametrize("kind", ROWS)
def test_requests_stay_below_the_default_limit_of_nginx(site, connect, kind):
    refused = limit_bodies(site, 1 << 20)
    connect().publish_many(map(ROWS[kind], range(6000)))
    assert refused.hits == []
    check_stored(site, 6000)


@pytest.mark.parametrize("call", ["publish_many", "resume", "publish_soon"])
def test_requests_shrink_after_a_refusal(site, connect, call):
    refused, queue, rows = limit_bodies(site, 40_000), connect(), list(map(ROWS["escapes"], range(1000)))
    if call == "publish_soon":
        with site.outage():
            for row in rows:
                queue.publish_soon(*row)
        queue.flush()
    else:
        queue.publish_many(rows, resume="a" if call == "resume" else None)
    assert 0 < len(refused.hits) < 15
    check_stored(site, 1000)


def test_a_message_that_is_too_large_is_refused_at_once(site, connect):
    refused, queue = limit_bodies(site, 100_000), connect()
    with pytest.raises(rqfast.InvalidMessage, match=r"413.*nothing was applied.*client_max_body_size"):
        queue.publish("g", "x" * 200_000)
    assert len(refused.hits) == 1
    with pytest.raises(rqfast.PublishIncomplete, match="413") as caught:
        queue.publish_many([("g", 0), ("g", 1), ("g", "x" * 200_000), ("g", 3)])
    assert (caught.value.index, caught.value.unknown, site.events("g")) == (2, 0, [0, 1])


def test_a_message_that_is_too_large_spares_the_others_of_its_request(site, connect):
    limit_bodies(site, 100_000)
    queue = connect()
    with site.outage():
        futures = [queue.publish_soon(f"g{n}", "x" * 200_000 if n == 3 else n) for n in range(8)]
    with pytest.raises(rqfast.InvalidMessage):
        queue.flush()
    assert [n for n, future in enumerate(futures) if future.exception()] == [3] and site.count() == 7


@pytest.mark.steady_clock
def test_time_behind_other_requests_does_not_count(site, connect):
    queue, other = connect(callers=2, max_batch=2, timeout=1.5)
    site.proxy.delay(0.15, count=None)
    for n in range(30):
        queue.publish_soon("g", n)
    other.publish("g", 30)
    for n in range(31, 60):
        queue.publish_soon("g", n)
    queue.close()
    assert site.events("g") == list(range(60))


@contextlib.contextmanager
def slow_link(url, bytes_a_second):
    """Yield the URL of a relay that passes requests on slowly."""

    def copy(source, sink, pause):
        with contextlib.suppress(OSError):
            while data := source.recv(8192):
                time.sleep(len(data) * pause)
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def accept():
        with contextlib.suppress(OSError):
            while True:
                near = links.enter_context(server.accept()[0])
                far = links.enter_context(socket.create_connection((urlsplit(url).hostname, urlsplit(url).port)))
                for arguments in ((near, far, 1 / bytes_a_second), (far, near, 0)):
                    threading.Thread(target=copy, args=arguments, daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as server, contextlib.ExitStack() as links:
        thread = threading.Thread(target=accept, daemon=True)
        thread.start()
        yield f"http://127.0.0.1:{server.getsockname()[1]}"
        with contextlib.suppress(OSError):
            server.shutdown(socket.SHUT_RDWR)


@pytest.mark.steady_clock
@pytest.mark.parametrize("resume", [None, "a"])
def test_a_link_that_is_too_slow_for_a_full_request(site, resume):
    rows = [(f"g{n % 5}", {"n": n, "text": "x" * 1000}) for n in range(600)]
    with slow_link(site.direct, 100_000) as url, rqfast.connect(url, **site.options(timeout=2.5)) as queue:
        assert len(queue.publish_many(rows, resume=resume)) == 600
    check_stored(site, 600)


@pytest.mark.steady_clock
def test_the_error_page_of_a_proxy_is_named_by_its_title(site, connect):
    queue = connect(timeout=TIMEOUT)
    site.proxy.answer(502, b"<html>\r\n<head><title>502 Bad Gateway</title></head>\r\n</html>", count=None)
    with pytest.raises(rqfast.OutcomeUnknown, match=r"\(last error: 502 Bad Gateway\)"):
        queue.publish("g", 1)
