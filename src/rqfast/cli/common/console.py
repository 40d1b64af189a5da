"""Output of the commands: tables and colours on a terminal, plain text elsewhere, JSON for programs.

Names and payloads come from other people. Their control characters are escaped, and they are never read as markup.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Literal, TypeVar

from rich.cells import cell_len, set_cell_size
from rich.console import Console
from rich.table import Table
from rich.text import Text

from ..._core import dump_json
from ...arguments.database_url import RQLITE_SCHEMES
from ...texts.redaction import hide_passwords
from ...texts.text import escape_control_characters
from .direction import for_people, has_right_to_left
from .options import DefaultLimit

T = TypeVar("T")

# Spaces between two columns, and the minimum width of a column that shrinks.
GAP, MIN_COLUMN_WIDTH = 2, 8
# `ellipsize_middle` shortens only the last word if at least this much of it stays visible.
MIN_WORD_WIDTH = 5
# `ellipsize_middle` keeps as much of the start as of the end if it has this much room.
ROOMY = 12


@dataclass(frozen=True, slots=True)
class Column:
    """A column of a table.

    Attributes:
        head: Its heading.
        cell: Returns the text of the column for an item.
        right: Align it to the right.
        narrow: What happens if the terminal is too narrow. "fold" wraps the text, "cut" removes its end, "middle"
            removes its middle, and "drop" removes the column.
    """

    head: str
    cell: Callable[[Any], str] = str
    right: bool = False
    narrow: Literal["", "fold", "cut", "middle", "drop"] = ""


def make_console(stderr: bool = False) -> Console:
    """Make a console for stdout or stderr."""
    stream = sys.stderr if stderr else sys.stdout
    # Without `force_terminal=False`, the variable FORCE_COLOR would also colour files.
    force_terminal = None if stream.isatty() else False
    file = for_people(stream) if stream.isatty() else None
    return Console(file=file, stderr=stderr, force_terminal=force_terminal, highlight=False, markup=False, emoji=False)


def print_text(text: str, console: Console | None = None) -> None:
    """Print text without reading it as markup. On a terminal, wrap it between words."""
    console = console or make_console()
    console.print(printable(text), soft_wrap=not console.is_terminal)


def print_error(text: str, command: str = "rqfast") -> None:
    """Write one line to stderr, without passwords."""
    line = " ".join(f"{command}: {without_passwords(text)}".split())
    for_people(sys.stderr).write(escape_control_characters(line) + "\n")


def without_passwords(text: str) -> str:
    """Hide the passwords of the command's arguments and variables. An error may repeat a URL that is out of place."""
    variables = [value for name, value in os.environ.items() if name.startswith("RQFAST_")]
    return hide_passwords(text, [*sys.argv[1:], *variables])


def printable(text: str) -> str:
    """Return the text with control characters escaped. Line ends stay."""
    return "\n".join(map(escape_control_characters, text.split("\n")))


def json_line(value: Any) -> None:
    """Print a value as one line of JSON, with control characters escaped as JSON does it."""
    text = dump_json(value).decode()
    if not text.isprintable():
        text = "".join(c if c.isprintable() else json.dumps(c)[1:-1] for c in text)
    if has_right_to_left(text) and sys.stdout.isatty():
        # Marks would become a part of the values.
        text = "".join(json.dumps(c)[1:-1] if has_right_to_left(c) else c for c in text)
    sys.stdout.write(text + "\n")


def print_result(as_json: bool, values: Mapping[str, Any], text: str) -> None:
    """Print the result of a command, as JSON or as a text for people."""
    if as_json:
        json_line(values)
    else:
        print_text(text)


def print_facts(rows: Mapping[str, str]) -> None:
    """Print a table of two columns, names and values."""
    console = make_console()
    if not console.is_terminal:
        width = max(13, *(len(name) + 2 for name in rows))
        lines = [f"{name:<{width}}{escape_control_characters(text)}".rstrip() for name, text in rows.items()]
        print_text("\n".join(lines), console)
        return
    console.print(facts_table(rows))


def facts_table(rows: Mapping[str, str]) -> Table:
    """Make a table of names and values for a terminal."""
    table = Table.grid(padding=(0, GAP))
    table.add_column(no_wrap=True, style="bold")
    table.add_column(overflow="fold")
    for name, text in rows.items():
        table.add_row(name, escape_control_characters(text))
    return table


def print_list(
    as_json: bool,
    items: Sequence[T],
    fields: Callable[[T], dict[str, Any]],
    columns: Sequence[Column],
    *,
    empty: str,
    limit: int | None = None,
    more: str = "--limit",
) -> None:
    """Print the result of a command that lists something.

    Args:
        as_json: Print one line of JSON for each item, otherwise a table.
        fields: Returns an item for JSON.
        empty: The text if there are no items.
        limit: The maximum number of items.
        more: The options that show further items.
    """
    cut = f"Showing the first {len(items):,}. Use {more} for more." if len(items) == limit else ""
    if as_json:
        for item in items:
            json_line(fields(item))
        if cut and isinstance(limit, DefaultLimit):
            print_error(cut)
    elif not items:
        print_text(empty)
    else:
        print_table(columns, [row_of(columns, item) for item in items])
        if cut:
            print_text(cut)


def row_of(columns: Sequence[Column], item: Any) -> list[str]:
    """Return the row of an item."""
    return [column.cell(item) for column in columns]


def print_table(columns: Sequence[Column], rows: Sequence[Sequence[str]]) -> None:
    """Print a table with headings. It has no colours if the output is not a terminal."""
    console = make_console()
    lines = [[column.head for column in columns], *([escape_control_characters(cell) for cell in row] for row in rows)]
    widths = _natural_widths(lines)
    if console.is_terminal:
        if sum(widths) + GAP * (len(widths) - 1) > console.width:
            kept = [n for n, column in enumerate(columns) if column.narrow != "drop"]
            columns, rows = [columns[n] for n in kept], [[row[n] for n in kept] for row in rows]
        console.print(make_table(columns, rows, console.width))
        return
    for line in lines:
        cells = [
            cell.rjust(width) if column.right else set_cell_size(cell, width)
            for cell, column, width in zip(line, columns, widths, strict=True)
        ]
        print_text("  ".join(cells).rstrip(), console)


def make_table(columns: Sequence[Column], rows: Sequence[Sequence[str | Text]], width: int) -> Table:
    """Make a table for a terminal. Columns that can shrink share the space that the others leave."""
    texts = [
        [Text(escape_control_characters(str(cell)), cell.style if isinstance(cell, Text) else "") for cell in row]
        for row in rows
    ]
    widths = _natural_widths([[column.head for column in columns], *([text.plain for text in row] for row in texts)])
    shrinkable = [n for n, column in enumerate(columns) if column.narrow in ("fold", "cut", "middle")]
    left = width - GAP * (len(columns) - 1) - sum(widths) + sum(widths[n] for n in shrinkable)
    for position, n in enumerate(sorted(shrinkable, key=lambda n: widths[n])):
        widths[n] = min(widths[n], max(MIN_COLUMN_WIDTH, left // (len(shrinkable) - position)))
        left -= widths[n]
    table = Table(box=None, padding=(0, GAP, 0, 0), pad_edge=False)
    for column, most in zip(columns, widths, strict=True):
        folds = column.narrow == "fold"
        justify: Literal["right", "left"] = "right" if column.right else "left"
        overflow: Literal["fold", "ellipsis"] = "fold" if folds else "ellipsis"
        table.add_column(column.head, justify=justify, overflow=overflow, no_wrap=not folds, width=most)
    for row in texts:
        for text, column, most in zip(row, columns, widths, strict=True):
            if column.narrow == "middle":
                text.plain = ellipsize_middle(text.plain, most)
        table.add_row(*row)
    return table


def _natural_widths(lines: Sequence[Sequence[str]]) -> list[int]:
    return [max(map(cell_len, cells)) for cells in zip(*lines, strict=True)]


def ellipsize_middle(text: str, most: int) -> str:
    """Shorten a text to `most` cells of a terminal by leaving out its middle.

    If possible, only the last word is shortened, because it is often a long name. If there is little room, more is kept
    of the end, because names often differ only there.
    """
    if cell_len(text) <= most:
        return text
    before, space, last = text.rpartition(" ")
    room = most - cell_len(before) - 1
    if space and room >= MIN_WORD_WIDTH and cell_len(last) > room:
        return f"{before} {ellipsize_middle(last, room)}"
    tail = (most - 1) // 2 if most >= ROOMY else max(0, most - 2)
    return f"{_first(text, most - 1 - tail)}…{_first(text[::-1], tail)[::-1]}"


def _first(text: str, most: int) -> str:
    """Return as much of the start as fits into `most` cells."""
    used = 0
    for n, letter in enumerate(text):
        used += cell_len(letter)
        if used > most:
            return text[:n]
    return text


def redact_url(url: str) -> str:
    """Return the URL without user and password. A path stays as it is."""
    scheme, separator, rest = url.partition("://")
    if not separator or scheme.lower() not in RQLITE_SCHEMES:
        return url
    return f"{scheme}://{rest.rpartition('@')[2]}"
