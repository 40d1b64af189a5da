"""Decides how many groups and messages the claims of a subscription with `run=` ask for. It does no I/O."""

from __future__ import annotations

import math
from typing import Any, NamedTuple

from ..._core import AHEAD_BYTES, MAX_RUNS, Claim, Lease, event_size, one_per_run
from ...dispatch.claims.claim_size import ClaimSize

# While each group gives a batch only one message, one claim in this many asks for fewer groups. That shows whether the
# groups have longer runs by now.
TRY_EVERY = 8


class RunClaim(NamedTuple):
    """A claim of `limit` messages in all, from up to `runs` groups, with at most `depth` of each."""

    limit: int
    runs: int
    depth: int


class RunSizes:
    """The sizes of the claims of one subscription.

    A batch comes from as few groups as can fill it. That costs the database least, and leaves groups for other workers.
    """

    def __init__(self, run: int, batch: int | None, size: ClaimSize) -> None:
        self._size = size
        self._batch = batch
        self._depth = min(run, batch or run)
        self._groups = self._earlier_groups = batch or 1
        self._flat_batches = 0
        self._mean_bytes = 1.0

    def claims(self, wanted: int, is_ahead: bool) -> list[RunClaim]:
        """Return the claims for this many runs. With `batch=`, `wanted` counts messages."""
        if self._batch is None:
            return [self._claim(self._depth * min(wanted, MAX_RUNS), wanted)]
        if wanted < self._batch or is_ahead:
            return [self._claim(wanted, min(wanted, self._groups * math.ceil(wanted / self._batch)))]
        # Each free slot must get whole runs that fit into its batch.
        return [self._claim(self._batch, self._groups)] * min(wanted // self._batch, MAX_RUNS)

    def _claim(self, limit: int, runs: int) -> RunClaim:
        # The database ends the runs after AHEAD_BYTES, but it reads all `limit` events to find that out.
        limit = min(limit, self._size.limit, int(2 * AHEAD_BYTES / self._mean_bytes))
        return RunClaim(max(limit, runs), runs, self._depth)

    def on_retry(self) -> None:
        """Undo the last reduction of the groups in a claim, because a batch is retried.

        Otherwise the groups of the failed batch would no longer fit into one claim, and it would come again as two
        batches.
        """
        self._groups = max(self._groups, self._earlier_groups)

    def learn(self, claim: Claim, leases: list[Lease[Any]]) -> None:
        """Learn from the result of a claim."""
        if not leases:
            return
        self._mean_bytes = max(1.0, sum(map(event_size, leases)) / len(leases))
        if self._batch is None or claim.limit < self._batch:
            return
        groups = len(one_per_run(leases))
        share = min(self._depth, claim.limit // groups)
        if len(leases) < groups * share:
            self._groups = min(self._batch, math.ceil(claim.runs * self._batch / len(leases)))
        elif share < self._depth:
            # Each group has filled its part of the claim, so it may have more messages. Ask for fewer groups next time.
            self._flat_batches += share == 1
            if share > 1 or self._flat_batches % TRY_EVERY == 0:
                self._earlier_groups = self._groups
                self._groups = max(groups * self._batch // claim.limit // 2, math.ceil(self._batch / self._depth))
