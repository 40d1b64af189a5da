"""Clients of the queue as the core sees them: lanes, operations and their order."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Any

from rqfast._core import (
    ACK,
    AdminOperation,
    Batch,
    Batcher,
    Claim,
    Operation,
    Publish,
    Settlement,
    Transaction,
    share_deadline,
)

Row = list[Any]


class Answer:
    """Replaces the future of an operation."""

    def __init__(self) -> None:
        self._done = False
        self.value: Any = None
        self.error: BaseException | None = None

    def done(self) -> bool:
        """Return True if the outcome is known."""
        return self._done

    def set_result(self, value: Any) -> None:
        """Store the result."""
        assert not self._done
        self._done, self.value = True, value

    def set_exception(self, error: BaseException) -> None:
        """Store the error."""
        assert not self._done
        self._done, self.error = True, error


class NotApplied(Exception):
    """Raised for the callers of a request that was given up."""


class Lane:
    """A lane of a client, and the last program sent on it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.number = 0
        self.at = 0.0
        self.last: list[Row] | None = None

    def remember(self, program: list[Row]) -> None:
        """Keep a copy, because this program may still arrive late."""
        self.last = [list(statement) for statement in program]


class Client:
    """A process that uses the queue."""

    def __init__(self, name: str, lanes: int, max_rows: int, window: float) -> None:
        self.name = name
        self.window = window
        self.lanes = [Lane(f"{name}{number}") for number in range(lanes)]
        # Numbers the single calls in a file. It is not in the database.
        self.single = Lane(f"{name}s")
        self.batcher = Batcher(max_rows, 1 << 20, overlaps=lanes > 1)
        # Operations of each group, in the order in which they were added.
        self.made: defaultdict[str, list[Operation]] = defaultdict(list)
        # All unfinished operations, in the same order.
        self.pending: list[Operation] = []
        self.begun: set[int] = set()
        self.transactions: list[Transaction] = []

    def add(self, call: Operation) -> None:
        """Add an operation."""
        share_deadline(call, math.inf)
        if isinstance(call, Transaction):
            self.transactions.append(call)
            self.pending += [*call.settlements, *call.publishes]
        else:
            self.pending.append(call)
        for one in _ordered(call):
            self.made[_group(one)].append(one)
        self.batcher.add(call)

    def needed(self, batch: Batch) -> set[int]:
        """Return the ids of the settlements in this batch that user statements or other acks depend on."""
        taken = set(map(id, batch.calls()))
        return {id(part) for one in self.transactions if one.guarded for part in one.settlements if id(part) in taken}

    def leads(self, batch: Batch) -> list[Settlement | Publish]:
        """Return the first operation of each transaction of this batch, in the order of their statements."""
        taken = set(map(id, batch.calls()))
        leads = [(one.settlements or one.publishes)[0] for one in self.transactions]
        return [lead for lead in leads if id(lead) in taken]

    def separate(self, batch: Batch, error: Exception) -> bool:
        """Requeue a refused batch if the batcher wants that."""
        calls = batch.calls()
        if not self.batcher.separate(batch, error):
            return False
        place = {id(call): number for number, call in enumerate(self.pending)}
        calls.sort(key=lambda call: place[id(call)], reverse=True)
        for call in calls:
            for one in _ordered(call):
                self.made[_group(one)].insert(0, one)
        return True

    def check_operates(self, batch: Batch) -> None:
        """Check that an admin operation starts after all earlier operations ended, and before all later ones."""
        for call in self.pending:
            if call is batch.admin:
                self.begun.add(id(call))
                return
            assert batch.admin is None, "an operating call has overtaken another call"
            if isinstance(call, AdminOperation) and id(call) not in self.begun:
                taken = set(map(id, batch.calls()))
                later = self.pending[self.pending.index(call) :]
                assert not [one for one in later if id(one) in taken], "an operating call was overtaken"
                return

    def check_order(self, calls: Iterable[Operation]) -> None:
        """Check rule 9: a batch takes the oldest operations of each group and keeps their order."""
        taken: defaultdict[str, list[Operation]] = defaultdict(list)
        for call in calls:
            for one in _ordered(call):
                taken[_group(one)].append(one)
        for group, found in taken.items():
            first, self.made[group] = self.made[group][: len(found)], self.made[group][len(found) :]
            assert set(map(id, first)) == set(map(id, found)), f"calls of {group!r} overtook one another"
            kinds = [_kind(call) for call in first]
            assert kinds == sorted(kinds), f"calls of {group!r} were inverted by their batch: {kinds}"


def _ordered(call: Operation) -> list[Publish | Settlement]:
    """Return the parts of an operation that are ordered within a group."""
    if isinstance(call, Publish | Settlement):
        return [call]
    if isinstance(call, Transaction):
        return [*call.settlements, *call.publishes]
    if isinstance(call, AdminOperation):
        return []
    assert isinstance(call, Claim)
    return [] if call.ack is None else [call.ack]


def _group(call: Publish | Settlement) -> str:
    return call.group if isinstance(call, Publish) else call.lease.group_id


def _kind(call: Operation) -> int:
    if isinstance(call, Publish):
        return 2
    assert isinstance(call, Settlement)
    return 0 if call.op == ACK else 1


class Request:
    """The operations of one batch by kind."""

    def __init__(self, batch: Batch, made: Sequence[Operation]) -> None:
        calls = batch.calls()
        place = {id(call): number for number, call in enumerate(made)}
        self.calls = calls
        self.claims = [call for call in calls if isinstance(call, Claim)]
        self.news = [call for call in calls if isinstance(call, Publish)]
        settles = [call for call in calls if isinstance(call, Settlement)]
        self.acks = [call for call in settles if call.op == ACK]
        self.acks += [claim.ack for claim in self.claims if claim.ack is not None]
        # In the order in which they were added, because the acks of a run are ordered.
        self.acks.sort(key=lambda ack: place[id(ack if ack.next_claim is None else ack.next_claim)])
        self.others = [call for call in settles if call.op != ACK]
        self.blocks = [list(block) for _, block in groupby(self.claims, key=block_of)]


def block_of(claim: Claim) -> tuple[float, int, int, tuple[str, str] | None]:
    """Return what the claims of one block share. Each run has its own block."""
    return claim.visibility, claim.options.min_priority, id(claim) if claim.options.run else 0, claim.options.groups
