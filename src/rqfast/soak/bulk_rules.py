"""Checks the calls of the bulk producers against the messages that the queue stored.

The queue is drained at the end, so a message was stored if a claim or a final list returned it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from .journal import DONE, FLUSH, IMPORT, PUBLISH_SOON, REFUSED, UNKNOWN, Call, Held
from .timelines import QueueHistory

Found = Iterator[tuple[str, str, Sequence[Call]]]
"""Violations, each with its rule, its text and the calls that prove it."""


def bulk_violations(history: QueueHistory) -> Found:
    """Find violations of the rules behind, flush, incomplete and resume."""
    rules = _Rules(history)
    imports: dict[str, list[Call]] = defaultdict(list)
    streams: dict[tuple[str, str], list[Call]] = defaultdict(list)
    for call in history.calls:
        if call.name == IMPORT:
            imports[call.producer].append(call)
        elif call.producer:
            calls = streams[call.who, call.producer]
            if call.name == FLUSH:
                # A producer flushes after its first error. So it has made all calls of a round without seeing one.
                yield from rules.order("behind", calls)
                yield from rules.flush(call, calls)
                calls.clear()
            else:
                calls.append(call)
                if call.name != PUBLISH_SOON:
                    yield from rules.incomplete(call)
    # These are the rounds that a kill cut short, and all calls of each producer that continues at `error.index`.
    for calls in streams.values():
        yield from rules.order("behind", calls)
    for name, calls in imports.items():
        yield from rules.order("resume", calls)
        yield from rules.resume(name, calls)


class _Rules:
    def __init__(self, history: QueueHistory) -> None:
        # The copies of each stored message, by their seqs.
        self._stored: dict[str, dict[int, Held]] = {}
        names = {sent.id for call in history.calls if call.producer for sent in call.sent}
        for call in history.calls:
            for held in call.held:
                if held.id in names:
                    self._stored.setdefault(held.id, {})[held.seq] = held

    def order(self, rule: str, calls: Sequence[Call]) -> Found:
        """Check that each group has the first messages of these calls, in order and without a gap."""
        seen: set[str] = set()
        previous: dict[str, tuple[str, Call]] = {}
        for call in calls:
            for sent in call.sent:
                if sent.id in seen:
                    continue
                seen.add(sent.id)
                if sent.id in self._stored and sent.group in previous:
                    name, earlier = previous[sent.group]
                    if name not in self._stored:
                        yield rule, f"{sent.id} was stored behind {name}, which is missing", (earlier, call)
                    elif min(self._stored[name]) > min(self._stored[sent.id]):
                        yield rule, f"{sent.id} was stored before {name} of the same group", (earlier, call)
                previous[sent.group] = sent.id, call

    def flush(self, flush: Call, calls: Sequence[Call]) -> Found:
        """Check that a flush has ended the futures of its round, and stored their messages if it returned."""
        for call in calls if flush.ended is not None else ():
            [sent] = call.sent
            # If `publish_soon` itself raised, the producer knows that the message was not sent.
            was_accepted = call.ended is None or call.ended > flush.begun or call.result != REFUSED
            if call.ended is None:
                yield "flush", f"flush ended while the future of {sent.id} was pending", (call, flush)
            elif flush.result == DONE and was_accepted and sent.id not in self._stored:
                yield "flush", f"flush returned, but {sent.id} was not stored", (call, flush)

    def incomplete(self, call: Call) -> Found:
        """Check `index` and `unknown` of a `publish_many` that failed."""
        if call.result == DONE or call.ended is None:
            return
        if missing := sum(sent.id not in self._stored for sent in call.sent[: call.count]):
            yield "incomplete", f"index was {call.count}, but {missing} of these rows were not stored", (call,)
        # The trial in its headers shows which call has stored a message.
        others = sum(
            any(held.trial == sent.trial for held in self._stored.get(sent.id, {}).values())
            for sent in call.sent[call.count :]
        )
        if others > call.unknown:
            yield "incomplete", f"unknown was {call.unknown}, but {others} rows after index were stored", (call,)

    def resume(self, name: str, calls: Sequence[Call]) -> Found:
        """Check that each row of an import is stored once, and that each call skipped only what could be stored."""
        for row, first in {sent.id: call for call in reversed(calls) for sent in call.sent}.items():
            if len(self._stored.get(row, ())) > 1:
                yield "resume", f"{row} was stored {len(self._stored[row])} times", (first,)
        possible = 0
        for call in calls:
            if missing := sum(f"{name}#{row}" not in self._stored for row in range(call.count)):
                yield "resume", f"{name} reported {call.count} stored rows, but {missing} are missing", (call,)
            skipped = call.count - sum(sent.result == DONE for sent in call.sent)
            if skipped > possible:
                text = f"{name} skipped {skipped} rows, but its earlier calls reported at most {possible}"
                yield "incomplete", text, (call,)
            possible = max(possible, call.count + sum(sent.result == UNKNOWN for sent in call.sent))
