"""Selects groups by name or prefix."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import orjson

from .._core import check_id
from ..errors import ConfigError, InvalidMessage
from .collecting import collect
from .validation import option_name

log = logging.getLogger("rqfast")

MAX_CODE_POINT = 0x10FFFF
SURROGATES = range(0xD800, 0xE000)
MAX_WARNED = 256


@dataclass(frozen=True, slots=True)
class GroupFilter:
    """Some groups, given as a list or a prefix. Without both, all groups."""

    groups: tuple[str, ...] | None = None
    prefix: str | None = None

    @classmethod
    def of(cls, group: Any, groups: Any, prefix: Any) -> GroupFilter:
        """Create a filter from the options of a subscription.

        Raises:
            ConfigError: there is more than one option, or an invalid name.
        """
        given = [
            name for name, value in (("group", group), ("groups", groups), ("prefix", prefix)) if value is not None
        ]
        if len(given) > 1:
            raise ConfigError(f"pass only one of {' and '.join(f'{name}=' for name in given)}")
        if group is not None:
            return cls(groups=(warn_of_star(option_name(group, "group"), "group"),))
        if groups is not None:
            if isinstance(groups, str) or not isinstance(groups, Iterable):
                raise ConfigError(f"groups must be a list of groups, got {type(groups).__name__}")
            try:
                groups = collect(groups, "groups")
            except InvalidMessage as error:
                raise ConfigError(str(error)) from None
            names = tuple(dict.fromkeys(option_name(one, "an item of groups") for one in groups))
            if not names:
                raise ConfigError("groups must have at least one group, got []")
            return cls(groups=tuple(warn_of_star(name, "group") for name in names))
        if prefix is not None:
            return cls(prefix=warn_of_star(option_name(prefix, "prefix")))
        return cls()

    @property
    def encoded(self) -> tuple[str, str] | None:
        """The filter in the form that the core needs."""
        if self.groups is not None:
            return "list", orjson.dumps(self.groups).decode()
        if self.prefix is not None:
            return "prefix", orjson.dumps([self.prefix, prefix_upper_bound(self.prefix)]).decode()
        return None

    def ranges(self) -> list[tuple[str, str]]:
        """Return the start and the end of each range of names that the filter selects."""
        prefix = self.prefix or ""
        return [name_range(name) for name in self.groups or ()] or [(prefix, prefix_upper_bound(prefix))]

    def includes(self, group: str) -> bool:
        """Return whether the filter selects this group."""
        if self.groups is not None:
            return group in self.groups
        return group.startswith(self.prefix or "")

    def overlaps(self, other: GroupFilter) -> bool:
        """Return whether there is a name that both filters select."""
        if self.groups is not None and other.groups is not None:
            return not set(self.groups).isdisjoint(other.groups)
        if self.groups is not None:
            return any(map(other.includes, self.groups))
        if other.groups is not None:
            return other.overlaps(self)
        return self.includes(other.prefix or "") or other.includes(self.prefix or "")

    def __str__(self) -> str:
        if self.groups is not None:
            shown = ", ".join(map(repr, self.groups[:3]))
            return f"{'group' if len(self.groups) == 1 else 'groups'} {shown}{', ..' if len(self.groups) > 3 else ''}"
        return "every group" if self.prefix is None else f"groups {self.prefix!r}.."


def warn_of_star(name: str, what: str = "prefix") -> str:
    """Return a name, with a warning if it ends like a pattern. It is no error, because groups can contain a *."""
    if name.endswith("*"):
        if what == "paused group":
            advice = "Pause each group, their subscription or the whole queue"
        elif meant := name.rstrip("*"):
            advice = f"For all groups that begin with {meant!r}, pass {meant!r} as the prefix"
        else:
            advice = "For all groups, pass ''" if what == "limit" else "For all groups, omit it"
        log.warning("* is no wildcard in the %s %r, it only matches a *. %s.", what, name, advice)
    return name


class Prefixes:
    """Validates the prefixes of one connection's calls. A loop that repeats one with a * gets a single warning."""

    def __init__(self) -> None:
        self._warn = lru_cache(MAX_WARNED)(warn_of_star)

    def check(self, prefix: Any) -> str:
        """Return the prefix as text."""
        text = check_id(prefix, "prefix")
        return self._warn(text) if text.endswith("*") else text


def name_range(name: str) -> tuple[str, str]:
    """Return the start and the end of the range that has only this name. No name contains a NUL."""
    return name, name + "\x01"


def prefix_upper_bound(prefix: str) -> str:
    """Return the smallest text that is larger than every text with this prefix. SQLite compares by code points."""
    while prefix and ord(prefix[-1]) == MAX_CODE_POINT:
        prefix = prefix[:-1]
    if not prefix:
        return chr(MAX_CODE_POINT) * 2
    following = ord(prefix[-1]) + 1
    return prefix[:-1] + chr(SURROGATES.stop if following in SURROGATES else following)
