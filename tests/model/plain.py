"""The publishers of harel next to rqfast. They use their own statements, which tests/reference checks."""

from typing import TYPE_CHECKING

from bench.reference import Event, statements
from rqfast.sql import Statements, harel

if TYPE_CHECKING:
    from .world import World

OBJECTS = ("messages_stub", "groups_stub", "harel_publish", "harel_group")


def harel_objects(of: Statements) -> dict[str, str]:
    """Return what the default queue needs for these publishers. It stays with `of`, so that a mutant can change it."""
    return vars(of).setdefault("harel", {name: harel.statements(None, name)[0][0] for name in OBJECTS})


class PlainSide:
    """The publishers of harel on the default queue."""

    def __init__(self, world: World) -> None:
        self._world = world
        self._is_allowed = False

    def publish(self, group: str, priority: int) -> None:
        """Publish a message. It must get the same place and the same turn as one of rqfast."""
        world = self._world
        if not self._is_allowed:
            world.store.transaction([[text] for text in harel_objects(world.statements).values()])
            self._is_allowed = True
        event = Event(world.new_event()).model_dump_json()
        world.store.transaction(statements.publish(group, event, priority))
        world.oracle.plain_publish(group, event, priority)
        world.counts["plain publish"] += 1
        world.tell(f"#   plain publish {world.oracle.last_seq} to {group!r}")
