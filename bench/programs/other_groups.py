"""Make a queue large: `python -m bench.programs.other_groups URL FIRST GROUPS`."""

from __future__ import annotations

import sys

import rqfast

from ..harness.events import event_of, group_name

DAY = 86_400


def main(url: str, first: int, groups: int) -> None:
    """Add groups with one delayed message each, so that no worker takes them. Their numbers begin at `first`."""
    # Sorted names fill the queue sooner. Those that a program adds later still fall between them.
    names = enumerate(sorted(map(group_name, range(first, first + groups))), first)
    with rqfast.connect(url) as queue:
        queue.publish_many(rqfast.Message(name, event_of(n), delay=DAY) for n, name in names)


if __name__ == "__main__":
    main(sys.argv[1], *map(int, sys.argv[2:]))
