"""Reads a relation of DuckDB as Arrow. Values that this would change are cast to text first."""

from __future__ import annotations

import re
from typing import Any

from .arrow_columns import read_stream
from .cutting import Pieces

# In Arrow, a large UHUGEINT becomes negative, and a time loses its offset. The first group skips quoted names.
_CHANGED = re.compile(r"""("[^"]*"|'[^']*')|\b(?:UHUGEINT|TIME WITH TIME ZONE)(?=$|[,)\[])""")


def read_relation(relation: Any) -> Pieces:
    """Yield the pieces of a `DuckDBPyRelation`."""
    kinds = list(map(str, relation.types))
    exact = [_CHANGED.sub(lambda found: found[1] or "VARCHAR", kind) for kind in kinds]
    if exact != kinds:
        values = [f"#{at + 1}" if kind == kinds[at] else f"#{at + 1}::{kind}" for at, kind in enumerate(exact)]
        names = [name.replace('"', '""') for name in relation.columns]
        relation = relation.project(",".join(map('{} AS "{}"'.format, values, names)))
    return read_stream(relation)
