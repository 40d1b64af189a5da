"""Converts what the workers of versions up to 4.10 have reported. Pauses need it to find the groups of a subscription.

An old report has one text for each subscription, such as "mail (group 'a')". From version 4.1 on, it also has the exact
filters of those that serve the queue, in the same order.
"""

import ast
import hashlib
import re
from collections.abc import Collection, Iterator, Mapping
from typing import Any

import orjson

from ..sql.catalog import Rows, Tables

_LITERAL = r"""(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")"""
_SERVED = re.compile(
    rf"(?!overdue handler )(?P<name>.+?) \((?P<text>(?:every group|groups (?P<prefix>{_LITERAL})\.\."
    rf"|groups? (?P<groups>{_LITERAL}(?:, {_LITERAL})*)(?P<cut>, \.\.)?)(?P<table> of table .+)?)\)",
    re.DOTALL,
)


async def converted_reports(database: Tables, sql: Mapping[str, str], tables: Collection[str]) -> Rows:
    """Return the rows of the new table `reports`. Each old worker leaves one too, as if it had stopped."""
    reads = ["old_reports"] if "reports" in tables else []
    if "workers" in tables:
        reads.append("old_workers_with_filters" if "selections" in tables else "old_workers")
    old = [row for name in reads for row in await database.read([sql[name]])]
    latest = {}
    for seen_at, started_at, serves, filters in sorted(old, key=lambda row: row[:2]):
        subscriptions = orjson.dumps(list(_subscriptions(serves, filters)))
        digest = hashlib.sha256(subscriptions).hexdigest()[:16]
        latest[digest] = [digest, started_at, seen_at, subscriptions.decode()]
    return list(latest.values())


def _subscriptions(serves: str | None, filters: str | None) -> Iterator[dict[str, Any]]:
    exact = iter(orjson.loads(filters or "[]"))
    for found in filter(None, map(_SERVED.fullmatch, orjson.loads(serves or "[]"))):
        selection, least = None, 0
        if not found["table"] and (reported := next(exact, None)):
            groups, prefix, least = reported
            selection = {"groups": groups, "prefix": prefix}
        elif not found["table"] and not found["cut"]:
            groups = ast.literal_eval(f"[{found['groups']}]") if found["groups"] else None
            selection = {"groups": groups, "prefix": ast.literal_eval(found["prefix"] or "None")}
        yield {"name": found["name"], "description": found["text"], "selection": selection, "min_priority": least}
