"""What the pages show, and what their buttons do."""

from __future__ import annotations

import logging
from datetime import timedelta
from typing import Any
from urllib.parse import quote

import pytest
from starlette.applications import Starlette
from starlette.testclient import TestClient

import rqfast
from rqfast.web import app
from tests.web.forms import press, send
from tests.web.pages import HOSTILE, PATHS, Open


def test_the_overview_counts_messages_by_state(browse: Open) -> None:
    text = browse().get("/").text
    for state in ("ready", "running", "retrying", "delayed", "paused", "dead"):
        assert f"<span>{state}</span><b>1</b>" in text


@pytest.mark.slow
def test_the_overview_shows_limits(browse: Open, queue: rqfast.Transport[Any]) -> None:
    assert "<h2>Limits</h2>" not in browse().get("/").text
    queue.limit("new", 1, rate=(5, 60))
    queue.publish_many([("new-1", 1), ("new-2", 2)])
    queue.claim_many(limit=9)
    text = browse().get("/").text
    assert ">new*</a>" in text and "1 of 1<" in text and "1 of 5 in" in text
    for path in ("/groups", "/group?name=new-2"):
        assert "waits for the limit new*" in browse().get(path).text
    assert "<dd>new*</dd>" in browse().get(f"/message?find={queue.peek('new-2')[0].seq}").text


def test_groups_by_prefix_and_state(browse: Open) -> None:
    page = browse()
    assert [name in page.get("/groups?prefix=pa").text for name in (">paused</a>", ">delayed</a>")] == [True, False]
    assert [name in page.get("/groups?state=delayed").text for name in (">paused</a>", ">delayed</a>")] == [False, True]
    assert "No group matches" in page.get("/groups?prefix=x").text


@pytest.mark.parametrize("path", ["/groups", "/dead"])
def test_a_star_after_a_prefix_is_explained(browse: Open, path: str) -> None:
    page = browse()
    assert ["no wildcard" in page.get(path, params={"prefix": one}).text for one in ("x*", "x")] == [True, False]


def test_blocked_groups_come_first(browse: Open) -> None:
    text = browse().get("/groups").text
    names = ("retrying", "paused", "running", "delayed")
    assert sorted(names, key=lambda name: text.index(f">{name}</a>")) == list(names)


def test_groups_page_by_page(browse: Open, queue: rqfast.Transport[Any]) -> None:
    queue.publish_many((f"g{n:03}", n) for n in range(150))
    page = browse()
    assert "after=g099" in page.get("/groups?prefix=g&order=name").text
    text = page.get("/groups?prefix=g&order=name&after=g099").text
    assert ">g099</a>" not in text and ">g100</a>" in text and "Next page" not in text


def test_a_group_says_who_holds_its_first_message(browse: Open) -> None:
    assert "shop-7 has it until" in browse().get("/group?name=running").text


def test_a_message_is_found_by_its_key(browse: Open) -> None:
    page = browse()
    assert "shop-7" in page.get("/message?find=order-0").text
    assert "no such order 4711" in page.get("/message?find=order-2").text
    assert "The history is off" in page.get("/message?find=order-9").text


def test_a_handled_message_is_found_by_its_id(browse: Open, queue: rqfast.Transport[Any]) -> None:
    queue.keep_history(3600)
    queue.publish("new", 1)
    lease = next(lease for lease in queue.claim_many("shop-9", limit=9) if lease.group_id == "new")
    queue.ack(lease)
    page = browse()
    text = page.get(f"/message?find={lease.seq}").text
    assert ">done</span>" in text and "shop-9" in text
    assert "by shop-9" in page.get("/group?name=new").text
    assert "The history is off" not in page.get("/message?find=999").text


def test_a_message_that_went_to_a_group_of_dead_letters_has_no_actions(
    browse: Open, queue: rqfast.Transport[Any], url: str
) -> None:
    queue.keep_history(3600)
    seq = queue.publish("new", 1)
    worker = rqfast.Worker(url)
    worker.subscriber(group="new", max_attempts=1, dead_letter="failed")(lambda event: rqfast.Dead("no address"))
    worker.run(burst=True)
    text = browse().get(f"/message?find={seq}").text
    assert ">dead</span>" in text and "no address" in text and "/group?name=failed" in text
    assert "Redrive" not in text and "Delete" not in text


def test_a_message_shows_its_steps(browse: Open, queue: rqfast.Transport[Any]) -> None:
    queue.publish("new", 1, key="new")
    lease = next(lease for lease in queue.claim_many("shop-9", limit=9) if lease.group_id == "new")
    assert "Finished steps" not in browse().get("/message?find=new").text
    queue.save_step(lease, HOSTILE, {"id": "ch_1"})
    text = browse().get("/message?find=new").text
    assert "Finished steps" in text and "&lt;script&gt;" in text and "ch_1" not in text
    assert "ch_1" in browse(payload=True).get("/message?find=new").text


def test_live_workers(browse: Open, url: str) -> None:
    page = browse()
    for path in ("/", "/workers"):
        assert "No worker reports to this queue" in page.get(path).text
    worker = rqfast.Worker(url, name="shipping")
    seen: list[str] = []

    @worker.subscriber(prefix="new")
    def ship(order: int) -> None:
        seen.append(browse().get("/workers").text)
        worker.stop()

    with rqfast.connect(url) as queue:
        queue.publish("new", 1)
    worker.run()
    assert "<td>" in seen[0] and "new" in seen[0]


def test_schedules(browse: Open, queue: rqfast.Transport[Any]) -> None:
    assert "This queue has no schedules" in browse().get("/schedules").text
    queue.schedule("clean up", timedelta(hours=1), "chores", {"secret": 1})
    text = browse().get("/schedules").text
    assert "clean up" in text and "every 1:00:00" in text and "secret" not in text
    queue.pause_schedule("clean up")
    assert ">paused</span>" in browse().get("/schedules").text


def test_dead_letters_are_grouped_by_their_error_without_numbers(browse: Open, queue: rqfast.Transport[Any]) -> None:
    queue.publish("other", 1)
    lease = next(lease for lease in queue.claim_many(limit=9) if lease.group_id == "other")
    queue.dead_letter(lease, "no such order 4712")
    page = browse()
    assert page.get("/dead").text.count("<tr>") == 2
    assert page.get("/dead", params={"error": "no such order …"}).text.count("<article>") == 2


def test_names_with_any_character(browse: Open) -> None:
    page = browse(payload=True, write=True)
    address = f"/group?name={quote(HOSTILE, safe='')}"
    for path in ("/groups", address, f"/message?find={quote(HOSTILE, safe='')}"):
        text = page.get(path).text
        assert "&lt;script&gt;alert(1)" in text
        assert "<script>alert" not in text and "'><" not in text
    assert "1 message" in page.get(address).text


@pytest.mark.parametrize("path", ["/group?name=running", "/message?find=order-0"])
def test_payloads_are_hidden_by_default(browse: Open, path: str) -> None:
    payload = "{\n  &#34;order&#34;: 0\n}"
    assert payload not in browse().get(path).text
    assert payload in browse(payload=True).get(path).text
    without = browse(payload=True, allow=lambda request, permission: "ann" if permission == "view" else None)
    assert payload not in without.get(path).text


def test_without_a_database_nothing_is_zero(tmp_path: Any) -> None:
    with TestClient(app(str(tmp_path / "missing.db"), allow=lambda *_: "ann"), "http://localhost") as page:
        for path in PATHS:
            text = page.get(path).text
            assert "there is no such database" in text or "missing.db" in text
            assert "<b>0</b>" not in text and "No group" not in text and "no messages" not in text


def test_an_action_on_one_group_happens_at_once(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page = browse(write=True)
    assert "Paused 1 group." in press(page, "/group?name=running", "Pause").text
    assert [group.group_id for group in queue.groups(state="paused")] == ["running", "paused"]
    assert "Resumed 1 group." in press(page, "/group?name=running", "Resume").text
    assert "Released 1 group." in press(page, "/group?name=retrying", "Try again now").text
    assert queue.stats().retrying == 0


def test_the_queue_can_be_paused(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page = browse(write=True)
    question = press(page, "/", "Pause the queue").text
    assert "The queue is paused" in send(page, question, "Pause").text
    assert queue.stats().queue_paused
    press(page, "/", "Resume the queue")
    assert not queue.stats().queue_paused


def test_an_action_applies_to_all_that_match(browse: Open, queue: rqfast.Transport[Any], caplog: Any) -> None:
    caplog.set_level(logging.INFO, "rqfast.web")
    queue.publish_many((f"g{n:03}", n) for n in range(150))
    page = browse(write=True)
    question = press(page, "/groups?prefix=g", "Pause").text
    assert "<b>150 groups</b>" in question
    assert queue.stats().paused == 1, "it must ask first"
    queue.publish("g150", 1)
    assert "Paused 150 groups." in send(page, question, "Pause").text
    assert [group.group_id for group in queue.groups(prefix="g", state="ready")] == ["g150"]
    assert [record.message for record in caplog.records if record.name == "rqfast.web"] == [
        "user ann: Paused 150 groups (prefix g)"
    ]


def test_an_action_that_fails_half_way_is_logged(
    browse: Open, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def fail(*_: Any, **__: Any) -> None:
        raise rqfast.Unavailable("no leader")

    page = browse(write=True)
    question = press(page, "/dead", "Redrive all").text
    monkeypatch.setattr(rqfast.Transport, "redrive", fail)
    answer = send(page, question, "Redrive")
    assert answer.status_code == 503 and "no leader" in answer.text
    assert "user ann: Redrive stopped early (everything): Unavailable: no leader" in caplog.messages


def test_deleting_asks_first(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page = browse(write=True)
    for path, button in (("/group?name=delayed", "Delete all messages"), ("/message?find=order-1", "Delete")):
        question = press(page, path, button).text
        assert "<b>1 message</b>" in question and "cannot undo" in question
        assert "Deleted 1 message." in send(page, question, "Delete").text
    assert queue.stats().messages == 3


def test_the_first_message_can_be_moved_to_the_dead_letters(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page, button = browse(write=True), "Move to the dead letters"
    assert button not in page.get("/group?name=running").text
    assert "Moved 1 message to the dead letters." in press(page, "/group?name=retrying", button).text
    assert [letter.group_id for letter in queue.dead_letters()] == ["retrying", "dead"]


def test_dead_letters_can_be_redriven(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page = browse(write=True)
    question = press(page, "/dead?error=no+such+order+%E2%80%A6", "Redrive all of them").text
    assert "Moved 1 dead letter back to the queue." in send(page, question, "Redrive").text
    assert queue.stats().dead == 0


def test_dead_letters_can_be_deleted(browse: Open, queue: rqfast.Transport[Any]) -> None:
    page = browse(write=True)
    assert "Deleted 1 dead letter." in send(page, press(page, "/dead", "Delete all").text, "Delete").text
    assert queue.stats().dead == 0


def test_it_can_be_mounted_below_a_path(url: str) -> None:
    project, queue = Starlette(), app(url, write=True, allow=lambda *_: "ann")
    project.mount("/tools/queue", queue)
    page = TestClient(project, "http://localhost")
    assert 'href="/tools/queue/group?name=paused"' in page.get("/tools/queue/groups").text
    answer = press(page, "/tools/queue/group?name=running", "Pause")
    assert "Paused 1 group." in answer.text and answer.url.path == "/tools/queue/group"
    with TestClient(queue):  # Starlette does not end the lifespan of a mounted application, so this closes the queue.
        pass
