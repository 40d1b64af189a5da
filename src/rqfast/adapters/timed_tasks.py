"""Keeps the order of the tasks that one group has for the same time. sql/operate/tasks.sql explains how."""

from __future__ import annotations

from functools import cache
from typing import Any

from ..sql import Statements

# The header with the time of a task, in seconds since 1970.
RUN_AFTER = "run_after"


def follow_earlier_tasks(queue: str | None, group: str, key: str, rank: int = 0) -> list[Any]:
    """Return the statement that commits with a task that has the header. `rank` is that of tasks with a delay."""
    return [_statement(queue), key, group, rank]


@cache
def _statement(queue: str | None) -> str:
    return Statements(queue).operate["task_follow"]
