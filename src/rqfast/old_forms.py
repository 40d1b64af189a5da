"""The names and forms of earlier releases. They are never removed. docs/reference/older-releases.md lists them."""

from __future__ import annotations

import os
from abc import ABCMeta
from collections.abc import Mapping, Sequence
from dataclasses import MISSING, asdict, fields
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

K = TypeVar("K", bound=type[Any])

# Chooses the first release's form where two releases contradict each other. It shapes classes, so it is read once.
ENABLED: bool = os.environ.get("RQFAST_OLD_FORMS", "").strip().lower() in ("1", "true", "yes", "on")

# Each maps today's name to the old one.
STATES = {"ready": "claimable", "running": "in_work", "retrying": "parked"}
AGES = {"oldest_ready_age": "oldest_claimable_age", "oldest_running_age": "oldest_in_work_age"}
MEASUREMENTS = {
    "publish, 1 caller": "publish, one after the other",
    "claim and ack, 1 worker": "claim and ack, one worker",
}

_CURRENT_STATES = {old: new for new, old in STATES.items()}
_TRANSPORT_METHODS = (
    "publish", "publish_to", "publish_soon", "flush", "publish_many", "claim", "claim_many", "claim_run", "ack", "nack",
    "defer", "extend", "dead_letter", "ack_many", "nack_many", "defer_many", "extend_many", "dead_letter_many", "stats",
    "groups", "queues", "peek", "delete", "release", "pause", "resume", "purge", "dead_letters", "redrive",
    "drop_dead_letters", "close",
)  # fmt: skip


def spelled(name: str, old_names: Mapping[str, str]) -> str:
    """Return the name to use in an output that has room for only one."""
    return old_names.get(name, name) if ENABLED else name


def current_state(state: Any) -> Any:
    """Return today's word for an old state, and any other value unchanged."""
    if not isinstance(state, str):
        return state
    text = str.__str__(state)
    return _CURRENT_STATES.get(text, text)


class State(str):
    """The state of a group. It equals both its old and its current word."""

    __slots__ = ()

    def __eq__(self, other: object) -> bool:
        return bool(current_state(self) == current_state(other))

    def __ne__(self, other: object) -> bool:
        return not self == other

    def __hash__(self) -> int:
        return str.__hash__(self)

    def __reduce__(self) -> tuple[Any, ...]:
        # Pickles and `asdict` get a plain string, which every serializer and every release accepts.
        return str, (str(self),)

    @property
    def current(self) -> str:
        """Today's word."""
        return str(current_state(self))


def required() -> Any:
    """Mark a dataclass field as not given. Use it as the factory of a field that an old signature lacks."""
    return MISSING


def check_required(value: Any, *names: str) -> None:
    """Raise TypeError if one of these fields was not given."""
    for name in names:
        if getattr(value, name) is MISSING:
            raise TypeError(f"{type(value).__name__}() is missing the argument {name!r}")


def complete_stats(stats: Any) -> None:
    """Fill each pair of an old and a new field from the one that was given."""
    for pair in (STATES | AGES).items():
        first, second = reversed(pair) if ENABLED else pair
        if getattr(stats, first) is MISSING:
            object.__setattr__(stats, first, getattr(stats, second))
        elif getattr(stats, second) is MISSING or "in_work" not in pair:  # `in_work` is a figure of its own.
            object.__setattr__(stats, second, getattr(stats, first))
    check_required(stats, *(one.name for one in fields(stats)))


def complete_dead_letter(letter: Any) -> None:
    """Move arguments that were passed in the old order: reason, error, died_at."""
    if letter.died_at is MISSING and isinstance(letter.reason, int | float):
        object.__setattr__(letter, "died_at", letter.reason)
        object.__setattr__(letter, "reason", MISSING)
    if letter.reason is MISSING:
        object.__setattr__(letter, "reason", letter.key)
        object.__setattr__(letter, "key", None)
    check_required(letter, "died_at")


def matches_old_dead_letters(kind: K) -> K:
    """Give positional `case` patterns the old order if the switch is on."""
    if ENABLED:
        kind.__match_args__ = (*kind.__match_args__[:8], "reason", "error", "died_at")  # type: ignore[misc]
    return kind


def restore_fields(value: Any, state: Any) -> None:
    """Set the fields of an unpickled dataclass. Those that are newer than the pickle get their defaults."""
    if isinstance(state, list):  # A frozen class pickles its values in order, so new fields must come last.
        state = dict(zip((one.name for one in fields(value)), state, strict=False))
    elif isinstance(state, tuple):
        state = (state[0] or {}) | state[1]
    defaults = {
        one.name: one.default if one.default_factory is MISSING else one.default_factory()
        for one in fields(value)
        if one.name not in state
    }
    for name, item in (defaults | state).items():
        object.__setattr__(value, name, item)
    if type(value).__module__.startswith("rqfast.") and hasattr(value, "__post_init__"):
        value.__post_init__()


def loads_old_pickles(kind: K) -> K:
    """Let a dataclass load pickles from before its newest fields."""
    kind.__setstate__ = restore_fields
    return kind


if TYPE_CHECKING:
    _ProtocolType = ABCMeta
else:
    _ProtocolType = type(Protocol)  # A user's class may derive from a transport and from a protocol.


class TransportType(_ProtocolType):
    """The metaclass of `Transport` and `AsyncTransport`, which were runtime protocols."""

    def __instancecheck__(cls, instance: Any) -> bool:
        return is_real(instance, cls) or _has_methods(cls, instance, type(instance))

    def __subclasscheck__(cls, subclass: type) -> bool:
        return type.__subclasscheck__(cls, subclass) or _has_methods(cls, subclass, subclass)


def _has_methods(protocol: type, candidate: Any, kind: type) -> bool:
    if isinstance(protocol.__base__, TransportType) or kind.__module__.startswith("rqfast."):
        return False
    context = ("__aenter__", "__aexit__") if hasattr(protocol, "__aenter__") else ("__enter__", "__exit__")
    return all(getattr(candidate, name, None) is not None for name in (*context, *_TRANSPORT_METHODS))


def is_real(value: object, kind: type) -> bool:
    """Return True if the value derives from this transport class. Having its methods is not enough."""
    return type.__instancecheck__(kind, value)


class OldWorker:
    """The old members of `Worker`."""

    @property
    def reached(self: Any) -> bool:
        """The same as `connected`."""
        return bool(self.connected)


class OldSubscription:
    """The old members of `Subscription`."""

    @property
    def where(self: Any) -> str:
        """The same as `description`."""
        return str(self.description)


class OldAck:
    """The old members of `Ack`."""

    @property
    def is_plain(self: Any) -> bool:
        """Whether nothing else is committed with it."""
        return not self.publish and not self.with_statements


class OldContext:
    """The old members of `Context`."""

    __slots__ = ()

    @property
    def collected(self: Any) -> tuple[Sequence[Any], Sequence[Any]]:
        """The messages and statements that will be committed with the acknowledgement."""
        return self._delivery.progress.publish or (), self._delivery.progress.statements or ()

    def forget_collected(self: Any) -> None:
        """Discard these messages and statements."""
        self._delivery.progress.publish, self._delivery.progress.statements = [], []


def soak_keys(result: Any, missing: Sequence[str]) -> dict[str, Any]:
    """Return the old keys of soak.json, with their old shapes."""
    shown = {one.name: getattr(result.coverage, one.name) for one in fields(result.coverage)}
    shown["unknown"] = {name: asdict(one) | {"untold": one.undetermined} for name, one in shown["unknown"].items()}
    pauses = [
        {"kind": stall.fault.kind, "election": stall.fault.election, "seconds": stall.seconds, "call": stall.name}
        for stall in result.stalls
    ]
    return {"short": missing, "shown": shown, "pauses": pauses}
