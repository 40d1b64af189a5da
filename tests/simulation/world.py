"""Plays a scenario with real workers on a real queue, and records what happens. `rules.py` judges the record."""

from __future__ import annotations

import asyncio
import json
import random
import sqlite3
import threading
import time
from dataclasses import dataclass, field
from itertools import groupby
from math import inf

import rqfast
from rqfast import Ack, Context, Message, Retry
from rqfast.sql.names import table_names
from tests.simulation.scenarios import ON_ERROR, RETRY_SECONDS, Job
from tests.support.machine import EPOCH, REQUEST_TIMEOUT, Loop, Machine

VISIBILITY = 30
RESTART_SECONDS, BURST_PAUSE = 1, 40
# A broken message works after this many calls, so that a simulation also ends if good messages are stuck.
MAX_BROKEN_CALLS = 200

# Earlier releases run here too, and they have other names.
MESSAGES, GROUPS, NOTES, STATE, QUEUED, FOLLOWING = map(
    table_names(None).get, ("messages", "groups", "notes", "state", "queued", "following")
)
TABLES = f"""
CREATE TABLE effects(seq INT);
CREATE TABLE claims(seq INT, at REAL);
CREATE TABLE ends(seq INT, at REAL);
CREATE TRIGGER note_end AFTER DELETE ON {MESSAGES} BEGIN INSERT INTO ends SELECT OLD.seq, t FROM {STATE}; END;
"""
if QUEUED:
    CLAIMS = f"""
    CREATE TRIGGER note_claim AFTER UPDATE OF last_claimed_at ON {GROUPS} WHEN NEW.leased IS NOT NULL
    BEGIN INSERT INTO claims VALUES(NEW.leased, NEW.last_claimed_at); END;
    CREATE TRIGGER note_run AFTER UPDATE OF newest ON {GROUPS} WHEN NEW.newest IS NOT NULL BEGIN
        INSERT INTO claims SELECT seq, NEW.last_claimed_at FROM {QUEUED}
        WHERE group_id=NEW.group_id AND (rank,due,seq)<=(+NEW.last_rank,+NEW.last_due,+NEW.last_seq)
            AND token IS NOT NULL AND seq<>NEW.leased;
    END;
    """
    LEASED = f"""
    SELECT seq, q.group_id, q.attempts, started FROM {QUEUED} q LEFT JOIN {NOTES} USING(seq)
    WHERE token GLOB :token ORDER BY seq
    """
else:
    # These releases keep a lease in the row of its message.
    CLAIMS = f"""
    CREATE TRIGGER note_claim AFTER UPDATE OF attempts ON {MESSAGES} WHEN NEW.attempts>OLD.attempts
    BEGIN INSERT INTO claims SELECT NEW.seq, t FROM {STATE}; END;
    """
    LEASED = f"""
    SELECT * FROM {MESSAGES} WHERE locked_by GLOB :token
    UNION SELECT * FROM {MESSAGES} WHERE seq IN (SELECT seq FROM {FOLLOWING} WHERE is_held AND token GLOB :token)
    """


class Failure(Exception):
    """The handler's own error."""


@dataclass(eq=False)
class Process:
    """One start of the worker. It claims from `began` until `stopped`."""

    name: str
    began: float = inf
    stopped: float = inf
    is_alive: bool = True
    has_finished: bool = False
    worker: rqfast.Worker = field(default=None, repr=False)
    task: asyncio.Task = field(default=None, repr=False)
    waiting_claims: dict = field(default_factory=dict, repr=False)


@dataclass(eq=False)
class Record:
    """What became of a message."""

    job: Job
    seq: int
    calls: list = field(default_factory=list)
    interruptions: list = field(default_factory=list)
    crashes: int = 0
    errors: int = 0
    waits: int = 0
    steps: int = 0
    claims: list = field(default_factory=list)
    claimed: float = inf
    ended: float = inf
    reason: str | None = None


@dataclass(eq=False)
class Call:
    """One call of a handler. `attempts` has the record of each message, and its `ctx.attempt`.

    `claims` has the id and the fence of each message, which differ for each of its claims.
    """

    process: Process = field(repr=False)
    attempts: dict = field(repr=False)
    claims: list = field(repr=False)
    began: float
    ended: float = inf
    result: str = "cancelled"

    @property
    def service(self):
        return next(iter(self.attempts)).job.service


@dataclass(eq=False)
class Interruption:
    """The end of a process, or an outage that may have ended leases. `charged` has the messages that it counts for."""

    at: float
    process: Process | None = field(repr=False)
    culprit: int | None = None
    charged: list = field(default_factory=list, repr=False)


class World:
    def __init__(self, scenario, seed, path):
        random.seed(seed)
        self.scenario, self.dice = scenario, random.Random(seed)
        self.machine = Machine(self.dice, scenario.reply)
        self.records, self.calls, self.processes, self.interruptions, self.outages = {}, [], [], [], []
        self.effects, self.changed_payloads = [], 0
        self._path, self._options = path, {"clock": time.time, "synchronous": "OFF"}
        self._incidents, self._seen = sorted(scenario.incidents, key=lambda one: one.seen), 0
        self._queue = rqfast.connect(path, **self._options)
        self._db = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
        self._db.row_factory = sqlite3.Row
        self._db.executescript(TABLES + CLAIMS)

    def play(self):
        scenario, machine, read = self.scenario, self.machine, self._db.execute
        for service in scenario.services:
            if service.limit:
                self._queue.limit(service.name, **service.limit)
        for at, jobs in groupby(scenario.jobs, lambda job: job.at):
            machine.at(at, self._publish, list(jobs))
        for _ in range(scenario.processes):
            machine.at(0, self._start)
        machine.run_until(scenario.jobs[-1].at + 1)
        while machine.now < scenario.max_seconds and read(f"SELECT 1 FROM {MESSAGES} LIMIT 1").fetchall():
            machine.run_until(machine.now + 5)
        for seq, at in read("SELECT * FROM ends"):
            self.records[seq].ended = at - EPOCH
        for seq, at in read("SELECT * FROM claims"):
            self.records[seq].claims.append(at - EPOCH)
            self.records[seq].claimed = at - EPOCH
        for letter in self._queue.dead_letters(limit=10_000):
            self.records[letter.seq].reason = letter.reason
        self.effects = [self.records[seq] for (seq,) in read("SELECT * FROM effects ORDER BY rowid")]

    def _publish(self, jobs):
        seqs = self._queue.publish_many([Message(job.group, {"amount": 5}, expires=job.expires) for job in jobs])
        self.records |= {seq: Record(job, seq) for seq, job in zip(seqs, jobs, strict=True)}

    # -- processes ----------------------------------------------------------------------------------------

    def _start(self):
        process = Process(f"p{len(self.processes)}")
        self.processes.append(process)
        process.worker = rqfast.Worker(self._path, name=process.name, **self._options)
        process.worker.on_startup(lambda _: setattr(process, "began", self.machine.now))
        for service in self.scenario.services:
            outcome = ON_ERROR[service.on_error]
            on_error = outcome and (lambda *_, outcome=outcome: outcome)
            declare = process.worker.subscriber(
                prefix=service.name if len(self.scenario.services) > 1 else None,
                name=service.name, on_error=on_error, **service.options,
            )  # fmt: skip
            declare(self._handler(process, service))
        process.task = Loop(self.machine, process).create_task(self._serve(process))

    async def _serve(self, process):
        try:
            await process.worker.serve(burst=self.scenario.is_burst)
            process.has_finished = process.stopped == inf
        except rqfast.Unavailable:
            pass  # It has started or stopped in an outage.
        except Exception as error:
            self.machine.errors.append(repr(error))
        self._end(process)

    def _replace(self, process):
        if process.stopped == inf:
            process.stopped = self.machine.now
            self.machine.at(self.machine.now + (BURST_PAUSE if process.has_finished else RESTART_SECONDS), self._start)

    def _end(self, process, culprit=None):
        machine = self.machine
        self._replace(process)
        process.is_alive = False
        for call in self.calls:
            if call.process is process and call.ended == inf:
                call.ended, call.result = machine.now, "interrupted"
        self._note_end(Interruption(machine.now, process, culprit))

    def _note_end(self, end):
        """Wait for the last requests of the process. An outage also delays them if it begins while they travel."""
        machine = self.machine
        arrived = min(max(end.at, machine.down_until), end.at + REQUEST_TIMEOUT) + machine.reply
        if machine.now < arrived:
            machine.at(arrived, self._note_end, end)
        else:
            self._note(end)

    def _note(self, interruption):
        self.interruptions.append(interruption)
        token = f"~{interruption.process.name}@*" if interruption.process else "~*"
        rows = [dict(row) for row in self._db.execute(LEASED, {"token": token})]
        for row in rows:
            self.records[row["seq"]].interruptions.append(interruption)
            if row.get("started") == row["attempts"]:
                interruption.charged.append(self.records[row["seq"]])
        if rows and interruption.process and self.scenario.is_supervised:
            self._queue.release(list(dict.fromkeys(row["group_id"] for row in rows)))

    def _cause(self, incident):
        machine, serving = self.machine, [one for one in self.processes if one.began < one.stopped == inf]
        if incident.kind == "outage":
            machine.down_until = max(machine.down_until, machine.now + incident.seconds)
            self.outages.append((machine.now, machine.down_until))
            machine.at(machine.down_until, self._note, Interruption(machine.down_until, None))
        elif incident.kind == "deploy":
            for process in serving:
                self._replace(process)
                process.worker.stop()
        elif serving:
            self._end(self.dice.choice(serving))

    # -- handlers -----------------------------------------------------------------------------------------

    def _handler(self, process, service):
        async def handle_list(events: list, contexts: list[Context]):
            call = self._begin(process, events, contexts)
            try:
                for record, ctx in zip(call.attempts, contexts, strict=True):
                    await self._steps(call, record, ctx)
                await asyncio.sleep(max(record.job.seconds for record in call.attempts))
                return await asyncio.sleep(inf) if self._crashes(call) else self._outcome(call)
            finally:
                call.ended = min(call.ended, self.machine.now)

        def handle_list_plainly(events: list, contexts: list[Context]):
            call, sleep = self._begin(process, events, contexts), threading.current_thread().sleep
            sleep(max(record.job.seconds for record in call.attempts))
            return sleep(inf) if self._crashes(call) else self._outcome(call)

        async def handle(event, ctx: Context):
            return await handle_list([event], [ctx])

        if "batch" in service.options:
            return handle_list_plainly if service.is_plain else handle_list
        return (lambda event, ctx: handle_list_plainly([event], [ctx])) if service.is_plain else handle

    def _begin(self, process, events, contexts):
        attempts = {self.records[ctx.id]: ctx.attempt for ctx in contexts}
        call = Call(process, attempts, [(ctx.id, ctx.fence) for ctx in contexts], self.machine.now)
        self.calls.append(call)
        for record, event in zip(call.attempts, events, strict=True):
            record.calls.append(call)
            self.changed_payloads += event != {"amount": 5}
            event["amount"] *= 100
        self._seen += len(events)
        while self._incidents and self._incidents[0].seen <= self._seen:
            self.machine.at(self.machine.now + self._incidents[0].delay, self._cause, self._incidents.pop(0))
        return call

    async def _steps(self, call, record, ctx):
        async def charge():
            record.steps += 1

        if record.job.has_step:
            await ctx.step("charge", charge)
        if record.job.sleep:
            call.result = "asleep"
            await ctx.sleep(record.job.sleep)
            call.result = "cancelled"

    def _crashes(self, call):
        """Kill the process if a message wants that. One that also waits does both in turns."""
        for record in call.attempts:
            if record.crashes < record.job.crashes and record.waits >= min(record.crashes, record.job.waits):
                record.crashes += 1
                self._end(call.process, record.seq)
                return True
        return False

    def _is_broken(self, call):
        if not any(record.job.is_broken and len(record.calls) < MAX_BROKEN_CALLS for record in call.attempts):
            return False
        good = (one for one in self.records.values() if one.job.service is call.service and one.job.is_good)
        return any(self._db.execute(f"SELECT 1 FROM {MESSAGES} WHERE seq=?", [one.seq]).fetchall() for one in good)

    def _outcome(self, call):
        call.ended = self.machine.now
        if self._is_broken(call):
            call.result = "failed"
            raise Failure
        for record in call.attempts:
            if record.waits < record.job.waits:
                record.waits, call.result = record.waits + 1, "waits"
                return Retry(RETRY_SECONDS, count=False)
            if record.errors < record.job.errors and record.job.errors_from <= call.ended < record.job.errors_until:
                record.errors, call.result = record.errors + 1, "failed"
                raise Failure
        call.result = "done"
        if not call.service.has_effects:
            return None
        seqs = json.dumps([record.seq for record in call.attempts])
        return Ack(with_statements=[["INSERT INTO effects SELECT value FROM json_each(?)", seqs]])
