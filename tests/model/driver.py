"""A seeded driver of the same world. It is faster than hypothesis and always repeatable, but cannot shrink."""

from __future__ import annotations

import random
from collections import Counter
from contextlib import closing
from dataclasses import replace

from rqfast.sql import Statements

from .oracle import PUT_BACK
from .plans import (
    ANSWERED,
    BEHIND,
    CANCEL,
    COUNTS,
    DEDUP_IDS,
    EVERY,
    EXTRAS,
    FATES,
    GROUPS,
    KEYS,
    LIMITS,
    MIN_PRIORITIES,
    OPERATIONS,
    PAUSES,
    PRIORITIES,
    RARE_EXTRAS,
    RARE_SETTLEMENTS,
    SETTLEMENTS,
    SHARES,
    SOME,
    TIMING,
    VISIBILITIES,
    WHICH,
    WORKERS,
    Bound,
    Done,
    Op,
    Plan,
    Pub,
    Save,
    Take,
)
from .stores import Store
from .world import World

ONLY_ACKS = SETTLEMENTS[:1]


class Habits:
    """The probabilities of one history. They differ between seeds, so that rare situations are common in some."""

    def __init__(self, seed: int) -> None:
        self.choose = choose = random.Random(seed)
        self.groups = GROUPS[: choose.choice((1, 2, 3, 4, 6))]
        self.crowd = choose.choice((4, 12, 25))
        self.behind = choose.choice((BEHIND, (0.0,), (0.0,)))
        self.fates = choose.choice((FATES, (ANSWERED,)))
        self.pauses = choose.choice((PAUSES[:-1], (0.0, 0.25, 1.0), (1.0, 3.0, 10.0)))
        self.extras = choose.choice((EXTRAS, EXTRAS, EXTRAS[:1], RARE_EXTRAS))
        self.settlements = choose.choice((SETTLEMENTS, RARE_SETTLEMENTS, ONLY_ACKS))
        self.visibilities = choose.choice((VISIBILITIES, VISIBILITIES[1:], VISIBILITIES[2:]))
        self.min_priorities = choose.choice((MIN_PRIORITIES, MIN_PRIORITIES[3:], (0,)))
        self.calls = choose.choice(((1, 2), (2, 4, 8)))
        self.dedup = choose.choice((0.0, 0.2, 0.6))
        self.operating = choose.choice((0.0, 0.05, 0.2))
        self.operations = choose.choice((OPERATIONS, OPERATIONS[7:]))
        self.meddling = choose.choice((0.0, 0.1, 0.3))
        self.ties = choose.choice((0.0, 0.4))
        self.runs = choose.choice((0.0, 0.3, 0.9))
        self.bundles = choose.choice((0.0, 0.0, 0.3))
        self.some = choose.choice((0.0, 0.0, 0.4))
        self.races = 0.0
        self.saving = 0.0
        # The share of steps by publishers of harel.
        self.plain = 0.0
        choose.randrange(2)  # The seeds that tests name depend on this throw.
        # Timers have their own dice, so that other histories stay the same.
        self.dice = random.Random(-2 - seed)
        self.timing = self.dice.choice((0.0, 0.0, 0.5))
        # Keys, expiry and retries that do not count. They have their own dice, so that other histories stay the same.
        self.keys = random.Random(-1 - seed).choice((0.0, 0.0, 0.5))
        # The share of requests from processes that write the file themselves.
        self.single = 0.0
        # The share of requests that use the stored procedures if they can.
        self.stored = 0.0
        # The share of runs that workers claim, and how often a run is no longer marked whole. With their own dice.
        self.run_dice = random.Random(f"runs {seed}")
        self.workers = self.run_dice.choice((0.0, 0.5, 0.9))
        self.doubting = self.run_dice.choice((0.0, 0.0, 0.5))


def drive(statements: Statements, queue: str | None, seed: int, steps: int, **habits: object) -> Counter[str]:
    """Run `steps` random steps with this seed on a new queue. Return how often each event happened.

    Args:
        habits: fields of `Habits` to set, instead of drawing them with the seed.

    Raises:
        AssertionError: the queue and the oracle disagree.
        sqlite3.IntegrityError: the statements contradict one another.
    """
    with closing(Store()) as store:
        return drive_on(store, statements, queue, seed, steps, **habits)


def drive_on(
    store: Store, statements: Statements, queue: str | None, seed: int, steps: int, **habits: object
) -> Counter[str]:
    """Do the same on a store that does not have this queue yet."""
    world = World(store, statements, queue, returning=seed % 2 == 1)
    usual = Habits(seed)
    vars(usual).update(habits)
    for _ in range(steps):
        step(world, usual)
    return world.counts


def step(world: World, habits: Habits) -> None:
    """Do one step, and check everything that must hold after it."""
    choose = habits.choose
    world.wait(choose.choice(habits.pauses))
    if habits.plain and choose.random() < habits.plain and len(world.oracle.messages) < habits.crowd + 10:
        world.plain.publish(choose.choice(habits.groups), choose.choice(PRIORITIES))
    elif choose.random() >= habits.meddling:
        _request(world, habits)
    else:
        _meddle(world, habits)
    if habits.dice.random() < habits.timing:
        _time(world, habits)
    if habits.run_dice.random() < habits.doubting:
        world.doubt_run(habits.run_dice.choice(habits.groups))
    world.check()
    some = choose.choice((EVERY, *SOME)) if habits.some else EVERY
    world.look(choose.choice(habits.min_priorities), choose.choice(PAUSES), some)


def _meddle(world: World, habits: Habits) -> None:
    """Do what other programs do."""
    choose = habits.choose
    group, kind = choose.choice(habits.groups), choose.random()
    if kind < 0.5:
        world.request("A", [Op("resume", group)])
    else:
        world.pause_by_hand(group)


def _time(world: World, habits: Habits) -> None:
    """Change a schedule, run the timers with one or two clients, or let messages expire."""
    dice = habits.dice
    if dice.random() < 0.1:
        world.expire_by_hand(dice.choice(habits.groups))
        return
    kinds = dice.choices(tuple(TIMING), tuple(TIMING.values()), k=2)
    plans = [Op(kind, dice.choice(habits.groups), dice.randrange(6)) for kind in kinds]
    if dice.random() < 0.5:
        world.race({"A": plans[:1], "B": plans[1:]})
    else:
        world.request(dice.choice("AB"), plans, fate=dice.choice(habits.fates))


def _request(world: World, habits: Habits) -> None:
    choose = habits.choose
    is_crowded = len(world.oracle.messages) >= habits.crowd
    if habits.stored and not is_crowded and choose.random() < 0.1:
        # Only publishes that follow each other go without an outcome.
        for count in (1, 1, 2):
            news = [Pub(choose.choice(habits.groups)) for _ in range(count)]
            world.request("A", news, behind=choose.choice(habits.behind), fate=choose.choice(habits.fates), stored=True)
    if habits.stored and choose.random() < 0.2:
        # A program that makes one call at a time.
        ends = Done(), Done(), Take(ack=0), Done(0, "nack"), Done(0, "park", 2.0), Done(0, "extend", 5.0)
        for plan in (Take(visibility=choose.choice(habits.visibilities)), choose.choice(ends)):
            world.request("A", [plan], fate=choose.choice(habits.fates), stored=True)
    if habits.races and choose.random() < habits.races:
        plans = {name: _calls(habits, is_crowded) for name in world.clients}
        world.race(plans, choose.choice(habits.behind))
        return
    world.request(
        choose.choice("AB"),
        _calls(habits, is_crowded),
        behind=choose.choice(habits.behind),
        fate=choose.choice(habits.fates),
        tidy=choose.choice((None, None, None, 0, 2)),
        single=habits.single > 0 and choose.random() < habits.single,
        stored=habits.stored > 0 and choose.random() < habits.stored,
    )


def _calls(habits: Habits, is_crowded: bool) -> list[Plan]:
    choose = habits.choose
    plans: list[Plan] = []
    for _ in range(choose.choice(habits.calls)):
        if choose.random() < habits.operating:
            operations = CANCEL if habits.keys and choose.random() < 0.2 else habits.operations
            plans.append(replace(choose.choice(operations), group=choose.choice(habits.groups)))
            continue
        kind = choose.random() * (0.65 if is_crowded else 1.0)
        plans.append(_take(habits) if kind < 0.2 else _done(habits) if kind < 0.55 else _publish(habits))
    return plans


def _publish(habits: Habits) -> Pub | Bound:
    new = _pub(habits)
    brings = new.dedup is not None and habits.bundles and habits.choose.random() < 0.5
    return Bound(count=0, publish=(new,), writes=True) if brings else new


def _pub(habits: Habits) -> Pub:
    choose = habits.choose
    rank, delay, headers = choose.choice(habits.extras)
    dedup = choose.choice(DEDUP_IDS) if choose.random() < habits.dedup else None
    new = Pub(choose.choice(habits.groups), choose.choice(PRIORITIES), rank, delay, dedup, headers)
    if not habits.keys or choose.random() >= habits.keys:
        return new
    new = replace(new, key=choose.choice(KEYS), expires=choose.choice((None, None, 5.0, 60.0)))
    return new if new.dedup is not None else replace(new, if_waiting=choose.choice((0, 1, 1, 2, 2)))


def _done(habits: Habits) -> Done | Bound | Save:
    choose = habits.choose
    if habits.saving and choose.random() < habits.saving:
        return Save(choose.choice(WHICH), choose.random() < 0.3)
    if habits.bundles and choose.random() < habits.bundles:
        if choose.random() < 0.1:
            return Bound(choose.choice(WHICH), writes=True, how="dead")
        news = tuple(_pub(habits) for _ in range(choose.choice((0, 1, 1, 2))))
        return Bound(choose.choice(WHICH), choose.choice((1, 1, 1, 2, 3)), news, choose.random() < 0.3)
    how, argument = habits.choose.choice(habits.settlements)
    uncounted = how in PUT_BACK[:3] and habits.keys > 0 and choose.random() < 0.5
    return Done(choose.choice(WHICH), how, argument, choose.choice(COUNTS), uncounted)


def _take(habits: Habits) -> Take:
    choose = habits.choose
    take = Take(
        choose.choice(LIMITS),
        choose.choice(habits.visibilities),
        choose.choice(habits.min_priorities),
        choose.choice(WORKERS),
        choose.choice(WHICH) if choose.random() < habits.ties else None,
        choose.random() < habits.runs,
        choose.choice(SOME) if habits.some and choose.random() < habits.some else EVERY,
    )
    if not take.run or habits.run_dice.random() >= habits.workers:
        return take
    limit, runs, depth = habits.run_dice.choice(SHARES)
    return replace(take, limit=limit, runs=runs, depth=depth)


MIXED = {
    "stored": 0.8, "calls": (1, 1, 1, 1, 3), "plain": 0.05, "runs": 0.1, "dedup": 0.05, "min_priorities": (0,),
    "extras": EXTRAS[:1] * 20 + EXTRAS, "settlements": SETTLEMENTS[:1] * 20 + SETTLEMENTS, "ties": 0.5, "some": 0.4,
    "fates": FATES, "pauses": (0.0, 0.0, 0.0, 0.25, 3.0),
}  # fmt: skip
