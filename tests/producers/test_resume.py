"""`publish_many(resume=)` stores each row once and in order, however often it is called."""

import asyncio
import contextlib
import itertools
import threading

import pytest

import rqfast
from rqfast import InvalidMessage, Message, PublishIncomplete
from tests.producers.site import TIMEOUT
from tests.support.cluster import wait_until
from tests.support.command import call
from tests.support.proxy import contains
from tests.support.views import Clock

DAY = 86400


def rows(count, start=0):
    return ((f"g{n % 3}", n) for n in range(start, count))


def check_stored(site, count):
    assert [site.events(f"g{n}") for n in range(3)] == [list(range(n, count, 3)) for n in range(3)]


def test_the_same_call_adds_only_new_rows(site, connect):
    first, progress = connect(max_batch=7).publish_many(rows(50), resume="a"), []
    queue = connect(max_batch=10, max_in_flight=10)
    assert len(queue.publish_many(rows(50), resume="a", progress=progress.append)) == 0
    assert progress == [50]
    second = queue.publish_many(list(rows(80)), resume="a", progress=progress.append)
    assert progress == [50, 50, 60, 70, 80]
    assert [*first, *second] == list(range(1, 81))
    check_stored(site, 80)


@pytest.mark.parametrize("options", [{}, {"atomic": True}])
def test_progress_without_resume(connect, options):
    progress = []
    connect().publish_many(rows(20), progress=progress.append, **options)
    assert progress[-1] == 20 and progress == sorted(set(progress))


def test_an_error_of_progress_stops_it(site, connect):
    queue = connect(max_batch=10, max_in_flight=10)
    with pytest.raises(PublishIncomplete) as caught:
        queue.publish_many(rows(50), resume="a", progress=lambda stored: 1 / 0)
    assert isinstance(caught.value.__cause__, ZeroDivisionError) and caught.value.index == site.count() < 50


@pytest.mark.steady_clock
@pytest.mark.slow
@pytest.mark.not_on("embedded", "hub on file", reason="a locked file can be read")
def test_it_gives_no_count_of_stored_rows_before_it_has_read_its_position(site, connect):
    site.observer.publish_many(rows(100), resume="a")
    queue = connect(timeout=TIMEOUT)
    with site.outage(), pytest.raises(PublishIncomplete, match="does not know how many rows earlier") as caught:
        queue.publish_many(rows(200), resume="a")
    assert (caught.value.index, caught.value.unknown, len(caught.value.seqs)) == (0, 0, 0)
    assert len(connect().publish_many(rows(200), resume="a")) == 100
    check_stored(site, 200)


@pytest.mark.steady_clock
@pytest.mark.slow
def test_it_continues_after_an_outage_and_a_bad_row(site, connect):
    def failing():
        yield from rows(100)
        outage.enter_context(site.outage())
        yield from rows(300, 100)

    queue = connect(timeout=TIMEOUT, max_batch=20, max_in_flight=40)
    with contextlib.ExitStack() as outage, pytest.raises(PublishIncomplete):
        queue.publish_many(failing(), resume="a")
    queue.publish("other", 0)
    before, queue = site.count() - 1, connect()
    with pytest.raises(PublishIncomplete, match="item 250") as caught:
        queue.publish_many([*rows(250), ("", 0)], resume="a")
    assert (caught.value.index, len(caught.value.seqs)) == (250, 250 - before)
    assert len(queue.publish_many(rows(300), resume="a")) == 50
    check_stored(site, 300)


@pytest.mark.not_on("embedded", "hub on file", reason="a file loses no replies")
def test_lost_replies_are_no_conflict(site, connect):
    lost = site.proxy.cut_after(contains("imports"), count=7)
    assert len(connect(max_batch=10).publish_many(rows(50), resume="a")) == 50
    assert lost.hits
    check_stored(site, 50)


@pytest.mark.not_on("embedded", "hub on file", reason="only requests to a node are sorted by group")
@pytest.mark.parametrize("fault", ["a lost request", "a lost reply", "a request that is too large"])
def test_requests_that_are_sorted_by_group_keep_the_position_and_the_ids(site, connect, fault):
    many = [(f"g{n % 450}", f"row {n}") for n in range(9000)]
    rule = {
        "a lost request": site.proxy.cut_before,
        "a lost reply": site.proxy.cut_after,
        "a request that is too large": lambda match: site.proxy.answer(413, match=match),
    }[fault](contains("row 2000"))
    queue = connect()
    seqs = [*queue.publish_many(many[:6000], resume="a"), *queue.publish_many(many, resume="a")]
    assert rule.hits and seqs != sorted(seqs)
    stored = rqfast.Database(site.observer).query(f"SELECT seq,group_id,event FROM rqfast_5_{site.queue}_messages")
    expected = [(seq, group, f'"{event}"') for seq, (group, event) in zip(seqs, many, strict=True)]
    assert sorted(map(tuple, stored)) == sorted(expected)
    assert all(seqs[n] < seqs[n + 450] for n in range(9000 - 450))


STORED = [("g", 1), Message("g", 2, headers={"a": 1}), ("h", 3)]
CHANGED = {
    "event": [("g", 9), *STORED[1:]],
    "group": [("x", 1), *STORED[1:]],
    "order": STORED[::-1],
    "header": [STORED[0], Message("g", 2, headers={"a": 2}), STORED[2]],
    "priority": [*STORED[:2], ("h", 3, 1)],
    "first row missing": STORED[1:],
}


@pytest.mark.not_on("hub on file", reason="nothing is sent")
def test_a_changed_input_is_refused_before_anything_is_sent(site, connect):
    queue = connect()
    queue.publish_many(STORED, resume="a")
    for changed in CHANGED.values():
        with pytest.raises(InvalidMessage, match=r"'a' has stored 3 rows.*current time"):
            queue.publish_many([*changed, ("new", 1)], resume="a", progress=pytest.fail)
    for short in ([], STORED[:2]):
        with pytest.raises(InvalidMessage, match=f"has only {len(short)}"):
            queue.publish_many(short, resume="a")
    assert site.count() == 3


@pytest.mark.parametrize("new", [0, 2])
def test_a_trusted_position_takes_rows_that_are_spelled_differently(site, connect, new):
    def floats(count):
        return [(group, float(n)) for group, n in rows(count)]

    queue = connect()
    queue.publish_many(rows(5), resume="a")
    with pytest.raises(InvalidMessage, match=r"pandas write 1\.0.*a set changes.*same order.*trust_position=True"):
        queue.publish_many(floats(5 + new), resume="a")
    with pytest.raises(InvalidMessage, match="has only 4"):
        queue.publish_many(floats(4), resume="a", trust_position=True)
    assert len(queue.publish_many(floats(5 + new), resume="a", trust_position=True)) == new
    with pytest.raises(InvalidMessage, match="differ now"):
        queue.publish_many(rows(9), resume="a")
    queue.publish_many(floats(9), resume="a")
    check_stored(site, 9)


def test_the_stored_digest_never_changes(tmp_path):
    """Imports that an earlier version has begun must continue."""
    full = Message("ü", [1], 2, rank=-1, delay=1.5, headers={"a": 1}, dedup_id="d", key="k", expires=60)
    with rqfast.connect(tmp_path / "q.db") as queue:
        queue.publish_many([("g", {"n": 1}), full], resume="a")
        assert rqfast.Database(queue).query("SELECT stored,digest FROM rqfast_5_imports") == [[2, "7209f35222de6238"]]


def test_what_differs_in_each_run_is_no_change(site, connect):
    class Tracing(rqfast.Hooks):
        def publishing(self, sending):
            sending.headers["trace"] = next(traces)

    traces = itertools.count()
    queue = connect(hooks=[Tracing()])
    messages = [Message("g", n, key="k", if_waiting="replace") for n in range(2)]
    messages += [Message("h", n, dedup_id="one") for n in range(2)]
    assert len(set(queue.publish_many(messages, resume="a"))) == 2
    queue.publish_many([*messages, Message("h", 5, dedup_id="one"), ("h", 6)], resume="a")
    assert [(one.event, one.headers) for one in site.observer.peek("h")] == [(0, {"trace": 0}), (6, {"trace": 1})]
    assert site.events("g") == [1]


@pytest.mark.parametrize("connections", [1, 2])
def test_of_two_imports_with_one_name_one_stops(site, connections):
    def source():
        # Both have read the position when they get here.
        barrier.wait(30)
        yield from rows(200)

    def run(queue):
        try:
            queue.publish_many(source(), resume="a")
        except PublishIncomplete as error:
            errors.append(error)

    errors, barrier = [], threading.Barrier(2)
    queues = [site.stack.enter_context(rqfast.connect(site.url, **site.options(max_batch=10))) for _ in range(2)]
    threads = [threading.Thread(target=run, args=[queues[n % connections]]) for n in range(2)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert len(errors) == 1 and "another import with the name 'a'" in str(errors[0])
    check_stored(site, 200)


def test_names_can_be_listed_and_forgotten(site, connect):
    queue = connect()
    for name, count in (("b", 2), ("a x'61'", 3), ("empty", 0)):
        queue.publish_many(rows(count), resume=name)
    assert [(one.name, one.stored) for one in queue.imports()] == [("a x'61'", 3), ("b", 2)]
    assert (queue.forget_import("b"), queue.forget_import("b"), site.count()) == (True, False, 5)
    assert len(queue.publish_many(rows(2), resume="b")) == 2


def test_an_import_stops_when_its_name_is_forgotten(site):
    def source():
        yield "g", 0
        wait_until("the position", lambda: site.observer.forget_import("a"))
        yield "g", 1

    with rqfast.connect(site.url, **site.options()) as queue, pytest.raises(PublishIncomplete, match="forgotten"):
        queue.publish_many(source(), resume="a")
    assert site.events("g") == [0]


@pytest.mark.parametrize("name", ["invoices", "0123456789abcdef"])
def test_a_name_is_kept_until_it_is_forgotten(tmp_path, name):
    clock = Clock()
    with rqfast.connect(tmp_path / "q.db", clock=clock) as queue:
        queue.publish_many(rows(3), resume=name)
    clock.advance(4000 * DAY)
    with rqfast.connect(tmp_path / "q.db", clock=clock) as queue:
        queue.publish_many(rows(1), resume="other")
        assert {one.name: clock.now - one.used_at for one in queue.imports()} == {name: 4000 * DAY, "other": 0}
        assert len(queue.publish_many(rows(4), resume=name)) == 1
        clock.advance(4000 * DAY)
        assert queue.forget_import(name)
        assert len(queue.publish_many(rows(4), resume=name)) == 4


def test_the_command_lists_and_forgets_names(tmp_path):
    url = ["--url", str(tmp_path / "q.db")]
    with rqfast.connect(url[1]) as queue:
        queue.publish_many(rows(1200), resume="orders\x1b[2J")
    shown = call("imports", "list", *url).ok.out
    assert "1,200" in shown and "\x1b" not in shown
    [listed] = call("imports", "list", "--json", *url).ok.json
    assert (listed["name"], listed["stored"]) == ("orders\x1b[2J", 1200)
    assert call("imports", "forget", listed["name"], *url).ok
    assert call("imports", "forget", listed["name"], *url).status == 1


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"resume": ""}, InvalidMessage),
        ({"resume": True}, TypeError),
        ({"resume": "a", "atomic": True}, InvalidMessage),
        ({"trust_position": True}, InvalidMessage),
        ({"trust_position": "no", "resume": "a"}, TypeError),
        ({"progress": 1}, TypeError),
        ({"progress": asyncio.sleep}, TypeError),
    ],
)
def test_wrong_options_are_refused(tmp_path, options, error):
    with rqfast.connect(tmp_path / "q.db") as queue:
        with pytest.raises(error, match=next(iter(options))):
            queue.publish_many([("g", 1)], **options)
        assert queue.stats().messages == 0
