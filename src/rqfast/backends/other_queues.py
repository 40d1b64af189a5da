"""Finds the queues that a batch publishes into besides its own."""

from __future__ import annotations

from typing import Any

from .._core import Batch


def other_queues(batch: Batch) -> set[str | None]:
    """Return their names. A batch notifies them by keys like `Backend.key`, and user tables by other keys."""
    keys: Any = batch.notifies
    return {key[-1] for key in keys if key[0] != "table"}
