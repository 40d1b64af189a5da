"""Admin operations on the oracle, in the same steps as those of the queue."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from dataclasses import replace
from math import inf
from typing import Any

from .oracle import NO_PRIORITY, OVERDUE, PARKED, DeadLetter, Group, Message, Oracle, Schedule


class AdminCall:
    """An admin operation in progress. `done` counts the messages. For schedules, `group` has their rows."""

    def __init__(self, kind: str, group: Any, seqs: list[int] | None, limit: int | None, step: int) -> None:
        self.kind = kind
        self.group = group
        self.seqs = seqs or []
        self.limit = limit
        self.step = step
        self.done = 0
        self._at = 0
        self._after = -inf
        self._bound: float | None = None

    def take_step(self, oracle: Oracle) -> bool:
        """Do the next step. Return True if there may be more."""
        steps: dict[str, Callable[[Oracle], bool]] = {
            "pause": self._pause,
            "resume": self._resume,
            "pause_queue": self._pause,
            "resume_queue": self._resume,
            "release": self._release,
            "delete": self._delete,
            "cancel": self._cancel,
            "dead_letter": self._dead_letter,
            "purge": self._purge_group,
            "purge_queue": self._purge_queue,
            "redrive": self._redrive,
            "redrive_group": self._redrive,
            "redrive_seqs": self._redrive_seqs,
            "drop": self._drop,
            "schedule": self._schedule,
            "unschedule": self._change_schedule,
            "pause_schedule": self._change_schedule,
            "resume_schedule": self._change_schedule,
            "run_timers": self._run_timers,
        }
        return steps[self.kind](oracle)

    def _pause(self, oracle: Oracle) -> bool:
        oracle.pause(self.group)
        return False

    def _resume(self, oracle: Oracle) -> bool:
        oracle.resume(self.group)
        return False

    def _release(self, oracle: Oracle) -> bool:
        assert self.group is not None
        for message in oracle.of(self.group):
            if message.holder is not None:
                # Expired parking does not count, but expired leases do: they can still be settled.
                is_over = message.holder == PARKED and not message.held_at(oracle.time)
                self.done += not is_over
                message.holder, message.held_until = None, 0.0
        return False

    def _delete(self, oracle: Oracle) -> bool:
        self._remove(oracle, [seq for seq in self.seqs if seq in oracle.messages])
        return False

    def _cancel(self, oracle: Oracle) -> bool:
        bound = self._fix_bound(oracle.last_seq)
        found = [m for m in oracle.messages.values() if m.key == self.group and not oracle.in_work(m)]
        seen = [m.seq for m in sorted(found, key=lambda m: (m.group, Message.order(m))) if m.seq <= bound][: self.step]
        self._remove(oracle, seen)
        return len(seen) == self.step

    def _dead_letter(self, oracle: Oracle) -> bool:
        for seq in self.seqs:
            message = oracle.messages.get(seq)
            if message is not None and not oracle.in_work(message):
                priority = max(0, oracle.groups[message.group].priority)
                del oracle.messages[seq]
                oracle.dead[seq] = DeadLetter(message, priority, "moved by an operator", message.error, oracle.time)
                oracle.drain(message.group)
                self.done += 1
        return False

    def _purge_group(self, oracle: Oracle) -> bool:
        assert self.group is not None
        bound = self._fix_bound(oracle.last_seq)
        may = [one.seq for one in oracle.of(self.group) if one.seq <= bound and not oracle.in_work(one)]
        self._remove(oracle, may[: self.step])
        return len(may) >= self.step

    def _purge_queue(self, oracle: Oracle) -> bool:
        bound = self._fix_bound(oracle.last_seq)
        seen = [seq for seq in sorted(oracle.messages) if self._after < seq <= bound][: self.step]
        self._remove(oracle, seen)
        self._after = seen[-1] if seen else inf
        return len(seen) == self.step

    def _redrive(self, oracle: Oracle) -> bool:
        bound, most = self._fix_bound(oracle.time), self._most()
        letters = [
            letter
            for seq, letter in sorted(oracle.dead.items())
            if seq > self._after and letter.died_at <= bound and self.group in (None, letter.message.group)
        ][:most]
        self._bring_back(oracle, letters)
        self._after = letters[-1].message.seq if letters else inf
        return len(letters) == most and self.done != self.limit

    def _redrive_seqs(self, oracle: Oracle) -> bool:
        chunk = self._next_seqs()
        letters = [oracle.dead[seq] for seq in chunk if seq in oracle.dead]
        self._bring_back(oracle, [one for one in letters if self.group in (None, one.message.group)][: self._most()])
        return self._at < len(self.seqs) and self.done != self.limit

    def _drop(self, oracle: Oracle) -> bool:
        for seq in self._next_seqs():
            if oracle.dead.pop(seq, None) is not None:
                oracle.forget(seq)
                self.done += 1
        return self._at < len(self.seqs)

    def _schedule(self, oracle: Oracle) -> bool:
        name, _, *declared = self.group[0]
        known = oracle.schedules.get(name)
        period = json.loads(declared[2])["when"]
        next_at = int(oracle.time) + period
        if known is None:
            oracle.schedules[name] = Schedule(next_at, *declared)
        elif [known.group, known.event, known.rule] != declared:
            # A run that is due stays.
            if known.next_at > oracle.time and json.loads(known.rule)["when"] != period:
                known.next_at = next_at
            known.group, known.event, known.rule = declared
        oracle.next_timer = oracle.first_timer()
        return False

    def _change_schedule(self, oracle: Oracle) -> bool:
        for name in self.group:
            known = oracle.schedules.get(name)
            if known is not None:
                self.done += 1
                known.paused = self.kind == "pause_schedule"
                if self.kind == "unschedule":
                    del oracle.schedules[name]
        oracle.next_timer = oracle.first_timer()
        return False

    def _run_timers(self, oracle: Oracle) -> bool:
        missed = []
        for name, expected, following, runs, *last in self.group:
            known = oracle.schedules.get(name)
            if known is None or (expected is not None and (known.paused or known.next_at != expected)):
                continue
            self.done += 1
            if any(last):
                missed.append((last[0], known.group, known.last_at))
                group = oracle.groups.setdefault(known.group, Group(0, oracle.new_turn))
                group.priority = max(group.priority, 0)
            for headers, at in runs:
                oracle.last_seq += 1
                seq = oracle.last_seq
                oracle.messages[seq] = Message(seq, known.group, known.event, 0, at, headers, oracle.time)
                group = oracle.groups.setdefault(known.group, Group(0, oracle.new_turn))
                group.priority = max(group.priority, 0)
                known.last_at = at
            known.next_at = known.next_at if following is None else following
        # A missed run that has also expired is kept as a dead letter.
        self._expire(oracle)
        for seq, group_id, due in missed:
            one = oracle.messages.get(seq)
            has_steps = any(saved == seq for saved, _ in oracle.steps)
            if one and (one.due, one.attempts, one.holder) == (due, 0, None) and not has_steps:
                del oracle.messages[seq]
            oracle.drain(group_id)
        oracle.next_timer = oracle.first_timer()
        return False

    def _expire(self, oracle: Oracle) -> bool:
        over = oracle.expired(oracle.time)
        for message in [one for one in over if not one.attempts][: self.step]:
            priority = oracle.groups[message.group].priority
            del oracle.messages[message.seq]
            oracle.dead[message.seq] = DeadLetter(message, max(0, priority), "expired", message.error, oracle.time)
            oracle.drain(message.group)
        for message in [one for one in over if one.attempts][: self.step]:
            is_untouched = not message.was_retried and message.error is None and message.holder != PARKED
            message.expires = OVERDUE if is_untouched else None
        oracle.next_timer = oracle.first_timer()
        return False

    def _fix_bound(self, now: float) -> float:
        """Fix the bound at the first step. Later messages are not affected."""
        if self._bound is None:
            self._bound = now
        return self._bound

    def _most(self) -> int:
        return self.step if self.limit is None else min(self.step, self.limit - self.done)

    def _next_seqs(self) -> list[int]:
        chunk = self.seqs[self._at : self._at + self.step]
        self._at += self.step
        return chunk

    def _remove(self, oracle: Oracle, seqs: Iterable[int]) -> None:
        for seq in seqs:
            message = oracle.messages[seq]
            if not oracle.in_work(message):
                del oracle.messages[seq]
                oracle.forget(seq)
                oracle.drain(message.group)
                self.done += 1

    def _bring_back(self, oracle: Oracle, letters: list[DeadLetter]) -> None:
        new: dict[str, int] = {}
        for letter in letters:
            seq, group = letter.message.seq, letter.message.group
            del oracle.dead[seq]
            oracle.messages[seq] = _as_new(letter)
            new[group] = max(letter.priority, new.get(group, 0))
        for name, priority in new.items():
            known = oracle.groups.setdefault(name, Group(priority, oracle.new_turn))
            if known.priority == NO_PRIORITY:
                known.priority = priority
        self.done += len(letters)


def _as_new(letter: DeadLetter) -> Message:
    return replace(
        letter.message, attempts=0, holder=None, held_until=0.0, error=letter.error, expires=None, was_retried=False
    )
