"""docs/reference/cli.md has all commands and exit codes. Its examples and session.md print what they show."""

from __future__ import annotations

import difflib
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from rqfast.cli.common.exit_codes import COMMAND_MEANINGS, MEANINGS, describe_codes
from tests.docs.pages import blocks, read
from tests.docs.session import commands as shown_commands
from tests.support.command import Ran, call, commands, rqfast_command

PAGE = "docs/reference/cli.md"
# This example runs until it gets a signal.
LEFT_OUT = "rqfast work shop."
# Parts of the output that differ in each run: times, rates and the sizes of files.
VARIES = (
    (re.compile(r"[\d.,]+ (ms|s|min|h)\b"), "AGE"),
    (re.compile(r"\d{4}-\d\d-\d\d "), ""),
    (re.compile(r"\d\d:\d\d:\d\d([.,]\d+)?"), "TIME"),
    (re.compile(r'(?<=["_]age":)[\d.e-]+'), "AGE"),
    (re.compile(r"[\d.,]+/s\b"), "RATE"),
    (re.compile(r"from [\d.]+ MB to [\d.]+ MB"), "SIZES"),
    (re.compile(r"^((?:publish|claim and ack), \d+ \w+|publish_many) +[\d,]+"), r"\1 RATE"),
)


def test_the_page_lists_each_command() -> None:
    table = read(PAGE).partition("| purpose | commands |")[2].partition("\n\n")[0]
    assert sorted(re.findall(r"`([a-z ]+)`", table)) == sorted(commands())


def test_the_page_has_all_exit_codes() -> None:
    page = read(PAGE)
    for code, text in MEANINGS.items():
        assert f"| {code} | {text} |" in page
    for command, meanings in COMMAND_MEANINGS.items():
        assert f"| `rqfast {command}` | {describe_codes(meanings)} |" in page


def examples(page: str) -> Iterator[tuple[str, list[str]]]:
    """Yield each command and its expected output."""
    for block in blocks(page, "console"):
        for one in shown_commands(block):
            if not one.line.startswith(LEFT_OUT):
                yield one.line, one.shown


def plain(lines: list[str]) -> list[str]:
    """Replace the parts that differ in each run."""
    told = []
    for line in lines:
        for varying, same in VARIES:
            line = varying.sub(same, line)
        told.append(" ".join(line.split()))
    return told


@pytest.mark.slow
@pytest.mark.parametrize("page", [PAGE, "tests/cli/session.md"])
def test_the_examples_do_what_they_show(page: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for block in blocks(page):
        if block.title is not None:
            (folder / block.title).write_text(block.text, encoding="utf-8")
    wrong = []
    for command, shown in examples(page):
        words = shlex.split(command)
        if words[0] == "export":
            monkeypatch.setenv(*words[1].split("="))
            continue
        assert words[0] == "rqfast", command
        if words[1] == "work":  # it sets up logging, and its module must not stay in this process
            done = rqfast_command(folder, *words[1:], RQFAST_URL="queue.db")
            ran = Ran(done.returncode, done.stdout, done.stderr)
        else:
            ran = call(*words[1:])
        assert ran.status in (0, 1), (command, ran)
        printed = plain((ran.out + ran.err).splitlines())
        wrong += difflib.unified_diff(plain(shown), printed, page, command, n=0, lineterm="")
    assert not wrong, "\n".join(wrong)
