"""Finds what an action applies to.

A queue changes while the user reads a question. So the form of the question describes what was counted, and the action
leaves everything else alone. The page stores nothing, because another process may get the answer.
"""

from __future__ import annotations

import hashlib
from base64 import urlsafe_b64encode
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from ..errors import InvalidMessage
from ..messages import GroupInfo
from ..texts.text import count, escape_control_characters
from ..texts.units import parse_rate
from ..transport.operating.admin import SORTS_LAST
from ..transport.operating.operator_api import OperatorApi
from ..transport.operating.paused_groups import PausedGroups
from ..transport.operating.subscriptions import read_subscriptions
from ..transport.sync import Transport
from .data import state_filter

PAGE = 10_000
# A form has a checksum of this many characters for each counted group, and room for this many groups.
CHECKSUM, MAX_COUNTED = 8, 120_000
# The name of a row's checkbox is this text and its id.
ROW = "row_"


@dataclass(frozen=True, slots=True)
class Filter:
    """What an action applies to. Only the fields that a form sends are set.

    Attributes:
        queue: The whole queue, not each of its groups.
        group: One group, or the dead letters of one group.
        seq: One message or dead letter.
        kind: Dead letters with this error.
        selected: The ids of the selected dead letters.
        running, rate: The values of a limit, as the user has typed them.
        counted: The checksums of the groups that the question has counted.
        up_to: The id of the last message at the time of the question.
        died_by: When the newest dead letter that the question has counted died.
    """

    queue: bool = False
    group: str | None = None
    prefix: str | None = None
    state: str | None = None
    seq: int | None = None
    kind: str | None = None
    selected: list[int] | None = None
    schedule: str | None = None
    running: int | None = None
    rate: str | None = None
    counted: str | None = None
    up_to: int | None = None
    died_by: float | None = None
    subscription: str | None = None

    @classmethod
    def of(cls, form: Mapping[str, str]) -> Filter:
        """Read the filter from the fields of a form."""
        rows = [int(name.removeprefix(ROW)) for name in form if name.startswith(ROW)]
        return cls(
            queue="queue" in form,
            group=form.get("group"),
            prefix=form.get("prefix") or None,
            state=form.get("state") or None,
            seq=_integer(form.get("seq")),
            kind=form.get("kind"),
            selected=rows if rows or "selected" in form else None,
            schedule=form.get("schedule"),
            running=_integer(form.get("running") or None),
            rate=form.get("rate", "").strip() or None,
            counted=form.get("counted"),
            up_to=_integer(form.get("up_to")),
            died_by=_time(form.get("died_by")),
            subscription=form.get("subscription"),
        )

    def __str__(self) -> str:
        if self.queue:
            return "the queue"
        parts = {
            "message": self.seq, "group": self.group, "prefix": self.prefix, "state": self.state, "error": self.kind,
            "schedule": self.schedule, "subscription": self.subscription, "running": self.running, "rate": self.rate,
            "selected": None if self.selected is None else ", ".join(map(str, self.selected)) or "none",
        }  # fmt: skip
        given = [f"{name} {value}" for name, value in parts.items() if value is not None]
        return escape_control_characters(", ".join(given) or "everything")


def _integer(text: str | None) -> int | None:
    if text is not None and abs(int(text)) > SORTS_LAST:
        raise ValueError("the number is too large")
    return None if text is None else int(text)


def _time(text: str | None) -> float | None:
    if text is not None and not 0 <= float(text) < SORTS_LAST:
        raise ValueError("the time is out of range")
    return None if text is None else float(text)


@dataclass(frozen=True, slots=True)
class Targets:
    """What matches a filter.

    Attributes:
        items: What the action gets.
        count: The number in the question.
        fields: The fields of `Filter` that keep later arrivals out.
        note: What else the user must know before the answer.
    """

    items: list[Any]
    count: int
    fields: Mapping[str, object] = field(default_factory=dict)
    note: str = ""


def groups(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find the names of groups. None stands for the whole queue."""
    if wanted.queue:
        return Targets([None], 1)
    return _counted(_groups(transport, wanted), _up_to(transport, wanted))


def resumable_groups(transport: Transport[Any], wanted: Filter) -> Targets:
    """Like `groups`, but without those that are paused only by a subscription. Resuming them would change nothing."""
    if wanted.queue:
        return groups(transport, wanted)
    found, paused = _groups(transport, wanted), PausedGroups(read_subscriptions(transport))
    staying = [group.group_id for group in found if paused.includes(group.group_id, group.priority)]
    skipped = set(staying) - OperatorApi(transport).paused_among(staying)
    note = f"{count(len(staying), 'group')} will stay paused until you resume the subscription." if staying else ""
    return _counted([group for group in found if group.group_id not in skipped], _up_to(transport, wanted), note)


def held_groups(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find groups whose first message is running, sleeping or retried later."""
    # The user who ends a retry delay does not mean to end the lease or the sleep that has followed it.
    holds = ("running", "retrying", "sleeping")
    meant = (wanted.state,) if wanted.state in holds else holds
    found = [group for group in _groups(transport, wanted) if _hold(group) in meant]
    sleeping = sum(group.sleeping for group in found)
    note = f"This ends the sleep of {count(sleeping, 'message')}. A handler then continues as if its time were over."
    return _counted(found, _up_to(transport, wanted), note if sleeping else "")


def _hold(group: GroupInfo) -> str | None:
    if group.until is None or group.state == "delayed":
        return None
    return "running" if group.worker_id or group.state == "running" else "sleeping" if group.sleeping else "retrying"


def messages(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find groups, each with the id up to which its messages are counted."""
    up_to = _up_to(transport, wanted)
    found = _counted(_groups(transport, wanted), up_to)
    number = OperatorApi(transport).count_messages(found.items, up_to)
    note = "Running messages are kept, and so are those that arrive from now on."
    return Targets([(name, up_to) for name in found.items], number, found.fields, note)


def _up_to(transport: Transport[Any], wanted: Filter) -> int:
    return OperatorApi(transport).last_seq() if wanted.up_to is None else wanted.up_to


def _counted(found: list[GroupInfo], up_to: int, note: str = "") -> Targets:
    names = [group.group_id for group in found]
    counted = "".join(map(_checksum, names)) if len(names) <= MAX_COUNTED else None
    return Targets(names, len(names), {"counted": counted, "up_to": up_to}, note)


def _checksum(name: str) -> str:
    return urlsafe_b64encode(hashlib.sha256(name.encode()).digest()).decode()[:CHECKSUM]


def _groups(transport: Transport[Any], wanted: Filter) -> list[GroupInfo]:
    if wanted.group is not None:
        found = OperatorApi(transport).group(wanted.group)
        return [] if found is None else [found]
    if wanted.counted is not None:
        counted = {wanted.counted[start : start + CHECKSUM] for start in range(0, len(wanted.counted), CHECKSUM)}
        return [group for group in _pages(transport, None, wanted.prefix) if _checksum(group.group_id) in counted]
    # If the form had no room for the groups, the age of their first message tells which ones are new.
    pages = _pages(transport, state_filter(wanted.state), wanted.prefix)
    return [group for group in pages if wanted.up_to is None or (group.head_seq or 0) <= wanted.up_to]


def _pages(transport: Transport[Any], state: str | None, prefix: str | None) -> Iterator[GroupInfo]:
    after: GroupInfo | None = None
    while True:
        page = transport.groups(state=state, prefix=prefix, order="name", limit=PAGE, after=after)
        yield from page
        if len(page) < PAGE:
            return
        after = page[-1]


def message(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find the id of one message."""
    return Targets([], 0) if wanted.seq is None else Targets([wanted.seq], 1)


def letters(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find the ids of dead letters, in their order."""
    api = OperatorApi(transport)
    chosen = wanted.selected if wanted.seq is None else [wanted.seq]
    if chosen is not None:
        seqs = sorted(letter.seq for letter in api.letters(chosen))
        return Targets(seqs, len(seqs))
    before = None if wanted.died_by is None else (wanted.died_by, SORTS_LAST)
    died = {letter.seq: letter.died_at for letter in api.summaries(wanted.group, wanted.prefix, wanted.kind, before)}
    return Targets(sorted(died), len(died), {"died_by": max(died.values(), default=None)})


def schedule(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find the name of one schedule."""
    return Targets([], 0) if wanted.schedule is None else Targets([wanted.schedule], 1)


def subscription(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find the name of one subscription. The page of one queue cannot change those that only other queues have."""
    found = [one.name for one in read_subscriptions(transport) if one.name == wanted.subscription]
    return Targets(found, len(found), note="This applies to every subscription of this name in the database.")


def old_limit(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find the arguments of `Transport.limit` that remove a limit."""
    found = [(limit.prefix, None, None) for limit in transport.limits() if limit.prefix == (wanted.prefix or "")]
    return Targets(found, len(found))


def new_limit(transport: Transport[Any], wanted: Filter) -> Targets:
    """Find the arguments of `Transport.limit` that set a limit."""
    prefix, exists = wanted.prefix or "", old_limit(transport, wanted).count
    if wanted.running is None and wanted.rate is None:
        raise InvalidMessage("a limit needs a number of running groups, a rate, or both", "running")
    if prefix.endswith("*") and not exists:
        raise InvalidMessage("enter the beginning of the names without a *", "prefix")
    try:
        rate = None if wanted.rate is None else parse_rate(wanted.rate)
    except ValueError as error:
        raise InvalidMessage(f"the rate {error}", "rate") from None
    notes = (
        "" if prefix else "It applies to all groups.",
        "It replaces the present limit." if exists else "",
        # The keyboard of a phone adds a space after a word.
        "" if prefix == prefix.strip() else "The prefix begins or ends with a space, which names must have too.",
    )
    return Targets([(prefix, wanted.running, rate)], 1, note=" ".join(filter(None, notes)))
