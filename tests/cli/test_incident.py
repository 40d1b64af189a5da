"""Finding the cause of failures, in programs and in the terminal."""

import json

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.command import TerminalStream, call
from tests.support.fields import KEPT, check_fields, fields_of
from tests.web.incident import dead_letter, running, shop


@pytest.fixture
def queue(place):
    with place.open() as queue:
        yield queue


def test_a_traceback_stays_with_its_dead_letter_and_a_sleep_is_no_failure(place, queue):
    with shop(place.url, queue):
        [letter] = queue.dead_letters()
    assert letter.error == "LookupError: no bank for a card with 9 digits"
    assert letter.traceback.splitlines()[1].endswith("in charge") and "4111" not in letter.traceback
    assert queue.find("fails")[0].traceback == letter.traceback
    assert "in charge" in call("dead", "show", str(letter.seq), *place.options).ok.out

    queue.redrive()
    queue.nack(queue.claim(), 600)
    assert len(queue.groups(state="retrying")) == 2
    for state, key in (("sleeping", "sleeps"), ("failing", "fails")):
        assert [group.group_id for group in queue.groups(state=state)] == [f"shop/{key}"]
        assert ("sleeping" in call("find", key, *place.options).ok.out) == (state == "sleeping")
    assert [group.sleeping for group in queue.groups(order="blocked")] == [False, True]
    assert "2, of which 1 sleeping" in call("stats", *place.options).ok.out
    assert "This ended its sleep" in call("release", "shop/sleeps", *place.options).ok.out
    queue.nack(queue.claim(), 600)
    assert queue.stats().sleeping == 0, "a failure after a sleep is a failure"
    queue.move_to_dead_letters(letter.seq)
    assert queue.dead_letters()[0].traceback is None


def test_a_traceback_is_bounded_and_has_its_causes(place, queue):
    worker = rqfast.Worker(place.url, queue=place.name)

    def fail(depth):
        if not depth:
            raise OSError("first cause \0 \ud800")
        try:
            fail(depth - 1)
        except Exception as error:
            raise ValueError("long " * 2000) from error

    @worker.subscriber()
    def handle(depth: int) -> None:
        try:
            fail(depth)
        except ValueError as error:
            raise rqfast.Dead("hopeless") from error

    queue.publish("a", 30)
    with running(worker, queue):
        wait_until(lambda: "the dead letter", lambda: queue.stats().dead == 1)
    text = queue.dead_letters()[0].traceback
    assert len(text) <= 8000 and "first cause" in text and "in handle" in text


def test_ready_groups_without_a_subscription_are_named(place, queue):
    worker = rqfast.Worker(place.url, queue=place.name)
    for n, options in enumerate(({"groups": list("abcde")}, {"prefix": "p/"}, {"min_priority": 3})):
        worker.subscriber(name=str(n), **options)(repr)
    queue.pause()
    queue.publish_many([("e", 1, 1), ("ee", 1), ("p/1", 1), ("p", 1, 2), ("urgent", 1, 3)])
    queue.publish("later", 1, delay=600)
    with running(worker, queue):
        assert call("workers", *place.options).ok.lines[-2] == "No live subscription matches 2 paused groups: 'ee', 'p'"
        queue.resume()
        assert call("workers", *place.options).ok.lines[-2:] == [
            "No live subscription matches 2 ready groups: 'ee', 'p'",
            "Programs that call claim themselves are not listed, and may serve such groups.",
        ]


def test_the_newest_dead_letter_is_the_one_that_died_last(place, queue):
    old = queue.publish("a", 1)
    first, other, third = dead_letter(queue, ["a/1", "b", "a/2"])
    queue.move_to_dead_letters(old)

    def listed(*options):
        return [row["seq"] for row in call("dead", "list", "--json", *options, *place.options).ok.json]

    assert listed("--newest") == [old, third, other, first]
    assert listed("--before", str(third), "--prefix", "a") == [first]
    assert listed("--newest", "--group", "a") == [old]
    assert listed("--prefix", "a/") == [first, third]
    assert call("dead", "redrive", "--prefix", "none", *place.options).ok
    assert call("dead", "drop", "--prefix", "a/", "--yes", *place.options).ok
    assert listed() == [old, other]


def test_exported_dead_letters_can_be_published(place, queue, tmp_path):
    raw = '{\n"id": 123456789012345678901234567890,\r\n"text": "é\u2028\x9b😀\\n"}'.encode()
    queue.move_to_dead_letters(queue.publish("a\nb", raw, 2, rank=-1, headers={"trace": 7}, key="007"))
    dead_letter(queue, map(str, range(120)))
    (tmp_path / "dead.jsonl").write_text(call("dead", "list", "--export", *place.options).ok.out, "ascii")
    assert call("publish", "--file", str(tmp_path / "dead.jsonl"), *place.options).status == 0
    assert queue.stats().messages == 121
    copy, letter = queue.find("007")
    for name in ("group_id", "event", "priority", "rank", "headers"):
        assert getattr(copy, name) == getattr(letter, name)


def test_an_export_and_the_json_of_a_message_have_every_field(place, queue, tmp_path):
    queue.move_to_dead_letters(queue.publish("a", **fields_of(0)))
    kept = {name: fields_of(0)[name] for name in KEPT}
    [shown] = call("find", kept["key"], "--json", "--payload", *place.options).ok.json
    assert {name: shown[name] if name != "event" else json.loads(shown["raw"]) for name in KEPT} == kept
    (tmp_path / "dead.jsonl").write_text(call("dead", "list", "--export", *place.options).ok.out, "ascii")
    assert call("publish", "--file", str(tmp_path / "dead.jsonl"), *place.options).ok
    [copy] = queue.peek("a")
    check_fields([copy], {copy.seq: kept})


def test_an_export_refuses_finished_steps_before_it_writes_anything(place, queue):
    dead_letter(queue, map(str, range(1001)))  # This is more than one page.
    seq = queue.publish("b", 2)
    lease = queue.claim()
    queue.save_step(lease, "charge", "ch_1")
    queue.dead_letter(lease, "no address")
    ran = call("dead", "list", "--export", *place.options)
    assert (ran.status, ran.out) == (1, "")
    assert f"dead letter {seq} has finished steps" in ran.err and f"rqfast dead redrive {seq}" in ran.err
    assert len(call("dead", "list", "--export", "--limit", "1001", *place.options).ok.json) == 1001
    [saved] = call("dead", "list", "--json", "--payload", "--group", "b", *place.options).ok.json
    assert saved["steps"]["charge"]["result"] == "ch_1"


@pytest.mark.parametrize("command", ["dead list", "dead show 1", "find k", "find --id 3", "peek g", "history"])
def test_the_values_of_headers_need_the_option_payload(place, queue, command):
    queue.keep_history(3600)
    headers = {"authorization": "Bearer s3cret"}
    queue.publish_many([rqfast.Message("g", n, headers=headers, key="k") for n in range(3)])
    queue.dead_letter(queue.claim(), "failed")
    queue.ack(queue.claim())
    arguments = (*command.split(), *place.options)
    text, hidden = call(*arguments).ok, call(*arguments, "--json").ok
    assert "s3cret" not in text.out + text.err + hidden.out + hidden.err
    assert hidden.json and all(one["header_names"] == ["authorization"] for one in hidden.json)
    assert [one["headers"] for one in call(*arguments, "--json", "--payload").ok.json] == [headers] * len(hidden.json)
    if command == "dead show 1":
        assert "authorization" in text.out and "authorization: Bearer s3cret" in call(*arguments, "--payload").ok.out


def test_find_begins_with_the_message_that_waits(place, queue):
    queue.keep_history(3600)
    for n in range(4):
        queue.publish("a", n, key="k")
        queue.ack(queue.claim())
    for n in (4, 5, 6):
        queue.move_to_dead_letters(queue.publish("a", n, key="k"))
    queue.publish("a", 7, key="k")
    for events in ([7], [6, 7], [4, 5, 6, 7, 3, 2]):
        assert [message.event for message in queue.find("k", len(events))] == events
    assert call("find", "k", "--json", *place.options).ok.json[0]["state"] == "ready"


@pytest.mark.parametrize("command", ["purge a", "purge --all", "dead drop --all"])
def test_what_arrives_during_the_question_stays(place, queue, monkeypatch, command):
    def arrive(*_):
        queue.publish("a", 1)
        dead_letter(queue, ["b"])
        return "y\n"

    arrive()
    monkeypatch.setattr(TerminalStream, "readline", arrive)
    assert call(*command.split(), *place.options, on_terminal=True).status == 0
    assert (queue.stats().messages, queue.stats().dead) == ((2, 1) if "dead" in command else (1, 2))
