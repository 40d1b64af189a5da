"""The command on a terminal: live screens, questions, progress bars, Ctrl-C, colours."""

from __future__ import annotations

import importlib.util
import json
import sys
from pathlib import Path

import pytest

import rqfast
from rqfast.cli.common.console import ellipsize_middle
from tests.cli.place import Place
from tests.support.command import Terminal, call
from tests.support.devserver import DevServer
from tests.support.ports import closed_port

pytestmark = pytest.mark.skipif(importlib.util.find_spec("pty") is None, reason="needs a pseudo-terminal")

CTRL_C = "\x03"
RED = "\x1b[31mred"
SCREEN, LEFT = "\x1b[?1049h", "\x1b[?1049l"


def fill(place: Place, count: int = 30) -> None:
    """Publish messages in three groups, one with a colour code in its name, and add two dead letters."""
    with place.open() as transport:
        transport.publish_many((("a", "b", RED)[n % 3], n) for n in range(count))
        for lease in transport.claim_many(limit=2):
            transport.dead_letter(lease, "broken")


@pytest.mark.slow
def test_top_shows_the_queue_and_obeys_its_keys(place: Place, folder: Path) -> None:
    fill(place)
    with place.open() as transport, Terminal(folder, "top", *place.options, "--every", "0.2") as terminal:
        first = terminal.wait_for("\\x1b[31mred")
        assert SCREEN in first and place.name in first and "\x1b[31mred" not in first
        terminal.wait_for("/s")
        if place.url.startswith("http"):
            terminal.wait_for("leader")
        terminal.wait_for("? y/n", since=terminal.press("p"))
        terminal.wait_for("Cancelled.", since=terminal.press("n"))
        assert not transport.stats().queue_paused
        terminal.wait_for("? y/n", since=terminal.press("p"))
        terminal.wait_for("Paused the whole queue.", since=terminal.press("y"))
        assert transport.stats().queue_paused
        terminal.wait_for("the queue is paused", since=terminal.press("x"))
        terminal.wait_for("? y/n", since=terminal.press("r"))
        terminal.wait_for("Resumed the whole queue.", since=terminal.press("y"))
        terminal.wait_for("of the whole queue? y/n", since=terminal.press("d"))
        terminal.wait_for("Moved 2 dead letters back to the queue.", since=terminal.press("y"))
        assert transport.stats().dead == 0
        terminal.wait_for("groups by depth", since=terminal.press("s"))
        # Send several keys at once: select the first group, the second, the first again, and pause it.
        terminal.wait_for("Paused group ", since=terminal.press("\x1b[B\x1b[B\x1b[Ap"))
        assert [group.state for group in transport.groups()].count("paused") == 1
        terminal.wait_for("Resumed group ", since=terminal.press("r"))
        terminal.wait_for("is neither running nor retrying.", since=terminal.press("l"))
        terminal.wait_for("select a group", since=terminal.press("\x1b"))
        terminal.press("q")
        assert terminal.ended() == 0
        assert LEFT in terminal.shown


@pytest.mark.slow
def test_enter_shows_the_first_message_of_a_group_or_the_dead_letters(place: Place, folder: Path) -> None:
    with place.open() as transport:
        transport.publish_many(rqfast.Message("a", f"payload {n}", headers={"token": "s3cret"}) for n in range(3))
        for _ in range(2):
            transport.dead_letter_many(transport.claim_many(), "broken")
    worker = rqfast.Worker(place.url, queue=place.name)

    @worker.subscriber(group="a")
    def fail(event: str) -> None:
        worker.stop()
        raise ValueError("no stock")

    worker.run()
    with Terminal(folder, "top", *place.options) as terminal:
        terminal.wait_for("press enter")
        dead = terminal.wait_for("broken", since=terminal.press("\r"))
        assert dead.count("broken") == 2
        terminal.wait_for("groups by age", since=terminal.press("\x1b"))
        shown = terminal.wait_for("payload 2", since=terminal.press("\x1b[B\r"))
        assert "ValueError: no stock" in shown and "token" in shown and "s3cret" not in shown
        terminal.press("q")
        assert terminal.ended() == 0


@pytest.mark.slow
def test_top_offers_to_pause_a_running_group_before_its_release(folder: Path) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish_many(("g", n) for n in range(3))
        with Terminal(folder, "top", "--url", "q.db", "--every", "0.1") as terminal:
            for answer, result, is_free in (
                ("n", "Released group g.", True),
                ("y", "Paused group g. Released group g.", False),
            ):
                assert transport.claim("w", 600) is not None
                terminal.wait_for(" by w", since=len(terminal.shown))
                question = terminal.wait_for("? y/n", since=terminal.press("jl"))
                assert "Pause group g first, so that its worker does not get it again? y/n" in question
                terminal.wait_for(result, since=terminal.press(answer))
                lease = transport.claim("w")
                assert (lease is not None) == is_free
                if lease is not None:
                    transport.ack(lease)


@pytest.mark.slow
def test_top_ends_with_ctrl_c_and_needs_little_room(folder: Path) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish_many(("g" * 300 + str(n), n) for n in range(50))
    with Terminal(folder, "top", "--url", "q.db", size=(40, 12)) as terminal:
        terminal.wait_for("published")
        terminal.wait_for("The terminal is too small for this key", since=terminal.press("p"))
        terminal.press("y" + CTRL_C)
        assert terminal.ended() == 0 and LEFT in terminal.shown
    with rqfast.connect("q.db") as transport:
        assert not transport.stats().queue_paused


@pytest.mark.slow
def test_top_cuts_long_names_in_the_middle_and_never_a_question(folder: Path) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish_many(("first-" + "g" * 200 + f"-{n}th", n) for n in range(3))
        for holder in ("six", "two"):
            assert transport.claim("worker-" + "w" * 90 + holder, 600) is not None
    with Terminal(folder, "top", "--url", "q.db", size=(80, 24)) as terminal:
        for end in ("-0th", "-1th", "-2th", "six", "two"):
            terminal.wait_for(end)
        terminal.wait_for("esc back", since=terminal.press("j"))
        terminal.wait_for("? y/n", since=terminal.press("d"))
        terminal.wait_for("Moved 0 dead letters back to the queue.", since=terminal.press("y"))
        terminal.press("q")
        assert terminal.ended() == 0


def test_groups_keep_their_heads_and_the_ends_of_their_names(monkeypatch: pytest.MonkeyPatch) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish_many(("first-" + "g" * 200 + f"-{n}th", n) for n in range(3))
        assert transport.claim("worker-" + "w" * 60, 600) is not None
    shown = call("groups", "--url", "q.db", on_terminal=True).ok.out
    assert "priority" not in shown and "first id" in shown
    assert all(f"-{n}th" in shown for n in range(3)) and "ggggg\n" not in shown
    monkeypatch.setenv("COLUMNS", "400")
    shown = call("groups", "--url", "q.db", on_terminal=True).ok.out
    assert "priority" in shown and "g" * 200 in shown


def test_dropping_dead_letters_says_how_many() -> None:
    with rqfast.connect("q.db", queue="night") as transport:
        transport.publish_many(("g", n) for n in range(3))
        for _ in range(3):
            lease = transport.claim()
            assert lease is not None
            transport.dead_letter(lease, "why " * 99 + "END")
    options = ("--url", "q.db", "--queue", "night")
    for arguments, asked in (
        (("--all",), "Permanently delete all 3 dead letters of queue night? [y/N]"),
        (("--group", "g"), "Permanently delete all 3 dead letters of group g of queue night? [y/N]"),
        (("1",), "Permanently delete 1 dead letter of queue night? [y/N]"),
    ):
        ran = call("dead", "drop", *arguments, *options, stdin=b"n\n", on_terminal=True)
        assert ran.status == 1 and asked in ran.err
    assert call("dead", "drop", "--group", "nosuch", *options, on_terminal=True).out == "Deleted 0 dead letters.\n"
    shown = call("dead", "list", *options, on_terminal=True).ok
    assert "END" not in shown.out and len(shown.lines) == 4


@pytest.mark.slow
def test_top_waits_for_a_leader_and_goes_on_while_no_node_answers(folder: Path) -> None:
    with DevServer(folder / "dev.db", closed_port()) as server:
        port, url = server.port, server.url
        rqfast.connect(url).close()
    with Terminal(folder, "top", "--url", url, "--every", "0.2") as terminal:
        terminal.wait_for(f"{url} (connection refused)")
        with DevServer(folder / "dev.db", port):
            terminal.wait_for("/s")
        terminal.wait_for("no answer", since=len(terminal.shown))
        with DevServer(folder / "dev.db", port):
            terminal.wait_for("/s", since=len(terminal.shown))
            terminal.press("q")
            assert terminal.ended() == 0


@pytest.mark.parametrize("answer", [b"n\n", b"\n", b""])
def test_purge_asks_and_takes_anything_but_yes_for_no(answer: bytes) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish_many(("g", n) for n in range(10))
        ran = call("purge", "--all", "--url", "q.db", stdin=answer, on_terminal=True)
        assert ran.status == 1
        assert "Permanently delete all 10 messages of the default queue? [y/N]" in ran.err
        assert "Cancelled. Nothing was changed." in ran.err
        assert transport.stats().messages == 10


# Like a signal just before the read, `interrupt_main` ends no system call.
UNNOTICED_CTRL_C = """
import _thread, os, threading, time, rqfast.cli

def interrupt():
    while not os.path.exists("asked"):
        time.sleep(0.05)
    _thread.interrupt_main()

threading.Thread(target=interrupt, daemon=True).start()
raise SystemExit(rqfast.cli.main())
"""


@pytest.mark.slow
def test_ctrl_c_just_before_a_question_waits_is_not_lost(folder: Path) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish("g", 1)
    command = (sys.executable, "-c", UNNOTICED_CTRL_C)
    with Terminal(folder, "purge", "--all", "--url", "q.db", command=command) as terminal:
        terminal.wait_for("[y/N]")
        (folder / "asked").touch()
        assert terminal.ended() == 130


@pytest.mark.slow
def test_ctrl_c_at_a_question_changes_nothing(folder: Path) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish("g", 1)
        with Terminal(folder, "purge", "--all", "--url", "q.db") as terminal:
            terminal.wait_for("[y/N]")
            terminal.press(CTRL_C)
            assert terminal.ended() == 130
            assert "Cancelled" not in terminal.shown
        assert transport.stats().messages == 1


def test_dropping_a_queue_asks_first() -> None:
    with rqfast.connect("q.db", queue="night") as transport:
        transport.publish_many(("g", n) for n in range(10))
    for answer, status in ((b"n\n", 1), (b"y\n", 0)):
        ran = call("queues", "drop", "night", "--url", "q.db", stdin=answer, on_terminal=True)
        assert ran.status == status
        assert "Permanently drop queue night with 10 messages and 0 dead letters? [y/N]" in ran.err
    with pytest.raises(rqfast.SchemaError):
        rqfast.connect("q.db", queue="night", create=False)


@pytest.mark.slow
def test_purge_does_what_was_agreed(place: Place, folder: Path) -> None:
    fill(place)
    with Terminal(folder, "purge", RED, *place.options) as terminal:
        asked = terminal.wait_for("[y/N]")
        assert "Permanently delete all 10 messages of group " in asked
        assert "\\x1b[31mred" in asked and RED not in asked
        terminal.press("y\n")
        assert terminal.ended() == 0 and "Deleted 10 messages." in terminal.shown


@pytest.mark.slow
def test_purge_may_be_interrupted_and_says_what_is_left(folder: Path) -> None:
    with rqfast.connect("q.db", synchronous="OFF") as transport:
        transport.publish_many((f"g{n % 50}", n) for n in range(150_000))
        with Terminal(folder, "purge", "--all", "--yes", "--url", "q.db") as terminal:
            terminal.wait_for("Deleting")
            terminal.press(CTRL_C)
            status = terminal.ended()
        left = transport.stats().messages
    # A fast machine may finish before the key arrives.
    told = f"interrupted; {left:,} messages are still in the queue" if status == 130 else "Deleted 150,000 messages."
    assert (status, told in terminal.shown) == (130 if left else 0, True), terminal.shown


@pytest.mark.slow
def test_publish_shows_a_bar_and_ctrl_c_says_how_to_go_on(folder: Path) -> None:
    (folder / "rows.jsonl").write_text("".join(json.dumps({"g": n % 9, "n": n}) + "\n" for n in range(3000)))
    arguments = ("publish", "--url", "q.db", "--create", "--file", "rows.jsonl", "--group-field", "g")
    with Terminal(folder, *arguments, "--rate", "200") as terminal:
        terminal.wait_for("Publishing")
        terminal.wait_for("messages")
        terminal.wait_for("/s")
        terminal.press(CTRL_C)
        assert terminal.ended() == 130
        told = terminal.shown.split("interrupted; ")[1]
    lines = int(told.split("--skip ")[1].split()[0])
    assert told.startswith(f"{lines:,} messages were published; continue with --skip {lines}")
    assert f"Published {3000 - lines:,} messages in " in call(*arguments, "--skip", str(lines)).ok.out
    with rqfast.connect("q.db") as transport:
        assert transport.stats().messages == 3000


def test_publish_without_anything_says_so_and_does_not_wait() -> None:
    ran = call("publish", "--url", "q.db", "--create", on_terminal=True)
    assert ran.status == 2 and "nothing to publish: pass GROUP and PAYLOAD" in ran.err


@pytest.mark.parametrize("coloured", [True, False])
@pytest.mark.parametrize("width", [80, 120])
def test_tables_fit_and_have_colours_only_where_they_are_wanted(
    coloured: bool, width: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish("customer-" + "long" * 40, {"text": "x" * 500})
        assert transport.claim("worker-" + "w" * 60, 600) is not None
    monkeypatch.setenv("COLUMNS", str(width))
    if not coloured:
        monkeypatch.setenv("NO_COLOR", "1")
    for command in ("groups", "stats"):
        shown = call(command, "--url", "q.db", on_terminal=True).ok.out
        assert ("\x1b[1m" in shown) or not coloured
        plain = shown.replace("\x1b[1m", "").replace("\x1b[0m", "")
        assert "\x1b[3" not in plain
        assert max(map(len, plain.splitlines())) <= width


@pytest.mark.parametrize(
    ("text", "most", "shown"),
    [
        ("short", 5, "short"),
        ("customer-0123456789-7", 12, "custom…789-7"),
        ("customer-0123456789-7", 8, "c…6789-7"),
        ("until 12:00:00 ship@host-28692", 21, "until 12:00:00 s…8692"),
        ("Redrive the dead letters of group abcdefgh? y/n", 20, "Redrive th…efgh? y/n"),
        ("一" * 9, 12, "一一一…一一"),
        ("ab", 1, "…"),
    ],
)  # fmt: skip
def test_a_text_is_cut_in_its_middle(text: str, most: int, shown: str) -> None:
    assert ellipsize_middle(text, most) == shown
