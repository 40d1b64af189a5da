"""The checks of a queue's tables, and the problems that they report. Their SQL is in `verify.sql`."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from .report import Finding

BACKUP = "restore the database from a backup"


@dataclass(frozen=True, slots=True)
class Check:
    """A check. Its statement returns one row for each problem: a subject and two values.

    Attributes:
        name: The name of the statement.
        kind: What the subject is.
        text: Describes the problem, with the values {a} and {b}.
        repairs: The statements that repair it. They run until no problem is left. Empty if `--repair` cannot fix it.
        done: Describes the repair, with {n} for the number of groups, such as "2 groups".
        advice: What the user can do if `--repair` cannot fix it.
    """

    name: str
    kind: str
    text: str
    repairs: tuple[str, ...] = ()
    done: str = ""
    advice: str = BACKUP


CHECKS = (
    Check("state_row", "table", "the state table must have 1 row, but has {a}"),
    Check("state_value", "table", "the state table has an invalid time ({a}), turn ({b}) or pause"),
    Check(
        "state_removing", "table", "the state table is marked as if a deletion were running", ("mend_state_removing",),
        "removed the mark of a running request",
    ),
    Check(
        "state_timer", "table", "the next timer is at {a}, but one is due at {b}, so it would be late",
        ("mend_state_timer",), "corrected the time of the next timer",
    ),
    Check(
        "place_missing", "message", "has no place in the order of group {a}, so it cannot be claimed",
        ("mend_place_missing", "mend_group_missing", "mend_group_head"), "gave each message its place",
    ),
    Check(
        "place_stray", "message", "is not in group {a}, but has a place there", ("mend_place_stray", "mend_group_head"),
        "deleted the places without a message",
    ),
    Check(
        "group_missing", "group", "has {a} messages, starting with message {b}, but no row, so they cannot be claimed",
        ("mend_group_missing", "mend_group_head"), "restored the rows of {n}",
    ),
    Check(
        "group_empty", "group", "has a row but no messages", ("mend_group_empty",),
        "deleted the rows of {n} without messages",
    ),
    Check(
        "group_late", "group", "is blocked until {a}, but should be claimable from {b} (0 means now)",
        ("mend_group_late",), "corrected until when {n} must wait",
    ),
    Check(
        "group_waits", "group", "waits for the limit of {a!r}, which lets no group continue", ("mend_group_waits",),
        "let {n} continue",
    ),
    Check(
        "group_priority", "group", "has the priority {a}, which must be between 0 and 4", ("mend_group_priority",),
        "set the priority of groups that are no longer paused",
        "correct the column priority of its row in the groups table",
    ),
    Check(
        "group_turn", "group", "has the turn {a}, but the queue is only at {b}", ("mend_group_turn",),
        "moved the turn of the queue ahead of all groups",
    ),
    Check(
        "group_head", "group", "records {a} as its first message, but it is {b} or has another due time",
        ("mend_group_head",), "corrected the first message of {n}",
    ),
    Check(
        "group_lease", "group", "has a lease without a token, an end or its message ({a})", ("mend_group_lease",),
        "ended the broken lease of {n}",
    ),
    Check(
        "message_lock", "message", "of group {a} has a lock that never ends", (), "",
        "release its group or delete the message",
    ),
    Check("message_value", "message", "of group {a} has invalid attempts ({b}), or an invalid rank or due time"),
    Check(
        "notes_left", "message", "has notes of its attempts or its expiry, but does not exist", ("mend_notes_left",),
        "deleted the notes of messages that do not exist",
    ),
    Check(
        "dead_again", "dead letter", "of group {a} is also a message of group {b}", (), "",
        "drop the dead letter or delete the message",
    ),
    Check(
        "dead_priority", "dead letter", "of group {a} has the priority {b}, which must be between 0 and 4", (), "",
        "correct the column priority of its row in the table of dead letters",
    ),
    Check(
        "lane_number", "lane", "has the invalid number {a}", (), "",
        "stop the process that uses this lane, then delete the row",
    ),
    Check(
        "dedup_seq", "deduplication id", "belongs to message {a}, which does not exist or has another id", (), "",
        "delete the row, so that the id can be published again",
    ),
    Check(
        "steps_left", "message", "has {a} saved steps, but does not exist", ("mend_steps_left",),
        "deleted the steps of messages that do not exist",
    ),
    Check(
        "sequence", "table", "the last id is recorded as {a}, but {b} is in use, so the next publish would fail",
        ("mend_sequence", "mend_sequence_row"), "corrected the last id",
    ),
)  # fmt: skip


def finding(check: Check, queue: str, rows: Sequence[Sequence[Any]], count: int) -> Finding:
    """Describe the problems that a check has found. Only the first one is described in detail."""
    _, subject, a, b = rows[0]
    text = check.text.format(a=_short(a), b=_short(b))
    if check.kind != "table":
        text = f"{check.kind} {subject!r} {text}"
    if count > 1:
        text += f"; {count:,} {check.kind}s have this problem"
    # The next message of a group corrects a negative priority. Other wrong priorities cannot be derived.
    is_lost = check.name == "group_priority" and any(row[2] != -1 for row in rows)
    can_repair = bool(check.repairs) and not is_lost
    if not can_repair:
        text += f"; {check.advice}"
    return Finding(queue, check.name, str(subject), count, text, can_repair)


def _short(value: Any) -> str:
    return repr(value) if isinstance(value, str) and not value.isascii() else str(value)
