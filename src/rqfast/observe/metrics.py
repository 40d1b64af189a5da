"""The messages of a queue by state."""

from __future__ import annotations

from .. import old_forms
from ..messages import Stats


def count_by_state(stats: Stats, *, old: bool = False) -> dict[str, int]:
    """Return the number of messages in each state. "waiting" are those behind another one or in a paused group."""
    names = old_forms.STATES.values() if old else ("ready", "running", "retrying")
    known = {name: getattr(stats, name) for name in (*names, "delayed")}
    return {**known, "waiting": max(0, stats.messages - sum(known.values()))}
