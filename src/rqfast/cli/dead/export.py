"""Writes dead letters as the JSON Lines that `rqfast publish --file` reads."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable
from tempfile import SpooledTemporaryFile
from typing import Any

from ..._core import load_json
from ...messages import DeadLetter
from ...texts.text import count
from ..common.exit_codes import CommandError
from ..common.text import suggest_command

# The lines wait until all dead letters are checked. Beyond this many bytes, they go to a temporary file.
MAX_SPOOLED = 32 << 20
# Valid JSON has these characters only between its values, and those only within its strings.
_LINE_BREAKS = re.compile(r"[\t\n\r]")
_NOT_ASCII = re.compile(r"[^ -~]+")


def write_lines(letters: Iterable[DeadLetter[Any]], queue: str | None) -> None:
    """Print a line for each dead letter.

    Raises:
        CommandError: A dead letter has finished steps, and nothing was printed. Or a payload is not JSON, and all other
            dead letters were printed.
    """
    skipped = []
    with SpooledTemporaryFile(MAX_SPOOLED, "w+", encoding="ascii") as lines:
        for letter in letters:
            if letter.steps:
                raise _has_steps(letter.seq, queue)
            try:
                load_json(letter.raw)
            except ValueError:
                skipped.append(letter.seq)
                continue
            lines.write(_line(letter))
        lines.seek(0)
        sys.stdout.writelines(lines)
    if skipped:
        raise CommandError(
            f"left out {count(len(skipped), 'dead letter')} whose payload is not JSON, first the id {skipped[0]}. "
            "All others were written"
        )


def _line(letter: DeadLetter[Any]) -> str:
    """Return the line of a dead letter. It is ASCII, so neither a terminal nor its encoding can change it."""
    names = ("group_id", "priority", "rank", "headers", "key")
    fields = json.dumps({name: value for name in names if (value := getattr(letter, name))})
    # The stored text keeps all digits of its numbers.
    event = _NOT_ASCII.sub(lambda match: json.dumps(match[0])[1:-1], _LINE_BREAKS.sub(" ", letter.raw))
    return f'{fields[:-1]}, "event": {event}}}\n'


def _has_steps(seq: int, queue: str | None) -> CommandError:
    return CommandError(
        f"dead letter {seq} has finished steps, which a published copy would run again. Nothing was exported. "
        f"{suggest_command(queue, 'dead', 'redrive', str(seq))} keeps them. To export other dead letters, select them "
        "with --group, --prefix, --like, --after or --limit. To save all with their steps, pass --json --payload "
        "and a large --limit instead of --export"
    )
