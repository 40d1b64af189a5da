"""The messages of a queue by state."""

from ..messages import Stats


def count_by_state(stats: Stats) -> dict[str, int]:
    """Return the number of messages in each state. "waiting" are those behind another one or in a paused group."""
    known = {name: getattr(stats, name) for name in ("ready", "running", "retrying", "delayed")}
    return {**known, "waiting": max(0, stats.messages - sum(known.values()))}
