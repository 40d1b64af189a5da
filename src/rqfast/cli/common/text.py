"""Texts for people: names, errors, suggested commands and questions."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Callable

import typer

from ...errors import RqfastError
from ...texts.text import count, describe_queue, escape_control_characters
from .console import make_console, print_text
from .direction import has_right_to_left
from .exit_codes import FAILED, InvalidUsage
from .terminal import read_line


def all_of(number: int, one: str) -> str:
    """Return "the 1 message" or "all 2,000 messages"."""
    return f"{'the' if number == 1 else 'all'} {count(number, one)}"


def describe_target(group: str | None, queue: str | None) -> str:
    """Name a group of a queue, or the whole queue if `group` is None."""
    name = describe_queue(queue)
    return name if group is None else f"group {escape_control_characters(group)} of {name}"


def describe_error(error: Exception) -> str:
    """Return the text of an error on one line. Say so if the error is a bug."""
    text = " ".join(str(error).split())
    if isinstance(error, RqfastError | OSError):
        return text or type(error).__name__
    return f"{type(error).__name__}: {text} (this is a bug in rqfast, --debug shows the traceback)"


def suggest_command(queue: str | None, *words: str, group: str | None = None) -> str:
    """Return a command for this queue and group in backquotes, ready to be copied."""
    line = ["rqfast", *words, *(["--queue", queue] if queue else [])]
    if group is not None:
        line += ["--", group] if group.startswith("-") else [group]
    return f"`{' '.join(map(quote, line))}`"


def quote(word: str) -> str:
    """Quote a word for a shell. Write it as bytes if the output would get escapes or marks within it."""
    if word.isprintable() and not (" " in word and has_right_to_left(word)):
        return shlex.quote(word)
    escaped = word.encode(errors="surrogateescape").decode("latin-1").encode("unicode_escape").decode()
    return "$'" + escaped.replace("'", "\\'") + "'"


def confirm_or_exit(question: Callable[[], str], yes: bool) -> bool:
    """Ask for confirmation, unless `yes` is given. Return False if there is nothing to do.

    Args:
        question: Returns the question, or "" if there is nothing to do. It is only called if the user is asked.

    Raises:
        InvalidUsage: There is no terminal to ask on.
        typer.Exit: The user did not confirm.
    """
    if yes:
        return True
    if not sys.stdin.isatty():
        raise InvalidUsage("cannot ask for confirmation without a terminal; use --yes")
    text = question()
    if not text:
        return False
    console = make_console(stderr=True)
    console.print(f"{escape_control_characters(text)} [y/N] ", markup=False, emoji=False, end="")
    answer = read_line()
    if not answer.endswith("\n"):
        console.print()
    if answer.strip().lower() not in ("y", "yes"):
        print_text("Cancelled. Nothing was changed.", console)
        raise typer.Exit(FAILED)
    return True
