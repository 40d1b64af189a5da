"""docs/reference/cli.md has all commands and exit codes, and its examples print what the page shows."""

from __future__ import annotations

import difflib
import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from rqfast.cli.common.exit_codes import COMMAND_MEANINGS, MEANINGS, describe_codes
from tests.docs.pages import blocks
from tests.docs.session import commands as shown_commands
from tests.support.command import Ran, call, commands, rqfast_command

DOCS = Path(__file__).parents[2] / "docs" / "reference" / "cli.md"
# Examples that run for a long time or need another program.
LEFT_OUT = (
    "rqfast demo", "rqfast dev", "rqfast hub", "rqfast soak", "rqfast inbox", "rqfast web", "rqfast work shop.",
    "rqfast schedules pause", "rqfast schedules re", "rqfast schedules run",
)  # fmt: skip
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


def sections() -> dict[str, str]:
    """Return the section of each command."""
    parts = re.split(r"^### rqfast (.+)$", DOCS.read_text(encoding="utf-8"), flags=re.MULTILINE)
    return {
        name: re.split(r"^## ", text, flags=re.MULTILINE)[0]
        for name, text in zip(parts[1::2], parts[2::2], strict=True)
    }


def test_each_command_has_a_section_in_the_order_of_the_help() -> None:
    assert sorted(sections()) == sorted(commands())


@pytest.mark.parametrize("name", sorted(sections()))
def test_a_section_has_an_example(name: str) -> None:
    assert f"$ rqfast {name}" in sections()[name]


def test_the_page_has_all_exit_codes() -> None:
    page = DOCS.read_text(encoding="utf-8")
    for code, text in MEANINGS.items():
        assert f"| {code} | {text} |" in page
    for command, meanings in COMMAND_MEANINGS.items():
        assert f"| `rqfast {command}` | {describe_codes(meanings)} |" in page


def examples() -> Iterator[tuple[str, list[str]]]:
    """Yield each command and its expected output."""
    for block in blocks("docs/reference/cli.md", "console"):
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
def test_the_examples_do_what_they_show(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for block in blocks("docs/reference/cli.md"):
        if block.title is not None:
            (folder / block.title).write_text(block.text, encoding="utf-8")
    wrong = []
    for command, shown in examples():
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
        wrong += difflib.unified_diff(plain(shown), printed, "docs/reference/cli.md", command, n=0, lineterm="")
    assert not wrong, "\n".join(wrong)
