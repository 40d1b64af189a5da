"""Decides from the registry of queues what opening one must do. Used by both backends."""

import uuid
from collections.abc import Iterable, Mapping

from ..errors import QueueMissing, SchemaError
from . import harel
from .catalog import Statement
from .definitions import required_names
from .names import harel_prefix
from .objects import REQUIRED, SCHEMA_VERSION
from .statements import Statements

# The version of a queue while its data moves into new tables. Other releases refuse it like any newer version.
UPGRADING = 1000


def needs_upgrade(version: int) -> bool:
    """Return True if `rqfast schema upgrade` has something to do for tables of `version`."""
    return version < SCHEMA_VERSION or version == UPGRADING


def check_version(versions: Mapping[str, int], queue: str | None) -> None:
    """Check that this rqfast can use the tables of `queue`. `versions` has the rows of `registry_read`.

    Raises:
        QueueMissing: the queue does not exist.
        SchemaError: its tables have another version.
    """
    version, title = versions.get(queue or ""), _describe_queue(queue)
    if version is None:
        if prefix := harel_prefix(queue):
            raise QueueMissing(
                f"{title} does not exist until `rqfast schema upgrade --queue {queue}` takes over the tables of harel, "
                f'or a program connects with prefix="{prefix}"'
            )
        if not versions:
            raise QueueMissing(f"{title} does not exist; this database has no queues")
        there = ", ".join(name or "(default)" for name in versions)
        raise QueueMissing(f"{title} is not in this database; queues that are: {there}")
    if version == UPGRADING:
        raise SchemaError(f"the upgrade of {title} is not finished: wait for it, or run `rqfast schema upgrade` again")
    if version < SCHEMA_VERSION:
        raise SchemaError(
            f"{title} has tables of version {version}, this rqfast needs {SCHEMA_VERSION}: stop the processes that "
            "use an older rqfast, and run `rqfast schema upgrade`"
        )
    if version > SCHEMA_VERSION:
        raise SchemaError(
            f"{title} has tables of version {version}, this rqfast knows {SCHEMA_VERSION}: "
            "upgrade rqfast in this process"
        )


def creating(statements: Statements, queue: str | None, version: int = SCHEMA_VERSION) -> list[Statement]:
    """Return the transaction that creates a queue. It fails if another process was faster, see `lost_race`."""
    first, add, *objects = statements.schema.values()
    # Only a prefix says that harel may publish to a new queue. An upgrade finds that out itself.
    stubs = harel.stubs(queue, has_publishers=True) if harel_prefix(queue) and version == SCHEMA_VERSION else []
    return [[first], [add, queue or "", version], *([text] for text in objects), *stubs]


def lost_race(error: Exception) -> bool:
    """Return True if `creating` failed because the queue exists."""
    return "UNIQUE constraint failed: rqfast_schema" in str(error)


def identifying(statements: Statements) -> list[list[object]]:
    """Return the transaction that gives a database an identity, unless it has one."""
    return [[statements.opening["identity_table"]], [statements.opening["identity_add"], uuid.uuid4().hex]]


def check_complete(statements: Statements, queue: str | None, objects: Iterable[str]) -> None:
    """Raise `SchemaError` if one of the queue's objects is not among `objects`."""
    there = set(objects)
    if missing := [name for name in required_names(statements) if name not in there]:
        lacks_table = any(one.kind == "table" and statements.names[one.name] in missing for one in REQUIRED)
        option = "" if queue is None else f" --queue {queue}"
        remedy = (
            "restore the database from a backup" if lacks_table else f"`rqfast verify --repair{option}` restores it"
        )
        raise SchemaError(f"{_describe_queue(queue)} is not complete, {', '.join(missing)} missing: {remedy}")


def _describe_queue(queue: str | None) -> str:
    return "the default queue" if queue is None else f"queue {queue!r}"
