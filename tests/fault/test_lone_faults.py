"""A fault meets the request that the calling thread has sent. The call has one effect, and its errors are true."""

from __future__ import annotations

import socket
import ssl
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from threading import Barrier, get_ident
from typing import Any

import pytest

import rqfast
from tests.fault.calls import GROUP, Call, rows, take
from tests.fault.faults import FAULTS, LOST_LEADERSHIP, NOT_LEADER, own_queue, removed, side_by_side
from tests.fault.lone import (
    LONE,
    WARM,
    check_call,
    each_lone_call,
    needs_short_way,
    noted,
    prepared,
    trials,
    warm_up,
)
from tests.fault.queues import FaultyQueue, faulty_queue, repair
from tests.support.cluster import Cluster, make_certificate
from tests.support.databases import ClusterDatabase
from tests.support.proxy import Match, Proxy, Rule, contains
from tests.support.views import QueueUnderTest, View

pytestmark = [pytest.mark.slow, needs_short_way]

MakeRule = Callable[[Proxy, Match], Rule]
COLUMNS = "seq, event, token, lease_end, parked_until, attempts, due"
OK = b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
CLOSE = b""


def whole(body: bytes, header: bytes = b"") -> bytes:
    return OK + header + b"Content-Length: %d\r\n\r\n%b" % (len(body), body)


def chunk(part: bytes) -> bytes:
    return b"%x\r\n%b\r\n" % (len(part), part)


def split(reply: bytes) -> list[bytes]:
    body = reply.index(b"\r\n\r\n") + 4
    return [reply[:5], reply[5 : body - 1], reply[body - 1 : body + 1], reply[body + 1 : -1], reply[-1:]]


def framed(frame: Callable[[bytes], list[bytes]]) -> MakeRule:
    return lambda proxy, match: proxy.reframe(frame, match)


def answered(status: int, body: bytes, *, delivered: bool) -> MakeRule:
    return lambda proxy, match: proxy.answer(status, body, match, delivered=delivered)


FRAMES = {
    "split": framed(lambda body: split(whole(body))),
    "split chunks": framed(lambda body: split(CHUNKED + chunk(body[:9]) + chunk(body[9:]) + chunk(b""))),
    "no last chunk": framed(lambda body: [CHUNKED + chunk(body), CLOSE]),
    "garbled chunk": framed(lambda body: [CHUNKED, b"zz\r\n" + body, CLOSE]),
    "no length": framed(lambda body: [OK + b"\r\n", body, CLOSE]),
    "last of its connection": framed(lambda body: [whole(body, b"Connection: close\r\n"), CLOSE]),
    "after an interim reply": framed(lambda body: [b"HTTP/1.1 100 Continue\r\n\r\n", whole(body)]),
    "doubled": framed(lambda body: [whole(body) * 2]),
    "not HTTP": framed(lambda body: [b"\x00\xff\r\n\r\n", CLOSE]),
}
ANSWERS = {
    "no body": answered(200, b"", delivered=True),
    "no results": answered(200, b'{"results":[]}', delivered=False),
    "null": answered(200, b"null", delivered=True),
    "not leader": answered(200, NOT_LEADER, delivered=False),
    "leadership lost": answered(200, LOST_LEADERSHIP, delivered=True),
    "429": answered(429, b"too many requests", delivered=False),
    "502": answered(502, b"<html>bad gateway</html>", delivered=True),
    "request after the caller's wait": lambda proxy, match: proxy.delay(0.7, match),
    "reply after the caller's wait": lambda proxy, match: proxy.delay(0.7, match, reply=True),
}


def meet_each(q: QueueUnderTest, view: View, call: Call, proxy: Proxy, faults: dict[str, MakeRule]) -> None:
    for name, fault in faults.items():
        with noted(f"{call.name}: {name}"):
            for watched in trials():
                state = prepared(q, view, call)
                rule = fault(proxy, contains(str(q.queue)))
                answer = watched(call.make, view, state)
                assert removed([rule]) == 1
                call.check(q, view, state, answer)


@pytest.mark.parametrize("faults", [FAULTS, FRAMES, ANSWERS], ids=["network", "frames", "answers"])
def test_each_fault_meets_each_call(blocking: FaultyQueue, faults: dict[str, MakeRule]) -> None:
    proxy = blocking.proxy

    def meet_all(call: Call) -> None:
        with own_queue(blocking) as q:
            meet_each(q, q.open(), call, proxy, faults)

    side_by_side(meet_all, LONE.values())


@each_lone_call
def test_a_late_or_doubled_first_copy_changes_nothing(blocking: FaultyQueue, call: Call) -> None:
    q, view, proxy = blocking, blocking.open(), blocking.proxy
    for fault in (proxy.hold_request, proxy.let_pass):
        for watched in trials():
            state, rule = prepared(q, view, call), fault()
            call.check(q, view, state, watched(call.make, view, state))
            view.publish("ready", "a second claim would take this")
            before = rows(q, COLUMNS)
            rule.wait()[0].delivered = False
            assert [late.status for late in rule.deliver()] == [200]
            assert rows(q, COLUMNS) == before


@pytest.mark.parametrize("method", ["sendall", "recv"])
def test_any_error_of_a_replaced_socket(blocking: FaultyQueue, method: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Libraries such as gevent have their own code for sockets, with their own errors."""

    def replaced(sock: socket.socket, *arguments: Any) -> Any:
        result = real(sock, *arguments)
        if errors and get_ident() == caller and sock.family == socket.AF_INET:
            raise errors.pop()
        return result

    q, view, call = blocking, blocking.open(), LONE["publish"]
    real, caller, errors = getattr(socket.socket, method), get_ident(), []
    monkeypatch.setattr(socket.socket, method, replaced)
    for error in (ConnectionResetError(104, "reset"), TimeoutError("timed out"), ValueError("closed"), AssertionError):
        for watched in trials():
            state = prepared(q, view, call)
            errors.append(error)
            answer = watched(call.make, view, state)
            was_raised = not errors
            errors.clear()
            call.check(q, view, state, answer)
        assert was_raised


def test_a_garbled_chunk_on_the_loop(blocking: FaultyQueue) -> None:
    """The first call of a transport takes the usual way."""
    view = blocking.open()
    blocking.proxy.reframe(lambda body: [CHUNKED, chunk(body[:1]) + b"zz\r\n", CLOSE])
    assert [(view.publish(GROUP, 0),)] == rows(blocking)


def test_an_idle_connection_is_closed_before_each_call(blocking: FaultyQueue) -> None:
    view = blocking.open()
    for call in LONE.values():
        state = prepared(blocking, view, call)
        assert blocking.proxy.close_idle() >= 1
        call.check(blocking, view, state, call.make(view, state))


def check_large_reply(q: QueueUnderTest, view: View) -> None:
    call, event = LONE["ack and claim"], "x" * 500_000
    for watched in trials():
        first = prepared(q, view, call)
        q.execute(f"UPDATE {q.table('messages')} SET event=? WHERE seq>?", f'"{event}"', first.seq)
        lease = watched(call.make, view, first)
        assert (lease.attempts, lease.event == event) == (1, True)
        view.ack(lease)


def test_a_large_reply(blocking: FaultyQueue) -> None:
    """Without the proxy, rqlite's own chunks arrive."""
    blocking.url = blocking.cluster.url
    check_large_reply(blocking, blocking.open())


@pytest.mark.parametrize("name", ["ack", "nack", "extend", "ack and claim"])
def test_a_lost_lease_is_reported(blocking: FaultyQueue, name: str) -> None:
    q, other, call = blocking, blocking.open(), LONE[name]
    for fault in (q.proxy.let_pass, q.proxy.cut_after):
        view = q.open()
        for watched in trials():
            lease = prepared(q, view, call)
            other.release(GROUP)
            take(other)
            before, rule = rows(q, COLUMNS), fault()
            with pytest.raises(rqfast.LeaseLost):
                watched(call.make, view, lease)
            assert rule.hits and rows(q, COLUMNS) == before


@pytest.mark.steady_clock
@pytest.mark.parametrize("fault", ["cut_after", "stall"])
def test_a_first_copy_without_an_answer_makes_the_outcome_unknown(blocking: FaultyQueue, fault: str) -> None:
    """All later copies are plainly refused. The loop must still not report that nothing was applied."""
    proxy, headers = blocking.proxy, [("X-Rqlite-Version", "10")]

    def meet(call: Call) -> None:
        with own_queue(blocking) as q, noted(call.name):
            view, match = q.open(timeout=4), contains(str(q.queue))
            for watched in trials():
                state = prepared(q, view, call)
                first = getattr(proxy, fault)(match)
                later = proxy.answer(
                    503,
                    b"leader not found\n",
                    lambda one, first=first: bool(first.hits) and str(q.queue).encode() in one.body,
                    headers=headers,
                    count=None,
                )
                with pytest.raises(rqfast.OutcomeUnknown):
                    watched(call.make, view, state)
                removed([first, later])
                seqs = warm_up(view)
                stored = rows(q, "seq, group_id, event, attempts")
                assert [seq for seq, group, *_ in stored if group == WARM] == seqs
                assert len({row[1:3] for row in stored}) == len(stored) and all(row[3] <= 1 for row in stored)

    side_by_side(meet, LONE.values())


@pytest.mark.cluster
@pytest.mark.parametrize("how", ["kill", "pause"])
@pytest.mark.normal_run("pause")
def test_a_change_of_leader(mortal_nodes: Cluster, how: str) -> None:
    """The calls return to the short way afterwards. A paused leader comes back with their first copies."""
    repair(mortal_nodes)
    with faulty_queue("three nodes", "sync", mortal_nodes) as shared:
        ready = Barrier(len(LONE), lambda: getattr(mortal_nodes.leader(), how)(), timeout=120)
        done = Barrier(len(LONE), lambda: repair(mortal_nodes), timeout=120)

        def meet(call: Call) -> None:
            with own_queue(shared) as q, noted(call.name):
                view = q.open()
                state = prepared(q, view, call)
                ready.wait()
                try:
                    answer = call.make(view, state)
                finally:
                    done.wait()
                call.check(q, view, state, answer)
                check_call(q, view, call)

        side_by_side(meet, LONE.values())


@pytest.mark.cluster
def test_the_default_queue_with_a_password() -> None:
    with Cluster(1, auth=("user", "s3cret@/")) as cluster, faulty_queue("one node", "sync", cluster) as q:
        q.queue, q.options = None, q.options | {"queue": None, "auth": cluster.auth}
        view = q.open()
        for call in LONE.values():
            check_call(q, view, call)
        # The loop would hide a first copy without the password.
        assert 401 not in {exchange.status for exchange in q.proxy.seen()}


@pytest.mark.cluster
def test_lone_calls_over_tls(tmp_path: Path) -> None:
    if (tls := make_certificate(tmp_path)) is None:
        pytest.skip("needs the command openssl")
    with (
        Cluster(1, tls=tls) as cluster,
        closing(QueueUnderTest("one node", "sync", ClusterDatabase(cluster), None)) as q,
    ):
        view = q.open(ssl=ssl.create_default_context(cafile=tls[0]))
        for call in LONE.values():
            check_call(q, view, call)
        check_large_reply(q, view)


def test_faults_over_tls(blocking: FaultyQueue, tmp_path: Path) -> None:
    if (tls := make_certificate(tmp_path)) is None:
        pytest.skip("needs the command openssl")
    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(*tls)
    faults = FRAMES | {name: FAULTS[name] for name in ("cut after it was delivered", "late reply", "500")}
    with Proxy(*blocking.proxy.upstream, context=context) as proxy:
        proxy.addresses = {"{}:{}".format(*proxy.upstream): f"127.0.0.1:{proxy.port}"}
        blocking.url = f"https://127.0.0.1:{proxy.port}"
        with blocking.open(ssl=ssl.create_default_context(cafile=tls[0]), discover=False) as view:
            meet_each(blocking, view, LONE["publish"], proxy, faults)
