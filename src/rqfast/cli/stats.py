"""`rqfast stats`: count the messages of a queue."""

from dataclasses import asdict

from ..observe.metrics import count_by_state
from ..texts.text import age, count
from .common.console import json_line, print_facts, print_text
from .common.database import open_to_read
from .common.options import Json, Queue, Url
from .common.pauses import describe_pauses


def stats(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Count the messages of a queue by state, and show how long the oldest has waited.

    The lines from ready to waiting add up to the number of messages. "ready" counts only messages that can be claimed
    now, so at most one per group. "waiting" counts messages behind another message of their group, and those in paused
    groups. A group also counts as paused if only paused subscriptions serve it.
    """
    with open_to_read(url, queue) as transport:
        found, pauses = transport.stats(), [] if json else describe_pauses(transport)
    if json:
        json_line(asdict(found))
        return
    waiting = count_by_state(found)["waiting"]
    rows = {
        "messages": f"{found.messages:,} in {count(found.groups, 'group')}",
        "ready": _with_age(found.ready, found.oldest_ready_age),
        "running": _with_age(found.running, found.oldest_running_age),
        "retrying": f"{found.retrying:,}" + (f", of which {found.sleeping:,} sleeping" if found.sleeping else ""),
        "delayed": f"{found.delayed:,}",
        "waiting": f"{waiting:,} behind another message, or paused" if waiting else "0",
        "paused": "the whole queue" if found.queue_paused else count(found.paused, "group"),
        "dead": count(found.dead, "dead letter"),
        "workers": f"{found.workers:,}" if found.workers else "0, not counting programs that call claim themselves",
        "history": "off" if found.history_seconds is None else f"kept for {age(found.history_seconds)}",
    }
    if pauses:
        rows["paused"] += f", {count(len(pauses), 'subscription')}"
    print_facts(rows)
    for line in pauses:
        print_text(line)


def _with_age(number: int, seconds: float | None) -> str:
    return f"{number:,}" if seconds is None else f"{number:,}, oldest {age(seconds)}"
