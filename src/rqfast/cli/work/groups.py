"""Read all groups of a queue, page by page."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from ...messages import GroupInfo
from ...transport.sync import Transport

PAGE = 10_000


def all_groups(transport: Transport[Any], state: str | None) -> Iterator[GroupInfo]:
    """Yield the groups in this state. None means all groups."""
    page = transport.groups(state=state, order="name", limit=PAGE)
    while page:
        yield from page
        page = transport.groups(state=state, order="name", limit=PAGE, after=page[-1]) if len(page) == PAGE else []
