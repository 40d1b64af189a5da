"""Writes dead letters as the JSON Lines that `rqfast publish --file` reads."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable
from typing import Any

from ..._core import load_json
from ...messages import DeadLetter
from ...texts.text import count
from ..common.console import print_error
from ..common.exit_codes import CommandError

# Valid JSON has these characters only between its values, and those only within its strings.
_LINE_BREAKS = re.compile(r"[\t\n\r]")
_NOT_ASCII = re.compile(r"[^ -~]+")


def write_lines(letters: Iterable[DeadLetter[Any]]) -> None:
    """Print a line for each dead letter. It is ASCII, so neither a terminal nor its encoding can change it."""
    skipped, with_steps = [], []
    for letter in letters:
        try:
            load_json(letter.raw)
        except ValueError:
            skipped.append(letter.seq)
            continue
        names = ("group_id", "priority", "rank", "headers", "key")
        fields = json.dumps({name: value for name in names if (value := getattr(letter, name))})
        # The stored text keeps all digits of its numbers.
        event = _NOT_ASCII.sub(lambda match: json.dumps(match[0])[1:-1], _LINE_BREAKS.sub(" ", letter.raw))
        sys.stdout.write(f'{fields[:-1]}, "event": {event}}}\n')
        if letter.steps:
            with_steps.append(letter.seq)
    if with_steps:
        print_error(
            f"the export leaves out the finished steps of {count(len(with_steps), 'dead letter')}, first the id "
            f"{with_steps[0]}. If you publish it, these steps run again. `rqfast dead redrive` keeps them"
        )
    if skipped:
        raise CommandError(
            f"left out {count(len(skipped), 'dead letter')} whose payload is not JSON, first the id {skipped[0]}. "
            "All others were written"
        )
