"""Scenarios of the pipeline model with a slow or faulty link.

`python -m tests.model.link 0:100` plays these seeds. With a single seed, it also prints requests and calls.
"""

from __future__ import annotations

import random
import sys
from dataclasses import dataclass

from tests.model.link_faults import ENDLESS, MOVED, RANDOM_FAULTS, REPEATED, STOPPED
from tests.model.link_programs import CALLS, DOWNLOADS, UPLOADS, LinkPrograms
from tests.model.pipeline import Scenario, main
from tests.support.virtual_link import FAST, LinkNetwork

MEGABIT = 125_000
# A client that cannot see its upload assumes this rate.
HIDDEN_RATE = 100_000


@dataclass
class LinkScenario(Scenario):
    """The settings of one run. Rates are in bytes a second."""

    network_class = LinkNetwork
    producers_class = LinkPrograms
    # A request may take an hour.
    max_seconds = 4000

    program: str = "over_link"
    count: int = 4
    max_batch: int = 1000
    call: str = "publishes"  # One of CALLS, "connect", or "peeks" for one read on each idle connection.
    pause: float = 0.0  # Between two publishes.
    url: str = "leader"  # The nodes in the URL: "leader", "follower" or "all".
    idle: int = 0  # Connections in the pool.
    up: int = FAST
    down: int = FAST
    hidden: bool = False  # A tunnel takes each upload at once.
    fault: str = ""  # A key of FAULTS.
    fault_at: float = 0.0  # After the call has begun.
    seconds: float = 0.0  # For which the fault leaves no way to a leader.

    @property
    def transfer(self):
        """The seconds that the events need to cross the link."""
        return self.count * self.size / (self.up if self.call in UPLOADS else self.down)

    @property
    def is_blind(self):
        """True if the client cannot tell an upload from silence. Its errors must still be true."""
        is_long = self.call != "publish_many" and self.transfer > 0.6 * self.timeout
        return self.hidden and self.call in UPLOADS and (is_long or (self.up < HIDDEN_RATE and self.transfer > 1))

    @property
    def may_fail(self):
        """True if the timeout leaves too little time for the call."""
        # The time of a visible upload does not count. A fault can make a transfer start again.
        transfer = self.transfer * (self.hidden or self.call in DOWNLOADS)
        if self.fault:
            return self.is_blind or self.fault in ENDLESS or self.seconds + 2 * transfer > 0.3 * self.timeout
        return self.is_blind or (self.call in DOWNLOADS and transfer > 0.85 * self.timeout)


def random_scenario(seed):
    dice = random.Random(f"link {seed}")
    pick, rates = dice.choice, (MEGABIT // 4, MEGABIT, MEGABIT, 8 * MEGABIT, FAST)
    fault = pick(list(RANDOM_FAULTS)) if dice.random() < 0.6 else ""
    return LinkScenario(
        seed=seed,
        call=pick(CALLS),
        count=dice.randint(1, 16),
        size=pick((0, 0, 3000, 50_000) if fault else (3000, 20_000, 50_000)),
        pause=pick((0, 0.02, 0.3)),
        max_batch=pick((3, 1000, 1000)),
        discover=pick((False, True)),
        url="follower" if fault in REPEATED else pick(("leader", "follower", "all")),
        warm_up=pick((0, 3)),
        idle=pick((0, 3, 17)),
        round_trip=pick((0.001, 0.02, 0.08, 0.15)),
        jitter=pick((0, 0.1, 0.5)),
        up=pick(rates),
        down=pick(rates),
        hidden=dice.random() < 0.3,
        fault=fault,
        fault_at=pick((0, dice.uniform(0, 0.5))),
        seconds=pick((0.1, 2, 15)) if fault in MOVED | STOPPED | REPEATED else 0,
    )


if __name__ == "__main__":
    sys.exit(main(sys.argv[1], random_scenario))
