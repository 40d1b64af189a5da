"""A name cannot change the direction of the output around it."""

import shutil
import subprocess

import pytest

import rqfast
from tests.support.command import call
from tests.support.reports import report
from tests.web.incident import dead_letter

CONTROLS = "\u061c\u200e\u200f\u202a\u202b\u202c\u202d\u202e\u2066\u2067\u2068\u2069"
HEBREW, MARK = "\u05d0\u05d1", "\u200e"


def run(*words, **options):
    return call(*words, "--url", "q.db", **options)


def fill(name):
    with rqfast.connect("q.db") as queue:
        report("q.db", queue, {name: {"group": name}})
        dead_letter(queue, [name], name)
        queue.publish(name, name, key=name)


@pytest.mark.parametrize("on_terminal", [False, True])
def test_controls_are_escaped(on_terminal):
    fill(CONTROLS)
    for command in (
        "pause --subscription %", "subscriptions", "subscriptions --json", "stats", "workers", "groups", "find %",
        "peek % --payload", "dead list", "dead errors", "dead show 1", "resume %", "release %", "purge %",
    ):  # fmt: skip
        ran = run(*command.replace("%", CONTROLS).split(), on_terminal=on_terminal)
        assert ran.out + ran.err and not set(ran.out + ran.err) & set(CONTROLS), command


def test_only_a_terminal_gets_marks_and_they_are_outside_of_names():
    fill(HEBREW)
    assert f" {HEBREW} {MARK} " in run("dead", "list", on_terminal=True).out
    assert run("groups", on_terminal=True).lines[1].startswith(f"{MARK}{HEBREW} {MARK} ")
    assert MARK not in run("groups").out
    as_json = run("groups", "--json", on_terminal=True)
    assert as_json.out.isascii() and as_json.json[0]["group_id"] == HEBREW


@pytest.mark.skipif(not shutil.which("bash"), reason="needs bash")
@pytest.mark.parametrize("name", [HEBREW, f"{HEBREW} 7", "it's\\\u202eabc", "a\nb"])
def test_a_suggested_command_has_the_real_name(name, monkeypatch):
    monkeypatch.setenv("COLUMNS", "300")
    rqfast.connect("q.db").close()
    word = run("pause", name, on_terminal=True).out.split("`")[1].removeprefix("rqfast resume ")
    assert subprocess.check_output(["bash", "-c", f"printf %s {word}"]) == name.encode()
