"""Every kind of claim, poll, publish and settlement. Each function can run twice on the same queue."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

import pytest

from rqfast import Lease, LeaseLost, Message, OutcomeUnknown
from rqfast._core import (
    ACK,
    UNUSUAL,
    Batch,
    Batcher,
    Claim,
    ClaimOptions,
    Operation,
    Request,
    ResultSlot,
    Settlement,
    StatementTexts,
    shortest_program,
)

from .shapes import NEVER, Queue

# Counts its body under a name.
Counted = Callable[[str], AbstractContextManager[None]]
Calls = Callable[[Queue, Counted], None]

OWN_SQL = [["INSERT INTO orders VALUES(1)"]]
VISIBILITY = 600.0
FREE = "b/new/0"


def claims(queue: Queue, counted: Counted, **only: Any) -> None:
    """Claim with only the backlog in the queue, and then with new messages behind it."""
    # After a claim that found nothing, the next one polls first.
    assert queue.claim(group_id="nobody") is None
    with counted("poll"):
        leases = queue.claim_many(**only)
    with counted("last claim"):
        leases = queue.claim_many(**only, ack=leases)
    queue.ack_many(leases)

    groups = [f"{start}/new/{n}" for n in range(2) for start in "ab"]
    queue.publish_many((group, n, 4) for n in range(6) for group in groups)
    # A free place of a limit is kept for a moment for the groups in front.
    for _ in range(3):
        with counted("claim"):
            lease = queue.claim(**only)
        if lease is not None:
            break
    assert lease is not None
    with counted("claim with ack"):
        lease = queue.claim(**only, ack=lease)
    with counted("claim_many"):
        leases = queue.claim_many(**only, limit=5, ack=[lease] if lease else [])
    with counted("claim_run"):
        leases = queue.claim_run(**only, limit=3, ack=leases)
    with counted("ack of a run"):
        assert not queue.ack_many(leases)
    for group in groups:
        queue.purge(group)


def publishes(queue: Queue, counted: Counted) -> None:
    for group in ("a/old/0000/x", FREE):
        fresh = f"id{queue.publish(group, 0)}"
        kinds: dict[str, dict[str, Any]] = {
            "plain": {},
            "delay": {"delay": 5, "rank": 1, "headers": {"a": "b"}, "priority": 2},
            "dedup_id": {"dedup_id": fresh, "with_statements": OWN_SQL},
            "known dedup_id": {"dedup_id": fresh, "with_statements": OWN_SQL},
            "skip": {"key": group, "if_waiting": "skip"},
            "replace": {"key": group, "if_waiting": "replace"},
            "expires": {"expires": NEVER},
        }
        for name, options in kinds.items():
            with counted(f"{name} to {group}"):
                queue.publish(group, 1, **options)
        with counted(f"publish_many to {group}"):
            queue.publish_many([(group, 1), (group + fresh, 2)])
        for key in (None, group):
            with counted(f"large events with the key {key} to {group}"):
                queue.publish_many([Message(group, "a" * 20_000, key=key)] * 2, atomic=True)


def settlements(queue: Queue, counted: Counted) -> None:
    kinds: dict[str, Callable[[Lease[Any]], object]] = {
        "ack": queue.ack,
        "ack and publish": partial(queue.ack, publish=[(FREE, 1)], with_statements=OWN_SQL),
        "nack": queue.nack,
        "park": partial(queue.nack, delay=60, count=False),
        "defer": partial(queue.defer, delay=60),
        "extend": partial(queue.extend, visibility=60),
        "save_step": partial(queue.save_step, name="paid"),
        "dead_letter": partial(queue.dead_letter, reason="no address"),
    }
    for claim in (queue.claim_many, queue.claim_run):
        for name, settle in kinds.items():
            queue.publish_many([(FREE, 1)] * 3)
            leases = claim(group_id=FREE, limit=3)
            with counted(f"{name} after {claim.__name__}"):
                settle(leases[0])
            queue.release(FREE)
            queue.purge(FREE)
    # The whole backlog lies between the seqs of these two messages.
    queue.publish(FREE, 1)
    leases = queue.claim_many(group_id="a/old/0000/x") + queue.claim_many(group_id=FREE)
    with counted("nack_many"):
        assert not queue.nack_many(leases)
    lease = _lost_lease(queue)
    with counted("lost ack"), pytest.raises(LeaseLost):
        queue.ack(lease, with_statements=OWN_SQL)


def unclaim(queue: Queue, counted: Counted) -> None:
    """A claim returns its message if the ack that it carries is lost."""
    lease = _lost_lease(queue)
    queue.publish("a/new/0", 1)
    with counted("unclaim"), pytest.raises(LeaseLost):
        queue.claim(group_id="a/new/0", ack=lease)
    queue.purge("a/new/0")


def claims_ahead(queue: Queue, counted: Counted) -> None:
    """Only a worker sends this. The events exceed their share of the bytes, so it leaves some."""
    inside: Any = queue
    groups = [f"b/large/{n}" for n in range(20)]
    queue.publish_many((group, "x" * 90_000) for group in groups)
    claim = Claim("w", VISIBILITY, ClaimOptions(groups=("prefix", '["b/large/","b/large0"]'), is_ahead=True), 200, True)
    claim.future = ResultSlot()
    batcher = Batcher(1000, 10_000)
    batcher.add(claim)
    with counted("claim ahead"):
        inside._dispatcher._database.run(batcher.next_batch())
    for group in groups:
        queue.release(group)
        queue.purge(group)


def runs(queue: Queue, counted: Counted) -> None:
    """Claim runs like a worker. Acknowledge one whole, one in two parts, and lose the reply of the next claim."""
    inside: Any = queue
    database = inside._dispatcher._database
    groups = ["b/runs/0", "b/runs/1"]
    queue.publish_many((group, n) for group in groups for n in range(6))

    def claim_runs() -> tuple[Claim, Batch]:
        claim = Claim(
            "w", VISIBILITY, ClaimOptions(groups=("list", json.dumps(groups)), run=True), 8, True, runs=2, depth=3
        )
        claim.future = ResultSlot()
        batcher = Batcher(100, 10_000)
        batcher.add(claim)
        return claim, batcher.next_batch()

    # A limit may allow only one run, and keep its place for a moment for the groups in front.
    for _ in range(3):
        claim, batch = claim_runs()
        with counted("claim of runs"):
            database.resolve(batch, database.run(batch))
        if leases := claim.future.leases():
            break
    with counted("ack of a whole run and a prefix"):
        assert not queue.ack_many(leases[:-2])
    with counted("ack of the rest"):
        assert not queue.ack_many(leases[-2:])
    request = database.request(claim_runs()[1], database.add_lane(), 1)
    database.run_together([request])
    with counted("lost reply"):
        assert database.decide(request)
    for group in groups:
        queue.release(group)
        queue.purge(group)


def many_waiting_claims(queue: Queue, counted: Counted) -> None:
    """Only an async transport sends this."""
    inside: Any = queue
    database = inside._dispatcher._database
    with counted("ranges"):
        ranges = f'[["a/","a0"],["a/new/","a/new0"],["{FREE}","{FREE}"],["z","z"]]'
        database._checked_read("ranges_with_groups", database.statements.queue["ranges_with_groups"], ranges)


def _lost_lease(queue: Queue) -> Lease[Any]:
    queue.publish(FREE, 1)
    [lease] = queue.claim_many(group_id=FREE)
    queue.release(FREE)
    queue.purge(FREE)
    return lease


def from_another_queue(other: Queue, counted: Counted) -> None:
    for if_waiting in (None, "skip"):
        other.publish("order", 1)
        [lease] = other.claim_many()
        with counted(f"ack with if_waiting={if_waiting}"):
            other.ack(lease, publish=[Message(FREE, 1, key=if_waiting, if_waiting=if_waiting, queue="")])


def through_a_hub(queue: Queue, counted: Counted) -> None:
    """Merge requests and lose their replies. With a real hub, chance would decide which requests meet."""
    inside: Any = queue
    database = inside._dispatcher._database
    calls: list[Operation[Any]] = []

    def request(*operations: Operation[Any]) -> Request:
        batcher = Batcher(100, 10_000)
        for operation in operations:
            operation.future = ResultSlot()
            batcher.add(operation)
        calls.extend(operations)
        made: Request = database.request(batcher.next_batch(), database.add_lane(), 1)
        return made

    requests = [
        request(Settlement(_lost_lease(queue), ACK), Claim(name, VISIBILITY, ClaimOptions(), 1, True)) for name in "vw"
    ]
    requests.append(request(inside._operations.publish(FREE, 1, dedup_id=requests[0].lane)))
    run = request(Claim("w", VISIBILITY, ClaimOptions(run=True), 3, True))
    queue.publish_many((f"b/{run.lane}/{n}", 1) for n in range(4))
    queue.ack_many(queue.claim_many())
    with counted("shared transaction"):
        database.run_together(requests)
    database.run_together([run])
    with counted("lost replies"):
        assert all(database.decide(one) for one in (*requests, run))
    for call in calls:
        call.reject_caller(OutcomeUnknown("its caller has timed out"))
    with counted("lost replies without callers"):
        assert all(database.decide(one) for one in (*requests, run))


def stored_procedures(queue: Queue, counted: Counted) -> None:
    """Run the statements that only rqlite gets."""
    inside: Any = queue
    database = inside._dispatcher._database

    def run(name: str, operation: Operation[Any]) -> None:
        batcher = Batcher(100, 10_000)
        operation.future = ResultSlot()
        batcher.add(operation)
        request = database.request(batcher.next_batch(), database.add_lane(), 1)
        program = shortest_program(StatementTexts(database.statements.queue, False), request, 0.0).full_form()
        follow = [database.statements.queue["lane_follow"], request.lane, 0, 1, request.lane, 0]
        with counted(name):
            database._writer.transaction([follow, *program.statements(database.clock.now())])

    # This creates the index of the prefix.
    claims(queue, counted, prefix="b/")
    for only in (None, ("list", f'["{FREE}"]'), ("prefix", '["b/new/","b/new0"]'), ("indexed", '["b/","b0"]')):
        for group in ("a/old/0000/x", FREE, FREE):
            run(f"publish to {group}", inside._operations.publish(group, 1))
        for ack in (Settlement(queue.claim(group_id=FREE), ACK), None):
            claim = Claim("w", 0.5, ClaimOptions(groups=only), 1, False)
            if ack is not None:
                ack.attach_claim(claim)
            run(f"claim of {only}, ack={ack is not None}", claim)
        run("ack", Settlement(Lease(1, FREE, None), ACK))
        queue.release(FREE)
        queue.purge(FREE)


def heads_on_rqlite(queue: Queue, counted: Counted) -> None:
    """A file reads the heads of a claim with another statement."""
    inside: Any = queue
    database = inside._dispatcher._database
    queue.publish(FREE, 1)
    lease = queue.claim(group_id=FREE, visibility=VISIBILITY)
    with counted("claim_heads"):
        database._writer.transaction([[database.statements.queue["claim_heads"], lease.token, VISIBILITY]])
    queue.ack(lease)


def lone_calls(queue: Queue, counted: Counted) -> None:
    """Run the statements of lone calls to rqlite. Some shapes of a queue refuse them."""
    inside: Any = queue
    database = inside._dispatcher._database

    def run(name: str, *arguments: object) -> None:
        statement = [database.statements.queue[name], database.add_lane(), 1, database.clock.now(), *arguments]
        with counted(name):
            try:
                database._writer.transaction([statement])
            except sqlite3.IntegrityError as error:
                if str(error) != UNUSUAL:
                    raise

    claim = "~lone", 0.5
    for name, *more in (("lone_ack",), ("lone_nack", 5.0), ("lone_extend", 5.0), ("lone_ack_claim", *claim)):
        queue.publish_many([(FREE, 1)] * 2)
        lease = queue.claim(group_id=FREE)
        run(name, lease.seq, lease.token, FREE, *more)
        queue.release(FREE)
        queue.purge(FREE)
    run("lone_claim", *claim)


SELECTIONS: dict[str, dict[str, Any]] = {
    "all groups": {},
    "prefix with the backlog": {"prefix": "a/"},
    "small prefix next to it": {"prefix": "a/new/"},
    "large prefix outside": {"prefix": "b/"},
    "one group": {"group_id": "a/new/0"},
}
CALLS: dict[str, Calls] = {
    **{name: partial(claims, **only) for name, only in SELECTIONS.items()},
    **{f"{name}, min_priority=1": partial(claims, **only, min_priority=1) for name, only in SELECTIONS.items()},
    **{f"all groups, min_priority={n}": partial(claims, min_priority=n) for n in (2, 3, 4)},
    "publishes": publishes,
    "settlements": settlements,
    "unclaim": unclaim,
    "runs": runs,
    "claims ahead": claims_ahead,
    "many waiting claims": many_waiting_claims,
    "stored procedures": stored_procedures,
    "heads on rqlite": heads_on_rqlite,
    "lone calls": lone_calls,
    "hub": through_a_hub,
}
