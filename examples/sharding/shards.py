"""Choose the cluster of each customer, and publish to it. README.md explains it."""

import functools
import hashlib
import os

import rqfast

URLS = dict(entry.split("=", 1) for entry in os.environ["SHARDS"].split())
JOINING = os.environ.get("JOINING")  # the name of a cluster while you add it
OLD = [name for name in URLS if name != JOINING]

CREATE = "CREATE TABLE IF NOT EXISTS joined(name TEXT PRIMARY KEY)"
# This does nothing until `move.py switch` inserts the row. From then on it fails, and so does its publish.
GUARD = [[CREATE], ["INSERT INTO joined SELECT name FROM joined WHERE name = ?", JOINING]]


@functools.cache
def queue(name: str) -> rqfast.Transport:
    return rqfast.connect(URLS[name], queue="shop")


def customer(group: str) -> str:
    if "/" not in group:
        raise ValueError(f"begin the group {group!r} with its customer and a slash")
    return group[: group.index("/") + 1]


def home(group: str, names=URLS) -> str:
    """Return the cluster whose name gives the largest hash together with the customer."""
    return max(names, key=lambda name: hashlib.sha256(f"{name} {customer(group)}".encode()).digest())


def publish(group: str, event, *, with_statements=(), **options) -> int:
    if home(group) == JOINING:
        try:
            return queue(home(group, OLD)).publish(group, event, with_statements=[*GUARD, *with_statements], **options)
        except rqfast.StatementError as error:
            if "joined.name" not in error.text:
                raise
    return queue(home(group)).publish(group, event, with_statements=with_statements, **options)


moved: set[str] = set()


def must_wait(group: str) -> bool:
    """Return whether the customer's old cluster may still have messages of this customer."""
    if customer(group) not in moved:
        try:
            if queue(home(group, OLD)).groups(prefix=customer(group), order="name", limit=1):
                return True
        except rqfast.RqfastError:
            return True
        moved.add(customer(group))
    return False
