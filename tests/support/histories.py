"""Build histories for the checker of `rqfast soak`."""

from __future__ import annotations

import itertools
from typing import Any

from rqfast.soak.checker import CheckResult, check
from rqfast.soak.journal import DONE, SECOND, Call, Held, RecordedStats, Sent, Settled
from rqfast.soak.timelines import QueueHistory

VISIBILITY = 5.0


def ns(seconds: float) -> int:
    return round(seconds * SECOND)


class History:
    """Builds a history of consecutive calls. Each call takes 10 ms by default."""

    def __init__(self) -> None:
        self.calls: list[Call] = []
        self.now = 10.0
        self._n = itertools.count(1)
        self._seqs = itertools.count(101)
        self._fences = itertools.count(1)
        self.sent: dict[str, tuple[str, int]] = {}
        self.attempts: dict[str, int] = {}

    def at(self, seconds: float) -> History:
        """Continue at this time after the begin."""
        self.now = 10.0 + seconds
        return self

    def call(self, name: str, who: str, took: float = 0.01, **fields: Any) -> Call:
        begun = ns(self.now)
        self.now += took
        call = Call(who, next(self._n), name, begun, ns(self.now), fields.pop("result", DONE), **fields)
        self.now += 0.001
        self.calls.append(call)
        return call

    def publish(
        self,
        name: str,
        group: str = "g",
        result: str = DONE,
        *,
        delay: float = 0.0,
        trial: int = 1,
        applied: bool = True,
    ) -> Call:
        seq = next(self._seqs) if name not in self.sent else self.sent[name][1]
        if applied:
            self.sent[name] = (group, seq)
        sent = Sent(name, group, result, seq if result == DONE else None, delay, trial)
        return self.call("publish", "p", sent=[sent], result=result)

    def claim(self, name: str, who: str = "w", visibility: float = VISIBILITY, **held: Any) -> Call:
        group, seq = self.sent.get(name, ("g", 0))
        attempts = self.attempts[name] = self.attempts.get(name, 0) + 1
        fields: dict[str, Any] = {"attempts": attempts, "fence": next(self._fences), **held}
        lease = Held(**{"seq": seq, "group": group, "id": name, **fields})
        return self.call("claim", who, held=[lease], seconds=visibility, limit=1)

    def settle(self, how: str, claim: Call, result: str = DONE, seconds: float = 0.0) -> Call:
        settled = [Settled(claim.held[0].seq, claim.held[0].fence, result)]
        return self.call(how, claim.who, settled=settled, result=result, seconds=seconds)

    def work(self, name: str, who: str = "w") -> Call:
        """Claim and acknowledge a message."""
        claim = self.claim(name, who)
        self.settle("ack", claim)
        return claim

    def end(self, *left: str, dead: tuple[str, ...] = (), messages: int | None = None) -> History:
        """Add the final lists and stats()."""
        stats = RecordedStats(len(left) if messages is None else messages, len(dead))
        self.call("stats", "driver", stats=stats)
        for what, names in (("left", left), ("dead", dead)):
            held = [Held(self.sent[name][1], self.sent[name][0], name, 0, 0) for name in names]
            self.call(what, "driver", held=held)
        return self

    def result(self) -> CheckResult:
        return check(QueueHistory(self.calls))

    def violated(self) -> set[str]:
        return set(self.result().counts)
