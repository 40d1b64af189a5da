"""Steps of a test as values with a short repr. A counter-example is a list of these."""

from __future__ import annotations

from dataclasses import dataclass, fields
from typing import Final

GROUPS: Final = ("a", "b", "ab", "d'x", "a\u00e9", "f")
PRIORITIES: Final = (0, 0, 1, 2, 3, 4)
MIN_PRIORITIES: Final = (0, 0, 0, 2, 1, 3, 4)
DEDUP_IDS: Final = ("id-1", "id-2", "id-3")
KEYS: Final = ("k-1", "k-2")
VISIBILITIES: Final = (30.0, 5.0, 1.0)
LIMITS: Final = (1, 1, 2, 10)
# The (limit, runs, depth) of a worker's claim.
SHARES: Final = ((10, 3, 10), (10, 2, 3), (5, 2, 5), (4, 6, 2), (6, 1, 4), (3, 2, 1))
WORKERS: Final = ("w1", "w2")
# How far a client's clock may be behind the others.
BEHIND: Final = (0.0, 0.0, 0.0, 5.0, 3600.0)
PAUSES: Final = (0.0, 0.0, 0.0, 0.25, 1.0, 3.0, 10.0, 60.0)

ANSWERED: Final = "answered"
REPLY_LOST: Final = "reply lost"
GIVEN_UP: Final = "given up"
# The process dies between two statements, and another one repeats the request.
CRASHED: Final = "crashed"
FATES: Final = (ANSWERED, ANSWERED, ANSWERED, REPLY_LOST, ANSWERED, CRASHED, GIVEN_UP)


class Short:
    """Prints only fields that differ from their defaults."""

    def __repr__(self) -> str:
        own = [
            (one.name, getattr(self, one.name))
            for one in fields(self)  # type: ignore[arg-type]
            if getattr(self, one.name) != one.default
        ]
        return f"{type(self).__name__}({', '.join(f'{name}={value!r}' for name, value in own)})"


@dataclass(frozen=True, repr=False)
class Pub(Short):
    """Publish a message with a unique event."""

    group: str = "a"
    priority: int = 0
    rank: int = 0
    delay: float = 0.0
    dedup: str | None = None
    headers: str | None = None
    key: str | None = None
    if_waiting: int = 0
    expires: float | None = None


@dataclass(frozen=True, repr=False)
class Done(Short):
    """Settle a lease. 0 is the newest in hand, -1 the one that was settled last.

    With a `count`, one call settles this lease and older ones.
    """

    lease: int = 0
    how: str = "ack"
    argument: float | str = 0.0
    count: int = 1
    uncounted: bool = False


@dataclass(frozen=True, repr=False)
class Only(Short):
    """The groups of a claim: a list, a prefix, or all."""

    groups: tuple[str, ...] | None = None
    prefix: str | None = None

    def includes(self, group: str) -> bool:
        """Return True if the filter includes this group."""
        return group in self.groups if self.groups is not None else group.startswith(self.prefix or "")


EVERY: Final = Only()


@dataclass(frozen=True, repr=False)
class Bound(Short):
    """Acknowledge leases, publish messages and run a user statement in one transaction.

    With a `count` of 0, publish one message with a statement. If `how` is "dead", move one message to the dead letters.
    """

    lease: int = 0
    count: int = 1
    publish: tuple[Pub, ...] = ()
    writes: bool = False
    how: str = "ack"


@dataclass(frozen=True, repr=False)
class Save(Short):
    """Save a step of a message and extend its lease, or let its handler sleep."""

    lease: int = 0
    sleeps: bool = False


@dataclass(frozen=True, repr=False)
class Take(Short):
    """Claim messages or a run. `ack` is a lease to acknowledge in the same transaction, see `Done.lease`.

    With `runs`, a worker claims the runs of that many groups. They share `limit`, with at most `depth` for each.
    """

    limit: int = 1
    visibility: float = 30.0
    min_priority: int = 0
    worker: str = "w1"
    ack: int | None = None
    run: bool = False
    only: Only = EVERY
    runs: int = 0
    depth: int = 0


@dataclass(frozen=True, repr=False)
class Op(Short):
    """Run an admin operation. `pick` is the index of the first message or dead letter that it takes, or of the key.

    `step` is the number of messages in a transaction. It is small here, so that there are several steps.
    """

    kind: str = "pause"
    group: str = "a"
    pick: int = 0
    limit: int | None = None
    step: int = 2


Plan = Pub | Done | Bound | Save | Take | Op


@dataclass(frozen=True, repr=False)
class Send(Short):
    """Send the calls on this client. `fate` is what happens to the request, `behind` and `after` are seconds."""

    client: str = "A"
    fate: str = ANSWERED
    behind: float = 0.0
    tidy: int | None = None
    after: float = 0.0


OPERATIONS: Final = (
    Op("pause"),
    Op("resume"),
    Op("resume"),
    Op("pause_queue"),
    Op("resume_queue"),
    Op("resume_queue"),
    Op("resume_queue"),
    Op("release"),
    Op("release"),
    Op("delete", pick=0),
    Op("delete", pick=2),
    Op("purge", step=1),
    Op("purge"),
    Op("purge_queue"),
    Op("redrive"),
    Op("redrive", limit=3),
    Op("redrive_group", step=1),
    Op("redrive_seqs", pick=1),
    Op("redrive_seqs", pick=0, limit=1),
    Op("drop", pick=3),
    Op("dead_letter", pick=1),
)

# Operations on schedules and other timers, by their weights.
TIMING: Final = {
    "schedule": 4, "run_timers": 8, "run_schedule": 1, "pause_schedule": 1, "resume_schedule": 2, "unschedule": 1,
}  # fmt: skip

# Only for histories with keys.
CANCEL: Final = (Op("cancel", pick=0), Op("cancel", pick=1, step=1))

# (rank, delay, headers). Most messages have none.
EXTRAS: Final[tuple[tuple[int, float, str | None], ...]] = (
    (0, 0.0, None),
    (0, 0.0, None),
    (0, 0.0, None),
    (0, 0.0, '{"h":1}'),
    (1, 0.0, None),
    (0, 2.0, None),
    (0, 30.0, None),
    (-1, 0.0, None),
    (-1, 0.0, None),
    (-1, 30.0, None),
    (-1, 2.0, None),
)
SETTLEMENTS: Final[tuple[tuple[str, float | str], ...]] = (
    ("ack", 0.0),
    ("ack", 0.0),
    ("ack", 0.0),
    ("nack", 0.0),
    ("park", 1.0),
    ("park", 5.0),
    ("park", 60.0),
    ("defer", 0.0),
    ("defer", 5.0),
    ("defer", 60.0),
    ("extend", 1.0),
    ("extend", 30.0),
    ("extend", 30.0),
    ("dead", "it cannot be done"),
    ("give back", 0.0),
)
# For histories with many rare events: expired leases that are extended or deferred late.
RARE_EXTRAS: Final = EXTRAS[-6:]
RARE_SETTLEMENTS: Final[tuple[tuple[str, float | str], ...]] = (
    ("extend", 1.0),
    ("extend", 30.0),
    ("ack", 0.0),
    ("defer", 5.0),
)

# How many leases one call settles.
COUNTS: Final = (1, 1, 1, 3, 8)

# Which lease to settle: mostly a new one, sometimes one that is already settled.
WHICH: Final = (0, 0, 1, 2, 3, 5, -1, -1, -3)

# Claim filters.
SOME: Final = (Only(("a",)), Only(("b", "ab", "none")), Only(prefix="a"), Only(prefix="d'"), Only(("f", "a", "d'x")))
