"""The hypothesis machine: random steps, and the checks after each.

A failure is shrunk to a few steps. The `#` lines between them show what each request did, as far as queue and
oracle agreed.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import replace
from typing import ClassVar

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant

from rqfast.sql import Statements

from .plans import (
    BEHIND,
    COUNTS,
    DEDUP_IDS,
    EVERY,
    EXTRAS,
    FATES,
    GROUPS,
    LIMITS,
    MIN_PRIORITIES,
    OPERATIONS,
    PAUSES,
    PRIORITIES,
    SETTLEMENTS,
    SHARES,
    SOME,
    VISIBILITIES,
    WHICH,
    WORKERS,
    Bound,
    Done,
    Only,
    Op,
    Plan,
    Pub,
    Send,
    Take,
)
from .shrinking import rule
from .stores import Store
from .world import World

groups = st.sampled_from(GROUPS)
priorities = st.sampled_from(PRIORITIES)
min_priorities = st.sampled_from(MIN_PRIORITIES)
pauses = st.sampled_from(PAUSES)

# Each step draws few values, because drawing is slow.
messages = st.sampled_from(
    [
        Pub("a", priority, rank, delay, dedup, headers)
        for dedup in (None, None, None, None, *DEDUP_IDS)
        for rank, delay, headers in EXTRAS
        for priority in PRIORITIES
    ]
)
bundles = st.sampled_from(
    [
        Bound(0, count, publish, writes)
        for count in (1, 1, 2)
        for publish in ((Pub("b"),), (Pub("a", 2), Pub("b", 1, -1)), (Pub("a", dedup=DEDUP_IDS[0]),), ())
        for writes in (False, False, True)
    ]
    + [Bound(0, 0, (Pub("a", dedup=name),), True) for name in (None, *DEDUP_IDS)]
    + [Bound(writes=True, how="dead")] * 2
)
settlements = st.sampled_from([Done(0, how, argument, count) for count in COUNTS for how, argument in SETTLEMENTS])
claims = st.sampled_from(
    [
        Take(limit, visibility, min_priority, run=run, only=only)
        for run, only in (
            (False, EVERY),
            (False, EVERY),
            (True, EVERY),
            *((run, some) for run in (False, True) for some in SOME),
        )
        for min_priority in MIN_PRIORITIES
        for limit in LIMITS
        for visibility in VISIBILITIES
    ]
    + [
        Take(limit, visibility, run=True, only=only, runs=runs, depth=depth)
        for only in (EVERY, EVERY, *SOME)
        for limit, runs, depth in SHARES
        for visibility in VISIBILITIES
    ]
)
riders = st.sampled_from([(worker, ack) for ack in (None, None, None, *WHICH) for worker in WORKERS])
SENDINGS = [
    Send(client, fate, behind, tidy, after)
    for tidy in (None, None, None, 0, 2)
    for behind in BEHIND
    for fate in FATES
    for client in "AB"
    for after in PAUSES
]
# None: the call waits for the next one.
sendings = st.sampled_from([*SENDINGS, *[None] * 2 * len(SENDINGS)])


class QueueMachine(RuleBasedStateMachine):
    """The default queue and its oracle.

    Calls are collected until a step has a `Send`. Then one client makes them all, and its batcher forms the
    requests.
    """

    statements: ClassVar[Statements] = Statements(None)
    # The steps of the newest history.
    steps: ClassVar[list[tuple]]
    counts: ClassVar[Counter[str]] = Counter()

    def __init__(self) -> None:
        super().__init__()
        self.store = Store()
        type(self).steps = []
        self.told: list[str] = []
        self.world = World(self.store, self.statements, None, self.told.append)
        # A client's time must be above 0, which is the ready_at of a claimable group.
        self.world.wait(max(BEHIND))
        self.calls: list[Plan] = []
        self.is_checked = False

    @rule(message=messages, group=groups, then=sendings)
    def publish(self, message: Pub, group: str, then: Send | None) -> None:
        """Publish a message."""
        self._call(replace(message, group=group), then)

    @rule(claim=claims, rider=riders, then=sendings)
    def claim(self, claim: Take, rider: tuple[str, int | None], then: Send | None) -> None:
        """Claim for one of the workers, perhaps with an ack."""
        worker, ack = rider
        self._call(replace(claim, worker=worker, ack=ack), then)

    @rule(group=groups, message=messages, claim=claims, then=sendings)
    def publish_and_claim(self, group: str, message: Pub, claim: Take, then: Send | None) -> None:
        """Publish and claim, so that there is often a lease in hand."""
        self.calls.append(replace(message, group=group))
        self._call(claim, then)

    @rule(settlement=settlements, lease=st.sampled_from(WHICH), then=sendings)
    def settle(self, settlement: Done, lease: int, then: Send | None) -> None:
        """Settle the newest lease (0), an older one, or a settled one again (-1)."""
        self._call(replace(settlement, lease=lease), then)

    @rule(lease=st.sampled_from(WHICH), bundle=bundles, then=sendings)
    def hand_on(self, lease: int, bundle: Bound, then: Send | None) -> None:
        """Acknowledge leases together with messages and a user statement."""
        self._call(replace(bundle, lease=lease), then)

    @rule(first=settlements, second=settlements, lease=st.sampled_from(WHICH), then=sendings)
    def settle_two(self, first: Done, second: Done, lease: int, then: Send | None) -> None:
        """Settle the newest lease and another one, which may be the same."""
        self.calls.append(first)
        self._call(replace(second, lease=lease), then)

    def _call(self, plan: Plan, then: Send | None) -> None:
        self.calls.append(plan)
        if then is None:
            return
        calls, self.calls = self.calls, []
        self.told.append(f"# {then}: {calls}")
        self.world.wait(then.after)
        self.world.request(then.client, calls, behind=then.behind, fate=then.fate, tidy=then.tidy)
        self.is_checked = False

    @rule(min_priority=min_priorities, ahead=pauses, only=st.sampled_from((EVERY, EVERY, *SOME)))
    def look(self, min_priority: int, ahead: float, only: Only) -> None:
        """Poll like a waiting claim."""
        self.world.look(min_priority, ahead, only)

    @rule(operation=st.sampled_from(OPERATIONS), group=groups, then=sendings)
    def operate(self, operation: Op, group: str, then: Send | None) -> None:
        """Run an admin operation."""
        self._call(replace(operation, group=group), then)

    @rule(group=groups)
    def pause_by_hand(self, group: str) -> None:
        """Pause a group with another tool."""
        self.world.pause_by_hand(group)
        self.is_checked = False

    @invariant()
    def agrees(self) -> None:
        """Check tables, hints, leases and polls after each step that changed something."""
        if not self.is_checked:
            self.world.check()
            self.is_checked = True

    def teardown(self) -> None:
        """Add up the events."""
        self.counts.update(self.world.counts)
        self.counts["examples"] += 1
        self.store.close()


class MixedMachine(QueueMachine):
    """The default queue with publishers of harel."""

    counts: ClassVar[Counter[str]] = Counter()

    @rule(group=groups, priority=priorities)
    def plain_publish(self, group: str, priority: int) -> None:
        """Publish like harel."""
        self.world.plain.publish(group, priority)
        self.is_checked = False


class TwoQueuesMachine(QueueMachine):
    """A named queue and the default queue in one database. Each has its own oracle."""

    named: ClassVar[Statements] = Statements("orders")
    counts: ClassVar[Counter[str]] = Counter()

    def __init__(self) -> None:
        super().__init__()
        self.other = self.world
        self.world = World(self.store, self.named, "orders", self.told.append)
        self.world.wait(max(BEHIND))

    @rule()
    def go_to_the_other_queue(self) -> None:
        """Apply the next steps to the other queue."""
        self.world, self.other = self.other, self.world

    @invariant()
    def agrees(self) -> None:
        """Also check that a queue does not change the other one."""
        if not self.is_checked:
            self.other.check_tables()
            self.other.check_hints()
        super().agrees()

    def teardown(self) -> None:
        """Add up the events of both queues."""
        self.counts.update(self.other.counts)
        super().teardown()
