"""Finds the records in what the queries of SQLAlchemy and Django return."""

from __future__ import annotations

from collections.abc import AsyncIterable, AsyncIterator, Iterable
from functools import lru_cache
from typing import Any

from ..encoding.json_forms import is_kind, is_record
from ..encoding.object_fields import is_mapped


def prefer_async(source: Any) -> Any:
    """Hide the blocking side of a source that has both. Django refuses to run a query in an event loop."""
    if isinstance(source, AsyncIterable) and isinstance(source, Iterable) and not hasattr(source, "fetchmany"):
        return _rows(source)
    return source


async def _rows(source: AsyncIterable[Any]) -> AsyncIterator[Any]:
    async for row in source:
        yield row


def inner_records(part: Any) -> Iterable[Any] | None:
    """Return the rows of a partition, or the object in a row of `select(User)`. Return None for all else."""
    kind: Any = type(part)
    if kind is list or kind is tuple:
        return part if part and all(map(is_record, part)) else None
    if _is_row(kind) and len(part) == 1:
        (value,) = part.values() if is_kind(kind, "sqlalchemy", "RowMapping") else part
        return (value,) if is_mapped(type(value)) else None
    return None


@lru_cache(maxsize=1024)
def _is_row(kind: type) -> bool:
    return is_kind(kind, "sqlalchemy", "Row") or is_kind(kind, "sqlalchemy", "RowMapping")
