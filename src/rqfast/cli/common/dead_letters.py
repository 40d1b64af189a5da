"""Describe dead letters in `rqfast dead` and `rqfast top`."""

from __future__ import annotations

from ...texts.text import brief, count
from ...transport.operating.error_kinds import headline
from .console import Column

COLUMNS = (
    Column("id", lambda letter: str(letter.seq), right=True),
    Column("group", lambda letter: letter.group_id, narrow="fold"),
    Column("died (UTC)", lambda letter: brief(letter.died_at)),
    Column("attempts", lambda letter: str(letter.attempts), right=True),
    Column("reason", lambda letter: letter.reason or "", narrow="cut"),
    Column("error", lambda letter: headline(letter.error), narrow="cut"),
)


def redriven(number: int) -> str:
    return f"Moved {count(number, 'dead letter')} back to the queue."
