"""What a run does.

The groups are `g0`, `g1` and so on. The constants below give some of them limits, and choose the prefixes of claims.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from .errors import SoakError

if TYPE_CHECKING:
    from .flights import MessageFile

MAX_PROCESSES = 64

# A soak limits the groups whose names begin with this: how many run at once, and how many are claimed in some seconds.
LIMITED_PREFIX = "g7"
MAX_RUNNING = 4
MAX_RATE = (100, 1.0)
# Together, they get at most as many messages as this many other groups. More would fill the backlog and stop the
# publishers, so that the whole soak would run at the speed of this limit.
LIMITED_SHARE = 22
# How many groups may run under each limit. Of 2,000 groups, 111 begin with g7 and 1,111 with g1.
RUNNING_LIMITS = {LIMITED_PREFIX: MAX_RUNNING, "g1": 200}
# The prefixes of claims, with weights. They are wider than a limit, the same, narrower, and outside of all limits.
CLAIM_PREFIXES = {"": 24, "g": 6, "g1": 4, "g7": 1, "g12": 2, "g71": 1, "g2": 2}
SUBSCRIBER_PREFIXES = {"": 1, "g": 1, "g1": 1}
# Every third subscriber has the default concurrency. It claims far ahead only if few of its groups have a limit.
DEFAULT_SUBSCRIBER_PREFIXES = {"": 1, "g2": 2}


@dataclass(frozen=True, slots=True)
class Plan:
    """What a run does. Most attributes are options of `rqfast soak`, with the same units.

    Attributes:
        folder: an empty folder for the journals.
        source: the messages of the demo. None for a soak, whose publishers make their own messages.
        drain: stop draining if the queue does not change for this long.
        faults: a file in which another program reports faults.
    """

    url: str = field(repr=False)
    queue: str
    folder: Path
    source: MessageFile | None = None
    minutes: float = 1.0
    publishers: int = 2
    workers: int = 4
    subscribers: int = 0
    groups: int = 100
    visibility: float = 5.0
    kill_every: float = 5.0
    batch: int = 100
    backlog: int = 2000
    timeout: float = 10.0
    drain: float = 60.0
    faults: Path | None = None
    wrong_clocks: bool = False
    seed: int = 1
    keep: bool = False
    fork_every: float = field(default=2.0, kw_only=True)
    bulk_producers: int = field(default=0, kw_only=True)

    @property
    def has_effects(self) -> bool:
        """Whether a subscriber takes runs, and so needs the table of effects."""
        return self.subscribers >= 2

    def check(self) -> None:
        """Raise SoakError if the run is impossible."""
        minimums = {"publishers": 0 if self.source else 1, "workers": 1, "subscribers": 0, "bulk_producers": 0}
        for name, least in minimums.items():
            if not least <= getattr(self, name) <= MAX_PROCESSES:
                raise SoakError(f"{name} must be between {least} and {MAX_PROCESSES}, got {getattr(self, name)}")
        if self.groups < self.publishers:
            raise SoakError(f"groups must be at least the number of publishers ({self.publishers}), got {self.groups}")
        if ":memory:" in self.url:
            raise SoakError("other processes cannot open a queue in memory; use a file or a server")
