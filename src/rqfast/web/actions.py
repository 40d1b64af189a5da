"""The actions of the page. Each applies to everything that matches a filter, not only to what the page shows."""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from ..texts.text import count, describe_for_log, escape_control_characters
from ..transport.operating.subscriptions import set_paused
from ..transport.sync import Transport
from . import targets
from .targets import Filter, Targets

log: logging.Logger = logging.getLogger("rqfast.web")

# How many groups are changed in one transaction.
STEP = 500


@dataclass(frozen=True, slots=True)
class Action:
    """Something that a user can do.

    Attributes:
        verb: The text of the button.
        done: The text of the result. The braces stand for the number of things.
        noun: What is counted.
        find: Returns everything that matches the filter.
        apply: Changes that, and returns how many things were changed.
        is_final: Whether it cannot be undone.
    """

    verb: str
    done: str
    noun: str
    find: Callable[[Transport[Any], Filter], Targets]
    apply: Callable[[Transport[Any], list[Any]], int]
    is_final: bool = False

    def run(
        self, transport: Transport[Any], wanted: Filter, confirmed: int, user: str, *, place: str = ""
    ) -> str | Targets:
        """Apply the action and describe the result. If more match than the user has confirmed, only return them.

        `place` ends the log line. It names the queue if the page has several.
        """
        found = self.find(transport, wanted)
        if found.count > confirmed:
            return found
        name = escape_control_characters(user)
        try:
            done = self.apply(transport, found.items) if found.count else 0
        except Exception as error:
            cause = describe_for_log(error)
            log.warning("user %s: %s stopped early (%s)%s: %s", name, self.verb, wanted, place, cause)
            raise
        text = self.done.format("the queue" if wanted.queue else count(done, self.noun))
        log.info("user %s: %s (%s)%s", name, text, wanted, place)
        return text if done else "No row was selected" if wanted.selected == [] else "Nothing was changed"


def _together(call: Callable[[Transport[Any], Any], object]) -> Callable[[Transport[Any], list[Any]], int]:
    """Return a function that makes a call for many groups at a time. It returns how many there were."""

    def apply(transport: Transport[Any], found: list[Any]) -> int:
        if found == [None]:
            call(transport, None)
        else:
            for start in range(0, len(found), STEP):
                call(transport, found[start : start + STEP])
        return len(found)

    return apply


def _each(call: Callable[[Transport[Any], Any], int]) -> Callable[[Transport[Any], list[Any]], int]:
    """Return a function that makes a call for each thing. A call returns how many it has changed."""

    def apply(transport: Transport[Any], found: list[Any]) -> int:
        return sum(call(transport, one) for one in found)

    return apply


def _purge(transport: Transport[Any], target: tuple[str, int]) -> int:
    group, up_to = target
    return transport.purge(group, up_to=up_to)


def _limit(transport: Transport[Any], target: tuple[str, int | None, tuple[int, float] | None]) -> int:
    prefix, running, rate = target
    transport.limit(prefix, running, rate=rate)
    return 1


def _redrive(transport: Transport[Any], seqs: list[int]) -> int:
    return transport.redrive(seqs=seqs)


ACTIONS = {
    "pause": Action("Pause", "Paused {}", "group", targets.groups, _together(Transport.pause)),
    "resume": Action("Resume", "Resumed {}", "group", targets.resumable_groups, _together(Transport.resume)),
    "release": Action("Release", "Released {}", "group", targets.held_groups, _together(Transport.release)),
    "purge": Action("Delete", "Deleted {}", "message", targets.messages, _each(_purge), True),
    "delete": Action("Delete", "Deleted {}", "message", targets.message, _each(Transport.delete), True),
    "dead_letter": Action(
        "Move", "Moved {} to the dead letters", "message", targets.message, _each(Transport.move_to_dead_letters)
    ),
    "redrive": Action("Redrive", "Moved {} back to the queue", "dead letter", targets.letters, _redrive),
    "drop": Action("Delete", "Deleted {}", "dead letter", targets.letters, Transport.drop_dead_letters, True),
    "pause_schedule": Action("Pause", "Paused {}", "schedule", targets.schedule, _each(Transport.pause_schedule)),
    "resume_schedule": Action("Resume", "Resumed {}", "schedule", targets.schedule, _each(Transport.resume_schedule)),
    "run_schedule": Action("Run", "Published a run of {}", "schedule", targets.schedule, _each(Transport.run_schedule)),
    "pause_subscription": Action(
        "Pause", "Paused {}", "subscription", targets.subscription, _each(partial(set_paused, is_paused=True))
    ),
    "resume_subscription": Action(
        "Resume", "Resumed {}", "subscription", targets.subscription, _each(partial(set_paused, is_paused=False))
    ),
    "limit": Action("Set", "Set {}", "limit", targets.new_limit, _each(_limit)),
    "remove_limit": Action("Remove", "Removed {}", "limit", targets.old_limit, _each(_limit)),
}
