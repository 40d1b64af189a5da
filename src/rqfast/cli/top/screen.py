"""The screen of `rqfast top`."""

from collections.abc import Sequence
from dataclasses import dataclass

from rich.cells import cell_len
from rich.console import Console, ConsoleOptions, Group, RenderableType, RenderResult
from rich.rule import Rule
from rich.segment import Segment
from rich.table import Table
from rich.text import Text

from ...messages import GroupInfo, Stats
from ...texts.text import MINUTE, age, amount, escape_control_characters
from ...verify.report import NodeState
from ..common.console import Column, ellipsize_middle, make_table, row_of
from ..common.group_table import COLUMNS
from .data import MAX_GROUPS, Snapshot
from .details import Details

BARS = " ▁▂▃▄▅▆▇█"
# The width that a screen needs to show all columns of the groups. A narrower one shows only the first columns.
ALL_COLUMNS_WIDTH, FIRST_COLUMNS = 70, 3
# The width of the numbers. The sparklines are next to them if there is room, otherwise below.
NUMBERS_WIDTH = 62
# A narrower screen has no room for a question.
MIN_WIDTH = 20
STYLES = {"running": "green", "retrying": "yellow", "delayed": "yellow", "paused": "magenta"}
KEYS = "p pause  r resume  d redrive  s sort  ↑↓ select a group  q quit"
GROUP_KEYS = "enter show  p pause  r resume  d redrive  l release  ↑↓ select  esc back  q quit"


@dataclass(slots=True)
class View:
    """What the user has chosen to see.

    Attributes:
        title: The queue and its database.
        order: How the groups are sorted.
        selected: The group that the keys act on. None for the whole queue.
        line: The last question or result.
        asks: Whether `line` is a question.
        details: What replaces the groups, or None.
    """

    title: str
    order: str = "oldest"
    selected: str | None = None
    line: str = ""
    asks: bool = False
    details: Details | None = None


def draw(data: Snapshot, view: View, width: int, height: int, now: float) -> Group:
    """Draw the whole screen. `now` is the time on the monotonic clock."""
    show_title = has_footer(data, width, height, now) or not view.line
    parts: list[RenderableType] = [_title(data, view, width, now) if show_title else _line(view, width)]
    if error := _error(data, now):
        parts.append(Text(ellipsize_middle(error, width), style="bold red"))
    if data.stats is None:
        parts.append(Text("" if data.error else "loading …", style="dim"))
    else:
        parts.append(_numbers(data, data.stats, width, view.selected is None))
    if data.nodes:
        parts.append(_nodes(data.nodes, width, data.knows_nodes(now)))
    if data.hub:
        parts.append(Text(ellipsize_middle(data.hub, width), style="dim"))
    lines = max(1, height - _fixed_lines(data, width, now))
    if view.details is None:
        title = f"groups by {'age' if view.order == 'oldest' else view.order}"
        if data.stats is not None and len(data.groups) == MAX_GROUPS < data.stats.groups:
            title += f", the first {MAX_GROUPS} of {data.stats.groups:,}"
        parts.append(Rule(title, style="dim", align="left"))
        parts.append(_groups(data.groups, view, lines, width))
    else:
        parts.append(_Cropped(view.details(width), lines + 2))
    parts.append(_footer(view, width))
    return Group(*parts)


class _Cropped:
    """The first lines of something long."""

    def __init__(self, content: RenderableType, lines: int) -> None:
        self._content = content
        self._lines = lines

    def __rich_console__(self, console: Console, options: ConsoleOptions) -> RenderResult:
        for line in console.render_lines(self._content, options)[: self._lines]:
            yield from (*line, Segment.line())


def has_footer(data: Snapshot, width: int, height: int, now: float) -> bool:
    """Return True if the screen is large enough to show the footer, which has the keys and questions."""
    return width >= MIN_WIDTH and height > _fixed_lines(data, width, now)


def _fixed_lines(data: Snapshot, width: int, now: float) -> int:
    """Return the number of lines without the rows of the groups."""
    nodes = len(data.nodes)
    return 12 + 2 * (width <= NUMBERS_WIDTH) + bool(_error(data, now)) + bool(data.hub) + nodes + bool(nodes)


def _title(data: Snapshot, view: View, width: int, now: float) -> Text:
    every = f"every {_seconds(data.every)}"
    old = f"as of {_seconds(now - data.at)} ago, " if data.is_old(now) else ""
    right = len(old) + len(every)
    title = ellipsize_middle(escape_control_characters(view.title), max(10, width - right - 2))
    blanks = " " * max(1, width - cell_len(title) - right)
    return Text.assemble((title, "bold"), blanks, (old, "bold yellow"), (every, "dim"))


def _seconds(seconds: float) -> str:
    """Return a duration without needless digits."""
    if seconds >= MINUTE:
        return age(seconds)
    return f"{seconds:.0f} s" if seconds >= 10 else f"{round(seconds, 1):g} s"


def _error(data: Snapshot, now: float) -> str:
    if data.error:
        duration = f" for {age(now - data.at)}" if data.stats is not None else ""
        return f"no answer{duration}: {escape_control_characters(data.error)}"
    if data.nodes_error:
        return f"nodes: {escape_control_characters(data.nodes_error)}"
    causes = ["messages are ready, but none is running and no worker reports"] if data.is_stalled else []
    if data.paused_subscriptions:
        causes.append(f"paused subscriptions: {escape_control_characters(', '.join(data.paused_subscriptions))}")
    return "; ".join(causes)


def _numbers(data: Snapshot, stats: Stats, width: int, shows_dead: bool) -> Table:
    """Make the table of states and rates. The rates are on the right if there is room, otherwise below.

    `shows_dead` means that Enter shows the dead letters.
    """
    rows: list[list[str | Text]] = []
    for name, number, note, color in (
        ("messages", stats.messages, f"in {stats.groups:,} groups", ""),
        ("ready", stats.ready, _oldest(stats.oldest_ready_age), ""),
        ("running", stats.running, _oldest(stats.oldest_running_age), ""),
        ("retrying", stats.retrying, f"{stats.sleeping:,} sleeping" if stats.sleeping else "", ""),
        ("delayed", stats.delayed, "", ""),
        ("paused groups", stats.paused, "the queue is paused" if stats.queue_paused else "", "magenta"),
        ("dead", stats.dead, "press enter" if stats.dead and shows_dead else "", "bold red"),
    ):
        style = color if number or note else ""
        rows.append([Text(name, style), Text(f"{number:,}", style or "bold"), Text(note, style or "dim")])
    room = min(30, width - NUMBERS_WIDTH)
    for n, name in enumerate(("published", "done")):
        values = [pair[n] for pair in data.history]
        rate = f"{amount(values[-1])}/s" if values else "…"
        bars = sparkline(values, room if room > 0 else width // 3)
        row: list[str | Text] = [name, Text(rate, "bold cyan"), Text(bars, "cyan")]
        if room > 0:
            rows[n] += row
        else:
            rows.append(row)
    table = Table.grid(padding=(0, 2, 0, 0))
    for n in range(len(rows[0])):
        table.add_column(justify="right" if n % 3 == 1 else "left", no_wrap=True)
    for row in rows:
        table.add_row(*row)
    return table


def _oldest(seconds: float | None) -> str:
    return "" if seconds is None else f"oldest {age(seconds)}"


def sparkline(values: Sequence[float], width: int) -> str:
    """Return the last values as a row of bars."""
    last = list(values)[-width:]
    highest = max(last, default=0)
    if not highest:
        return ""
    return "".join(BARS[round(value / highest * (len(BARS) - 1))] for value in last)


def _nodes(nodes: Sequence[NodeState], width: int, is_known: bool) -> Table:
    columns = (Column("node"), Column("role"), Column("index", right=True), Column("address", narrow="cut"))
    rows: list[list[str | Text]] = []
    follower = ("follower", "") if any(node.leads for node in nodes) else ("no leader", "yellow")
    for node in nodes:
        role, style = ("leader", "bold green") if node.leads else follower
        if not is_known:
            role, style = "unknown", "yellow"
        elif node.error:
            role, style = "down", "bold red"
        applied = "" if node.applied < 0 or not is_known else str(node.applied)
        rows.append([node.node, Text(role, style), applied, (node.error if is_known else "") or node.address or ""])
    return make_table(columns, rows, width)


def _groups(groups: Sequence[GroupInfo], view: View, lines: int, width: int) -> Table | Text:
    if not groups:
        return Text("none", style="dim")
    columns = (Column("  group", narrow="middle"), *COLUMNS[1:5], Column("blocked (UTC)", narrow="middle"))
    # Scroll so that the selected group stays visible.
    index = next((n for n, group in enumerate(groups) if group.group_id == view.selected), 0)
    start = max(0, min(index - lines // 2, len(groups) - lines))
    rows = []
    for group in groups[start : start + lines]:
        is_selected = group.group_id == view.selected
        name, *others, blocked = row_of(COLUMNS, group)
        row = (f"{'>' if is_selected else ' '} {name}", *others[:4], blocked)
        style = "reverse" if is_selected else STYLES.get(group.state, "")
        rows.append([Text(cell, style if is_selected or n == 1 else "") for n, cell in enumerate(row)])
    shown = len(columns) if width >= ALL_COLUMNS_WIDTH else FIRST_COLUMNS
    return make_table(columns[:shown], [row[:shown] for row in rows], width)


def _footer(view: View, width: int) -> Text:
    keys = Text(KEYS if view.selected is None else GROUP_KEYS, style="dim")
    keys.truncate(width, overflow="ellipsis")
    line = _line(view, width)
    return Text.assemble(line, "\n", keys) if line else keys


def _line(view: View, width: int) -> Text:
    """Return the question or result, or else the selected group. A cut name leaves the y/n at the end visible."""
    text = view.line or ("" if view.selected is None else f"group {view.selected}")
    return Text(ellipsize_middle(escape_control_characters(text), width), style="bold yellow" if view.asks else "")
