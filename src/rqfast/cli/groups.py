"""`rqfast groups`: list the groups of a queue and what blocks them."""

from dataclasses import asdict
from typing import Annotated, Literal, TypeAlias

import typer

from ..transport.operating.admin import STATES
from .common.console import print_list, print_text
from .common.database import open_to_read
from .common.group_table import COLUMNS
from .common.options import Json, Limit, Prefix, Queue, Url
from .common.pauses import describe_pauses

Order: TypeAlias = Literal["oldest", "depth", "attempts"]


def _check_state(state: str | None) -> str | None:
    if state is not None and state not in STATES:
        raise typer.BadParameter(f"{state!r} is not one of {', '.join(map(repr, STATES))}")
    return state


def groups(
    url: Url = None,
    queue: Queue = None,
    state: Annotated[
        str | None,
        typer.Option(help="Only groups in this state.", metavar=f"<{'|'.join(STATES)}>", callback=_check_state),
    ] = None,
    order: Annotated[
        Order, typer.Option(help="Sort by the age, the number of messages, or the number of attempts.")
    ] = "oldest",
    limit: Limit = 100,
    json: Json = False,
    *,
    prefix: Prefix = None,
) -> None:
    """List the groups of a queue, with their state and what blocks them.

    Age, attempts and first id are those of the first message in the group. The priority is a filter for claims, and
    orders the groups that wait for a limit. To see the order of the messages within a group, use `rqfast peek`.
    """
    with open_to_read(url, queue) as transport:
        found = transport.groups(state=state, order=order, limit=limit, prefix=prefix or None)
        pauses = [] if json else describe_pauses(transport, None if state == "paused" else found)
    empty = f"No {f'{state} ' if state else ''}groups{' with this prefix' if prefix else ''}."
    print_list(json, found, asdict, COLUMNS, empty=empty, limit=limit)
    for line in pauses:
        print_text(line)
