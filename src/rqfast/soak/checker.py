"""Checks a history against the rules of the queue.

    lost      a message that was certainly published is acknowledged, or still queued at the end
    left      at the end, the queue has no messages and no dead letters
    twice     a message has one seq, and is acknowledged once
    again     a message is not delivered again after its acknowledgement
    two       a group has one live lease at a time
    early     a live lease is not lost
    fenced    after a new claim of a group, settlements with its older leases are refused; fences rise
    order     the head of a group is claimed first; messages are ordered as they were published
    attempts  each claim counts as one attempt, and nothing else does; a redrive resets the count
    refused   a publish that was reported as not applied is not applied
    changed   a message is delivered unchanged
    limit     a limit for all workers together is not exceeded
    stats     stats() agrees with the messages that were published and acknowledged
    progress  a ready group that workers ask for is served within a number of turns (progress.py)

The bulk producers have four more (bulk_rules.py):

    behind      no message is stored behind a failed one of its group, unless the producer had seen an error
    flush       after a flush, the earlier futures are done; if it returned, their messages are stored
    incomplete  `index` and `unknown` of a PublishIncomplete are true
    resume      an import stores each row once and in order

A run counts as one lease of its group. The rows that handlers commit with their acks are checked by the rules lost,
twice, again and order (effects.py). The rules apply to each message of a run. One that goes back because an earlier one
does must not use an attempt. After a crash, those that were not acknowledged come again.

The checker never guesses. A call with an unknown result may have been applied or not. Two concurrent calls may have
been applied in either order.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from itertools import accumulate, groupby

from .bulk_rules import bulk_violations
from .effects import effect_violations
from .journal import DONE, LOST, REFUSED, SECOND, UNKNOWN, Call
from .order import misnumbered, order_violations, unordered_publishes
from .plan import LIMITED_PREFIX, MAX_RATE, RUNNING_LIMITS
from .progress import starved_groups
from .timelines import LONG_AGO, NEVER, MessageHistory, ObservedLease, QueueHistory

RULES = (
    "lost", "left", "twice", "again", "two", "early", "fenced", "order", "attempts", "refused", "changed", "limit",
    "stats", "progress", "behind", "flush", "incomplete", "resume",
)  # fmt: skip

CLOCK_TOLERANCE = SECOND // 5
TIMEOUT = 10 * SECOND
# A request may still arrive this long after its caller gave up.
LATE_REQUEST = 10 * SECOND
MAX_VIOLATIONS = 20


@dataclass(frozen=True, slots=True)
class Violation:
    """A violation of one of the RULES, with the calls that prove it."""

    rule: str
    text: str
    calls: tuple[Call, ...]


@dataclass(slots=True)
class CheckResult:
    """The result of a check.

    Attributes:
        violations: the first few of each rule.
        counts: the number of violations of each violated rule.
    """

    violations: list[Violation] = field(default_factory=list)
    counts: dict[str, int] = field(default_factory=dict)

    @property
    def passed(self) -> bool:
        return not self.counts

    def add(self, rule: str, text: str, *calls: Call | None) -> None:
        count = self.counts[rule] = self.counts.get(rule, 0) + 1
        if count <= MAX_VIOLATIONS:
            self.violations.append(Violation(rule, text, tuple(call for call in calls if call is not None)))


def check(
    history: QueueHistory, *, tolerance: int = CLOCK_TOLERANCE, timeout: int = TIMEOUT, has_limit: bool = False
) -> CheckResult:
    """Check a history against all rules.

    Args:
        tolerance: how much earlier than requested a lease may end, and how far off due times may be (ns). This covers
            network delays and coarse clocks.
        timeout: the timeout of a call (ns).
        has_limit: the queue had the limits of plan.py from its beginning.
    """
    checker = _Checker(history, tolerance, timeout)
    checker.run()
    if has_limit:
        for prefix, most in RUNNING_LIMITS.items():
            checker.check_running(prefix, most)
        checker.check_rate()
    for one in starved_groups(history, RUNNING_LIMITS if has_limit else (), timeout + LATE_REQUEST):
        text = f"group {one.lease.held.group} was ready for {one.turns:,} turns, allowed are {one.allowed:,}"
        checker.result.add("progress", text, one.first, one.lease.call)
    for rule, text, calls in (*bulk_violations(history), *effect_violations(history)):
        checker.result.add(rule, text, *calls)
    return checker.result


class _Checker:
    def __init__(self, history: QueueHistory, tolerance: int, timeout: int) -> None:
        self.result = CheckResult()
        self._history = history
        self._tolerance = tolerance
        self._attempts = _AttemptCounter(history, tolerance, timeout)
        self._add = self.result.add
        self._final_lists = [call for call in history.calls_of("left", "dead") if call.result == DONE]
        self._left = {held.id for call in self._final_lists for held in call.held}

    def run(self) -> None:
        for lease in self._history.unknown_leases:
            held = lease.held
            self._add("changed", f"message {held.seq} of group {held.group} was never published", lease.call)
        for message in self._history.messages.values():
            self._check_content(message)
            self._check_completion(message)
            self._check_leases(message)
            self._check_attempts(message)
        self._check_total_attempts()
        self._check_left()
        for group, messages in self._history.by_group().items():
            leases = [lease for message in messages for lease in message.leases]
            self._check_mutual_exclusion(group, leases)
            self._check_old_leases(group, leases)
            self._check_fences(group, leases)
            self._check_order(group, messages)
        for call in self._history.calls_of("publish_many"):
            for group, before, after in unordered_publishes(call):
                self._add("order", f"group {group}: a publish_many returned seq {before} before seq {after}", call)
        self._check_stats()

    # -- one message ---------------------------------------------------------------------------------------------

    def _check_content(self, message: MessageHistory) -> None:
        # All calls of an import send the same trial, so another one may have stored it.
        possible = {sent.trial for _, sent in message.publishes if sent.result != REFUSED}
        refused = {sent.trial: call for call, sent in message.publishes if sent.trial not in possible}
        for lease in message.leases:
            if not lease.held.intact or lease.held.group != message.group:
                self._add("changed", f"{message} was delivered changed", message.publishes[0][0], lease.call)
            if call := refused.pop(lease.held.trial, None):
                self._add("refused", f"{message} was reported as not published, and was delivered", call, lease.call)

    def _check_completion(self, message: MessageHistory) -> None:
        """Check that the message is not lost, has one seq, is acknowledged once, and is not delivered afterwards."""
        acks = [one for one in message.settlements if one.kind == "ack" and one.may_be_applied]
        if message.is_run and not message.leases and message.id not in self._left:
            self._add("lost", f"{message} was never published", message.publishes[0][0])
        if message.was_enqueued and message.id not in self._left and message.final_ack(is_left=False) is None:
            last = message.leases[-1].call if message.leases else None
            self._add("lost", f"{message} was never acknowledged, and is gone", message.publishes[0][0], last)
        seqs = {sent.seq: call for call, sent in message.publishes if sent.result == DONE}
        seqs |= {lease.held.seq: lease.call for lease in message.leases}
        if len(seqs) > 1:
            self._add("twice", f"{message} has several seqs: {', '.join(map(str, seqs))}", *seqs.values())
        done = [one.call for one in acks if one.result == DONE]
        if len(done) > 1:
            self._add("twice", f"{message} was acknowledged twice", *done)
        done_at = min((call.ended for call in done if call.ended is not None), default=NEVER)
        again = next((lease.call for lease in message.leases if lease.call.begun >= done_at), None)
        if again is not None:
            self._add("again", f"{message} was acknowledged, and delivered again", done[0], again)

    def _check_leases(self, message: MessageHistory) -> None:
        """Check that no live lease was lost."""
        for lease in message.leases:
            for one in lease.settlements:
                call = one.call
                if one.result == LOST and call.ended is not None:
                    rest = lease.live_until_lost(call, self._tolerance) - call.ended
                    if rest >= 0:
                        text = f"{message}: the lease was lost {rest / SECOND:.3f} s before its end"
                        self._add("early", text, lease.call, call)

    def _check_attempts(self, message: MessageHistory) -> None:
        for before, lease in self._attempts.violations(message):
            text = f"{message} was delivered with attempts={lease.held.attempts}"
            text += "" if before is None else f" after attempts={before.held.attempts}"
            self._add("attempts", text, None if before is None else before.call, lease.call)

    def _check_total_attempts(self) -> None:
        attempts = self._attempts
        limit = sum(call.limit for call in attempts.unseen)
        if attempts.explained > limit:
            text = (
                f"{attempts.explained} attempts have no known claim, but the unknown claims asked for {limit} messages"
            )
            self._add("attempts", text, *attempts.unseen[:3])

    def _check_left(self) -> None:
        for call in self._final_lists:
            place = "in the queue" if call.name == "left" else "a dead letter"
            for held in call.held:
                message = self._history.messages.get(held.id)
                name = f"message {held.seq} of group {held.group}" if message is None else message
                publish = None if message is None else message.publishes[0][0]
                self._add("left", f"{name} is still {place} at the end", publish, call)

    # -- one group -----------------------------------------------------------------------------------------------

    def _check_mutual_exclusion(self, group: str, leases: Iterable[ObservedLease]) -> None:
        holder: ObservedLease | None = None
        until = LONG_AGO
        for lease in sorted(leases, key=lambda lease: lease.since):
            end = lease.live_until(self._tolerance)
            overlap = min(until, end) - lease.since
            if holder is not None and overlap > 0 and not lease.shares_run(holder):
                text = f"group {group}: messages {holder.held.seq} and {lease.held.seq} were both leased"
                self._add("two", f"{text} for {overlap / SECOND:.3f} s", holder.call, lease.call)
            if end > until:
                holder, until = lease, end

    def _check_old_leases(self, group: str, leases: Iterable[ObservedLease]) -> None:
        """Check that no lease settled anything after the next claim of its group."""
        newer: ObservedLease | None = None
        for _, of_claim in groupby(sorted(leases, key=lambda lease: -lease.held.fence), lambda lease: lease.held.fence):
            run = list(of_claim)
            for lease in run:
                for one in lease.settlements:
                    if one.result == DONE and newer is not None and one.call.begun >= newer.since:
                        text = f"group {group}: {one.call.name} of message {lease.held.seq} was accepted"
                        self._add("fenced", f"{text} after a new claim", lease.call, newer.call, one.call)
            if newer is None or run[0].since < newer.since:
                newer = run[0]

    def _check_fences(self, group: str, leases: Iterable[ObservedLease]) -> None:
        last: ObservedLease | None = None
        before: ObservedLease | None = None
        for lease in sorted(leases, key=lambda lease: lease.held.fence):
            if before is not None and before.held.fence == lease.held.fence and before.call is not lease.call:
                self._add("fenced", f"group {group}: two leases have the same fence", before.call, lease.call)
            before = lease
            if last is not None and lease.since <= last.call.begun:
                text = f"group {group}: fence {lease.held.fence} was given before fence {last.held.fence}"
                self._add("fenced", text, lease.call, last.call)
            if last is None or lease.call.begun > last.call.begun:
                last = lease

    def _check_order(self, group: str, messages: Sequence[MessageHistory]) -> None:
        for lease, head in order_violations(messages, self._tolerance):
            text = f"group {group}: message {lease.held.seq} was claimed before message {head.seq}"
            self._add("order", text, head.publishes[0][0], lease.call)
        for early, late in misnumbered(messages):
            text = f"group {group}: {early.id} has seq {early.seq}, and {late.id}, published later, has seq {late.seq}"
            self._add("order", text, early.publishes[-1][0], late.publishes[0][0])

    def _leases_under(self, prefix: str) -> list[ObservedLease]:
        messages = [one for one in self._history.messages.values() if one.group.startswith(prefix)]
        return sorted((lease for message in messages for lease in message.leases), key=lambda lease: lease.since)

    def check_running(self, prefix: str, most: int) -> None:
        """Check the number of groups that certainly ran at once."""
        running: dict[str, tuple[int, Call]] = {}
        for lease in self._leases_under(prefix):
            if lease.place:
                continue
            running[lease.held.group] = max(one.live_until(self._tolerance) for one in lease.run or [lease]), lease.call
            if len(running) > most:
                running = {group: one for group, one in running.items() if one[0] > lease.since}
            if len(running) > most and lease.held.group in running:
                text = f"{len(running)} groups of {prefix}* ran at once, allowed are {most}"
                self._add("limit", text, *{id(call): call for _, call in running.values()}.values())

    def check_rate(self) -> None:
        """Check the number of claims that were certainly in one period. An unclaimed message does not count."""
        leases = [
            lease
            for lease in self._leases_under(LIMITED_PREFIX)
            if not any(one.kind == "unclaim" and one.may_be_applied for one in lease.settlements)
        ]
        most, period = MAX_RATE
        # All messages that a claim takes from one group count once.
        calls = list({(id(lease.call), lease.held.group): lease.call for lease in leases}.values())
        for end in range(most, len(calls)):
            some = calls[end - most : end + 1]
            took = (some[-1].ended or NEVER) - min(call.begun for call in some)
            if took < period * SECOND - self._tolerance:
                text = f"{len(some)} claims of {LIMITED_PREFIX}* took {took / SECOND:.3f} s, allowed are {most} in"
                self._add("limit", f"{text} {period:g} s", some[0], some[-1])

    # -- the queue -----------------------------------------------------------------------------------------------

    def _check_stats(self) -> None:
        known = [(call, call.stats) for call in self._history.calls_of("stats") if call.stats is not None]
        if not known:
            return
        # A killed bulk producer leaves many rows that it never sent. They would widen the bounds until the end.
        bounds = _CountBounds(
            message
            for message in self._history.messages.values()
            if not message.publishes[0][0].producer or message.was_enqueued or message.id in self._left
        )
        last_call, last = known[-1]
        for call, stats in known:
            low, high = bounds.at(call.begun, call.ended or NEVER)
            if call is last_call and self._final_lists:
                # The final lists show which messages are left, even if the outcome of their calls is unknown.
                listed = _CountBounds(one for one in self._history.messages.values() if one.id in self._left)
                high = max(low, listed.at(call.begun, call.ended or NEVER)[1])
            if not low <= stats.messages + stats.dead <= high:
                text = f"stats() returned {stats.messages} messages and {stats.dead} dead letters"
                self._add("stats", f"{text}, but there were {low} to {high} in total", call)
        for call in self._final_lists:
            count = last.messages if call.name == "left" else last.dead
            if count != len(call.held):
                name = "messages" if call.name == "left" else "dead letters"
                text = f"the last stats() returned {count} {name}, but there are {len(call.held)}"
                self._add("stats", text, last_call, call)


class _CountBounds:
    """Lower and upper bounds for the number of messages and dead letters at any time."""

    def __init__(self, messages: Iterable[MessageHistory]) -> None:
        self._begun: list[int] = []
        self._enqueued: list[int] = []
        self._may_leave: list[int] = []
        self._left: list[int] = []
        for message in messages:
            if message.was_enqueued or any(sent.result == UNKNOWN for _, sent in message.publishes):
                self._begun.append(message.begun)
            if message.was_enqueued:
                self._enqueued.append(message.enqueued_at)
            acks = [one for one in message.settlements if one.kind == "ack" and one.may_be_applied]
            if acks:
                self._may_leave.append(max(message.enqueued_at, min(one.call.begun for one in acks)))
            done = [one.call.ended for one in acks if one.result == DONE and one.call.ended is not None]
            if done:
                self._left.append(min(done))
        for times in (self._begun, self._enqueued, self._may_leave, self._left):
            times.sort()

    def at(self, begun: int, ended: int) -> tuple[int, int]:
        """Return the bounds for a call that began and ended at these times."""
        low = bisect_right(self._enqueued, begun) - bisect_right(self._may_leave, ended)
        high = bisect_right(self._begun, ended) - bisect_left(self._left, begun)
        return max(0, low), high


class _AttemptCounter:
    """Checks the attempts of messages.

    An *unseen* claim may have leased messages although its caller got no live lease. Its result is unknown, or it took
    longer than its leases lasted. It explains one extra attempt of each message. It may be applied after its caller
    gave up.

    Attributes:
        unseen: the unseen claims.
        explained: how many attempts they explain so far.
    """

    def __init__(self, history: QueueHistory, tolerance: int, timeout: int) -> None:
        def applied_until(call: Call) -> int:
            if call.result == DONE and call.ended is not None:
                return call.ended
            return max(call.ended or LONG_AGO, call.begun + timeout) + LATE_REQUEST

        def is_unseen(claim: Call) -> bool:
            if claim.result == UNKNOWN or claim.ended is None:
                return True
            return claim.ended - claim.begun >= round(claim.seconds * SECOND) - tolerance

        self.unseen: list[Call] = [call for call in history.calls if call.is_claim and is_unseen(call)]
        self.explained: int = 0
        self._begun = [call.begun for call in self.unseen]
        self._until = [applied_until(call) for call in self.unseen]
        self._longest = max((until - begun for begun, until in zip(self._begun, self._until, strict=True)), default=0)
        redrives = [call for call in history.calls_of("redrive") if call.result in (DONE, UNKNOWN)]
        self._redrives_begun = [call.begun for call in redrives]
        self._redrives_until = list(accumulate(map(applied_until, redrives), max))

    def violations(self, message: MessageHistory) -> Iterator[tuple[ObservedLease | None, ObservedLease]]:
        """Find leases whose attempts cannot be explained. Return the lease before each of them, too."""
        used: set[int] = set()
        before: ObservedLease | None = None
        for lease in message.leases:
            earlier = lease.held.attempts - 1
            since = message.begun if before is None else before.call.begun
            missing = [earlier - base for base in self._possible_attempts(before, lease) if base <= earlier]
            if not missing or not self._explain(min(missing), since, lease.since, used):
                yield before, lease
            before = lease

    def _possible_attempts(self, before: ObservedLease | None, lease: ObservedLease) -> list[int]:
        """Return the possible numbers of attempts after the previous lease."""
        if before is None:
            return [0]
        attempts = before.held.attempts
        possible = [attempts]
        for one in before.settlements:
            if one.kind == "unclaim" and one.may_be_applied:
                if one.is_implied and one.result == DONE and attempts in possible:
                    possible.remove(attempts)
                possible.append(attempts - 1)
            elif one.kind == "dead_letter" and one.may_be_applied:
                if one.result == DONE and attempts in possible:
                    possible.remove(attempts)
                if self._may_be_redriven(one.call.begun, lease.since):
                    possible.append(0)
        return possible

    def _may_be_redriven(self, since: int, until: int) -> bool:
        count = bisect_right(self._redrives_begun, until)
        return count > 0 and self._redrives_until[count - 1] >= since

    def _explain(self, count: int, since: int, until: int, used: set[int]) -> bool:
        """Return True if enough unseen claims can explain these attempts. Add those claims to `used`."""
        if not count:
            return True
        first, last = bisect_left(self._begun, since - self._longest), bisect_right(self._begun, until)
        possible = [index for index in range(first, last) if self._until[index] >= since and index not in used]
        # Use the claims that end first, because they cannot explain later leases.
        chosen = sorted(possible, key=self._until.__getitem__)[:count]
        if len(chosen) < count:
            return False
        used.update(chosen)
        self.explained += count
        return True
