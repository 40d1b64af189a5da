"""Commands that change a queue: pause, resume, release, delete, purge, dead."""

from __future__ import annotations

from datetime import timedelta

import pytest

from tests.cli.place import Place
from tests.support.command import call

GROUP = "[b]g\x07"
SHOWN = "[b]g\\x07"


def test_pause_and_resume(place: Place) -> None:
    with place.open() as transport:
        transport.publish(GROUP, 1)
        paused = call("pause", GROUP, *place.options).ok
        ends_it = f"rqfast resume --queue {place.name} $'{SHOWN}'"
        assert paused.out == f"Paused group {SHOWN} of queue {place.name}. To resume: `{ends_it}`\n"
        assert transport.claim() is None
        assert call("pause", *place.options, "--json").ok.json == [{"paused": None, "queue": place.name}]
        assert transport.stats().queue_paused
        hint = f"The whole queue is still paused. To resume it: `rqfast resume --queue {place.name}`"
        assert call("resume", GROUP, *place.options).ok.lines[1] == hint
        assert call("pause", GROUP, *place.options).status == 0
        resumed = call("resume", *place.options).ok.lines
        assert resumed[0] == f"Resumed queue {place.name}."
        command = f"`rqfast groups --state paused --queue {place.name}`"
        assert resumed[1] == f"1 group is still paused. To list: {command}"
        assert transport.claim() is None
        assert call("resume", GROUP, *place.options, "--json").ok.json == [{"resumed": GROUP, "queue": place.name}]
        assert transport.claim() is not None
        again = call("resume", GROUP, *place.options).ok.out
        assert again == f"Nothing to do: group {SHOWN} of queue {place.name} was not paused.\n"
        again = call("resume", *place.options).ok.out
        assert again == f"Nothing to do: queue {place.name} was not paused.\n"
        none = call("pause", "empty", *place.options).ok.out
        assert none.startswith(f"Paused group empty of queue {place.name} (it has no messages). To resume: `rqfast")
        assert call("resume", "empty", *place.options).ok.out == f"Resumed group empty of queue {place.name}.\n"


def test_release(place: Place) -> None:
    with place.open() as transport:
        transport.publish(GROUP, 1)
        lease = transport.claim("w", 600)
        assert lease is not None
        assert call("release", GROUP, *place.options).ok.out.startswith(
            f"Released group {SHOWN} of queue {place.name}."
        )
        assert transport.ack_many([lease]) == [lease]
    again = call("release", GROUP, *place.options)
    assert (again.status, again.out) == (1, "")
    assert (
        again.err
        == f"rqfast: group {SHOWN} of queue {place.name} is neither running nor retrying, nothing was changed\n"
    )
    machine = call("release", GROUP, *place.options, "--json")
    assert (machine.status, machine.json) == (1, [{"released": False, "group_id": GROUP, "queue": place.name}])


def test_release_can_pause_first(place: Place) -> None:
    with place.open() as transport:
        transport.publish("g", 1)
        assert transport.claim("w", 600) is not None
        released = call("release", "g", "--pause", *place.options).ok.out
        assert released.startswith(f"Released group g of queue {place.name}. It is paused. To resume: `rqfast resume ")
        assert transport.claim("w") is None
        again = call("release", "g", "--pause", *place.options)
        assert again.status == 1 and again.err.endswith("is neither running nor retrying, it is only paused\n")


def test_drop_a_queue(place: Place) -> None:
    with place.open() as transport:
        transport.publish("g", 1)
    unasked = call("queues", "drop", place.name, "--url", place.url)
    assert (unasked.status, unasked.out) == (2, "")
    dropped = call("queues", "drop", place.name, "--url", place.url, "--yes").ok.out
    assert dropped == f"Dropped queue {place.name}.\n"
    assert place.name not in [one["queue"] for one in call("queues", "--url", place.url, "--json").ok.json]
    again = call("queues", "drop", place.name, "--url", place.url, "--yes")
    assert again.status == 1 and f"queue '{place.name}' does not exist" in again.err
    assert call("queues", "drop", "--url", place.url).status == 2


def test_delete(place: Place) -> None:
    with place.open() as transport:
        seqs = [transport.publish("g", n) for n in range(2)]
        assert transport.claim("w", 600) is not None
        running = call("delete", str(seqs[0]), *place.options)
        assert (
            running.status == 1
            and f"message {seqs[0]} of queue {place.name} is running or does not exist" in running.err
        )
        assert f"`rqfast release --queue {place.name} GROUP`" in running.err
        assert f"`rqfast dead drop {seqs[0]} --queue {place.name}`" in running.err
        machine = call("delete", str(seqs[0]), *place.options, "--json").json
        assert machine == [{"deleted": False, "seq": seqs[0], "queue": place.name}]
        assert call("delete", str(seqs[1]), *place.options).ok.out == f"Deleted message {seqs[1]}.\n"
        assert transport.stats().messages == 1


def test_cancel(place: Place) -> None:
    with place.open() as transport:
        for n in range(3):
            transport.publish(f"g{n}", n, key="k")
        assert transport.claim("w", 600) is not None
        assert call("cancel", "k", *place.options).ok.out == "Deleted 2 messages.\n"
        assert call("cancel", "k", *place.options, "--json").ok.json == [{"cancelled": 0, "queue": place.name}]
        assert transport.stats().messages == 1


def test_purge(place: Place) -> None:
    with place.open() as transport:
        transport.publish_many((f"g{n % 3}", n) for n in range(30))
        unsaid = call("purge", *place.options)
        assert (unsaid.status, unsaid.err) == (2, "rqfast purge: pass either GROUP or --all\n")
        unasked = call("purge", "g1", *place.options)
        assert (unasked.status, unasked.err) == (
            2, "rqfast purge: cannot ask for confirmation without a terminal; use --yes\n",
        )  # fmt: skip
        assert transport.stats().messages == 30
        assert call("purge", "g1", *place.options, "--yes").ok.out == "Deleted 10 messages.\n"
        assert call("purge", "--all", *place.options, "-y", "--json").ok.json == [{"purged": 20, "queue": place.name}]
        assert transport.stats().messages == 0


@pytest.fixture
def with_dead(place: Place) -> tuple[Place, list[int]]:
    """Three dead letters in two groups. Their reason has a colour code."""
    with place.open() as transport:
        seqs = [transport.publish(group, {"n": n}, headers={"trace": n}) for n, group in enumerate((GROUP, "h", GROUP))]
        for _ in seqs:
            lease = transport.claim()
            assert lease is not None
            transport.dead_letter(lease, "\x1b[31mbroken")
    return place, seqs


def test_dead_letters_are_listed_and_shown(with_dead: tuple[Place, list[int]]) -> None:
    place, seqs = with_dead
    rows = [line.split() for line in call("dead", "list", *place.options).ok.lines]
    assert [row[0] for row in rows] == ["id", *map(str, reversed(seqs))]
    assert rows[1][1] == SHOWN and rows[1][-1] == "\\x1b[31mbroken"
    found = call("dead", "list", *place.options, "--group", GROUP, "--json").ok.json
    assert [one["seq"] for one in found] == [seqs[0], seqs[2]]
    assert found[0]["reason"] == "\x1b[31mbroken" and "raw" not in found[0]
    page = call("dead", "list", *place.options, "--limit", "1", "--after", str(seqs[0])).ok.lines
    assert (
        page[1].split()[0] == str(seqs[1])
        and page[-1] == f"Showing the first 1. Use --after {seqs[1]} or --limit for more."
    )
    shown = call("dead", "show", str(seqs[1]), *place.options).ok.out
    assert "trace" in shown and "trace: 1" not in shown and '{"n":1}' not in shown
    assert '{"n":1}' in call("dead", "show", str(seqs[1]), *place.options, "--payload").ok.out
    assert call("dead", "show", str(seqs[1]), *place.options, "--payload", "--json").ok.json[0]["raw"] == '{"n":1}'
    none = call("dead", "show", str(seqs[2] + 1), *place.options)
    assert none.status == 1 and f"has no dead letter {seqs[2] + 1}" in none.err
    assert f"`rqfast dead list --queue {place.name}`" in none.err
    titles = [line.split("  ")[0] for line in shown.splitlines()]
    assert "group" in titles and "group id" not in titles
    payload = call("dead", "show", str(seqs[1]), *place.options, "--payload").ok.lines
    assert payload[-1].split() == ["payload", '{"n":1}']


def test_dead_letters_come_back_or_go(with_dead: tuple[Place, list[int]]) -> None:
    place, seqs = with_dead
    unsaid = call("dead", "redrive", *place.options)
    assert (unsaid.status, unsaid.err) == (2, "rqfast dead redrive: pass ids, --group or --all\n")
    assert call("dead", "redrive", str(seqs[0]), *place.options).ok.out == "Moved 1 dead letter back to the queue.\n"
    again = call("dead", "redrive", str(seqs[0]), *place.options, "--json")
    assert (again.status, again.json) == (1, [{"redriven": 0, "queue": place.name}])
    assert again.err == f"rqfast: 1 dead letter does not exist: {seqs[0]}\n"
    assert call("dead", "drop", str(seqs[1]), *place.options).status == 2
    assert call("dead", "drop", str(seqs[1]), *place.options, "--yes").ok.out == "Deleted 1 dead letter.\n"
    for what in ("redrive", "drop"):
        agreed = ("--yes",) if what == "drop" else ()
        assert " 0 dead letters" in call("dead", what, "--group", "nosuch", *place.options, *agreed).ok.out
    assert call("dead", "drop", "--group", "h", *place.options, "-y", "--json").ok.json == [
        {"dropped": 0, "queue": place.name}
    ]
    assert call("dead", "drop", "--all", *place.options, "-y", "--json").ok.json == [
        {"dropped": 1, "queue": place.name}
    ]
    assert call("dead", "list", *place.options).ok.out == "No dead letters.\n"
    with place.open() as transport:
        assert [message.seq for message in transport.peek(GROUP)] == [seqs[0]]


def test_a_long_reason_is_whole_in_a_pipe(place: Place) -> None:
    with place.open() as transport:
        transport.publish("g", 1)
        lease = transport.claim()
        assert lease is not None
        transport.dead_letter(lease, "why " * 99 + "END")
    assert call("dead", "list", *place.options).ok.lines[1].endswith("why END")


def test_schedules(place: Place) -> None:
    assert call("schedules", "list", *place.options).ok.out == "No schedules.\n"
    with place.open() as transport:
        transport.schedule("clean up", timedelta(hours=1), GROUP, {"secret": 1})
        [shown] = call("schedules", "list", *place.options, "--json").ok.json
        assert (shown["name"], shown["group_id"], shown["when"]) == ("clean up", GROUP, "every 1:00:00")
        assert "secret" not in str(shown)
        assert call("schedules", "pause", "clean up", *place.options).ok.out == "Paused schedule clean up.\n"
        assert "paused" in call("schedules", "list", *place.options).ok.out
        assert transport.claim() is None
        ran = call("schedules", "run", "clean up", *place.options, "--json").ok.json
        assert ran == [{"schedule": "clean up", "queue": place.name}]
        lease = transport.claim()
        assert lease is not None and lease.group_id == GROUP
        assert call("schedules", "resume", "clean up", *place.options).ok.out == "Resumed schedule clean up.\n"
        assert call("schedules", "remove", "clean up", *place.options).ok.out == "Removed schedule clean up.\n"
        assert transport.schedules() == []
    again = call("schedules", "remove", "clean up", *place.options)
    assert (again.status, again.out) == (1, "")
    assert again.err.startswith(f"rqfast: queue {place.name} has no schedule 'clean up'. To list them: `rqfast")
