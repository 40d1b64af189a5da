"""What `rqfast top` shows after Enter: the first message of a group, or the dead letters of the queue."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, TypeAlias

from rich.console import Group, RenderableType
from rich.rule import Rule

from ...messages import GroupInfo
from ...texts.text import brief, escape_control_characters
from ...transport.operating.error_kinds import headline
from ...transport.sync import Transport
from ..common.console import facts_table, make_table, row_of
from ..common.dead_letters import COLUMNS
from ..common.group_table import blocked_by, describe_state

# More dead letters than this do not fit on a screen.
MAX_DEAD_LETTERS = 100

Details: TypeAlias = Callable[[int], RenderableType]
"""Draws the details for a width."""


def first_message(transport: Transport[Any], group: GroupInfo) -> Details:
    rows = {"state": f"{describe_state(group)} {blocked_by(group)}"}
    for message in transport.peek(group.group_id, 1):
        rows |= {
            "id": str(message.seq),
            "attempts": str(message.attempts),
            "published (UTC)": brief(message.published_at),
            "due (UTC)": brief(message.due_at),
            "key": message.key or "",
            "headers": ", ".join(message.headers),  # Their values can be secret.
            "last error": headline(message.error),
            "payload": message.raw,
        }
    title = f"first message of group {escape_control_characters(group.group_id)}"
    table = facts_table({name: text for name, text in rows.items() if text})
    return lambda width: Group(Rule(title, style="dim", align="left"), table)


def dead_letters(transport: Transport[Any]) -> Details:
    rows = [row_of(COLUMNS, letter) for letter in transport.dead_letters(limit=MAX_DEAD_LETTERS, newest_first=True)]
    title = Rule("newest dead letters. For all details: rqfast dead show ID", style="dim", align="left")
    return lambda width: Group(title, make_table(COLUMNS, rows, width))
