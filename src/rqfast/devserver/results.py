"""Results of statements and requests, before they become JSON."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, TypeAlias


@dataclass(slots=True)
class Counts:
    """The result of a statement that was executed."""

    last_insert_id: int
    rows_affected: int
    seconds: float


@dataclass(slots=True)
class Rows:
    """The result of a query. A type is the declared one, else that of the first row's value, else ''."""

    columns: list[str] = field(default_factory=list)
    types: list[str] = field(default_factory=list)
    rows: list[tuple[Any, ...]] = field(default_factory=list)
    seconds: float = 0.0
    error: str = ""


@dataclass(slots=True)
class Failed:
    """The error of a statement that was executed."""

    error: str


Result: TypeAlias = Counts | Rows | Failed


@dataclass(slots=True)
class Answer:
    """The results of a request, or its error. `index` is the Raft entry, or 0."""

    results: list[Result] = field(default_factory=list)
    error: str = ""
    index: int = 0
    sequence: int = 0
    seconds: float = 0.0
