"""Runs real workers through a random mix of crashes, outages, periodic jobs and changes of speed.

One process runs at a time, with `burst=True`. The test starts the next one until the queue is empty. So it knows which
messages each crash has interrupted. `mix_process.py` has the handlers, and `mix_crash_rules.py` has the rules.
"""

from __future__ import annotations

import json
import random
import sqlite3
import time
from collections import defaultdict
from contextlib import closing
from dataclasses import dataclass, field
from math import inf

from rqfast import Message, connect
from tests.subscriptions.children import SECONDS, lines
from tests.subscriptions.mix_process import CRASHED, VISIBILITY, Setup, work_until_done
from tests.support.processes import ChildProcess

SHOP, LIMITED = "shop/", "shop/limited/"
MAX_PROCESSES = 40
# Handlers stall for at least this many seconds, so that the worker's last claim has arrived.
MIN_STALL = 0.15


@dataclass(eq=False)
class Process:
    """One start of the worker. Processes with the same `skew` share one period of a rate."""

    number: int
    skew: float
    exit_code: int | None = None
    counts: dict | None = None
    # The groups as it has left them.
    groups: list = field(default_factory=list, repr=False)

    @property
    def held(self):
        return [group for group in self.groups if group.state == "running"]


@dataclass(eq=False)
class Call:
    """One call of a handler. `began` and `ended` count events. `result` may be the name of an exception."""

    process: Process
    id: int
    handler: str
    group: str
    attempt: int
    fence: int
    headers: dict
    began: int
    ended: float = inf
    result: str = "interrupted"
    steps: list = field(default_factory=list)


class CrashMix:
    def __init__(self, seed, folder, mutant=None):
        self.dice = random.Random(seed)
        pick = self.dice.choice
        self.options = {
            "concurrency": pick((1, 3, 10, 10)) if seed % 4 == 3 else pick((3, 10)),
            "prefix": (None, SHOP)[seed % 3 == 2],
            "max_attempts": pick((2, 2, 3)),
            "backoff": 0,
            **(pick(({"prefetch": 0}, {"prefetch": 8}, {"run": 3}, {"run": 3, "prefetch": 6})) if seed % 2 else {}),
        }
        if seed % 8 in (0, 6) and seed:
            self.options |= {"batch": 3, "concurrency": 9}
        self.limit = pick(({}, {"running": 1}, {"running": 2}, {"rate": (15, VISIBILITY / 2)}))
        self.setup = Setup(folder, self.options, is_plain=seed // 2 % 2 == 1, mutant=mutant)
        self.processes, self.calls, self.plans, self.dead = [], [], {}, {}
        self.calls_of = defaultdict(list)
        self._events = 0

    def __str__(self):
        return f"{self.options} {self.limit}, plain: {self.setup.is_plain}, the worker's log is in {self.setup.folder}"

    def _messages(self):
        """Return many quick messages. A few of them, and none of the first ones, cause trouble."""
        pick, last = self.dice.choice, self.options["max_attempts"]
        groups = [f"{SHOP}free/{n}" for n in range(pick((20, 150)))] + [f"{LIMITED}{n}" for n in range(6)]
        plans = [{} for _ in range(3 * len(groups) + 100)]
        troubles = [
            *[{"crashes": "always", "seconds": pick((0, 0.01))} for _ in range(pick((1, 1, 2)))],
            *[{"crashes": "once", "steps": True}] * pick((0, 1)),
            *[{"stalls": True}] * 2,
            *[{"seconds": 0.03}] * 4,
            *[{"steps": True, "errors": self.dice.randrange(last)} for _ in range(6)],
            {"steps": True, "outage": pick(("at first", "in charge", "in reserve"))},
            {"outage": "at first", "errors": pick((0, last - 1))},
            {"errors": last - 1, "resumes": f"{SHOP}paused"},
        ]
        for position, plan in zip(self.dice.sample(range(40, len(plans)), len(troubles)), troubles, strict=True):
            plans[position] = plan
        return [Message(pick(groups), plan) for plan in plans] + [Message(f"{SHOP}paused", {"crashes": "once"})]

    def play(self):
        with connect(self.setup.database, clock=self.setup.now, synchronous="NORMAL") as queue:
            if self.limit:
                queue.limit(LIMITED, **self.limit)
            queue.pause(f"{SHOP}paused")
            messages = self._messages()
            self.plans = {seq: one.event for seq, one in zip(queue.publish_many(messages), messages, strict=True)}
            while len(self.processes) < MAX_PROCESSES:
                process = self._run_process(queue)
                if process.exit_code == CRASHED and self.dice.random() < 0.5:
                    queue.release([group.group_id for group in process.held])
                elif process.exit_code == CRASHED or (process.exit_code == 0 and self._has_more_to_do(process)):
                    self.setup.skew += VISIBILITY + 1
                else:
                    break
            self.dead = {letter.seq: letter for letter in queue.dead_letters(limit=10_000)}

    def _has_more_to_do(self, process):
        # The periodic jobs only run after the clock has moved.
        return not process.skew or any(
            one.group_id.startswith(SHOP) and one.state != "paused" for one in process.groups
        )

    def _run_process(self, queue):
        process = Process(len(self.processes), self.setup.skew)
        self.processes.append(process)
        child = ChildProcess(target=work_until_done, args=(self.setup,), daemon=True)
        child.start()
        try:
            end = time.monotonic() + SECONDS
            while child.is_alive():
                assert time.monotonic() < end, f"waited {SECONDS:g} s for {process}, stall: {self.setup.stall.exists()}"
                if self.setup.stall.exists():
                    child.join(MIN_STALL)
                    self._end_stall(queue)
                child.join(0.01)
        finally:
            child.kill()
            child.join()
        process.exit_code, process.groups = child.exitcode, queue.groups(limit=10_000)
        self._read_notes(process)
        return process

    def _end_stall(self, queue):
        """Let the handlers turn quick again, but only when the worker has returned what it had claimed ahead."""
        held = queue.groups(state="running", prefix=SHOP, limit=10_000)
        # Suspects keep their leases while they wait for their turn.
        waiting = "SELECT seq FROM rqfast_5_notes WHERE crashes+(started NOTNULL)>1 AND started IS NOT attempts+1"
        with closing(sqlite3.connect(self.setup.database, timeout=SECONDS)) as db:
            suspects = {seq for (seq,) in db.execute(waiting)}
        if len({one.head_seq for one in held} - suspects) <= self.options["concurrency"] + self.options.get(
            "prefetch", 0
        ):
            self.setup.stall.unlink()

    def _read_notes(self, process):
        for line in lines(self.setup.folder)[self._events :]:
            self._events += 1
            kind, seq, *fields = json.loads(line)
            if kind == "begins":
                self.calls.append(Call(process, seq, *fields, began=self._events))
                self.calls_of[seq].append(self.calls[-1])
            elif kind == "ends":
                self.calls_of[seq][-1].ended, self.calls_of[seq][-1].result = self._events, fields[0]
            elif kind == "step":
                self.calls_of[seq][-1].steps.append(fields[0])
            else:
                process.counts = fields[0]
        for call in self.calls:
            call.ended = min(call.ended, self._events + 0.5)
