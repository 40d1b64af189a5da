"""The history of a run: what each process called, and what the queue answered.

Each process writes a journal, a file of JSON lines. It writes a `Call` when the call begins, and again with its result.
If the process is killed during the call, the second line is missing, and the result of the call is unknown. A line that
the kill cut short is ignored. There are two other lines:

    {"event": "ready"}              the process has opened the queue
    {"event": "failed", "error"}    the process cannot continue

All times are nanoseconds of `time.monotonic_ns`, a clock that all processes of a machine share.
"""

from __future__ import annotations

import multiprocessing
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import Any, NamedTuple, Self

import orjson

from .errors import SoakError

SECOND = 1_000_000_000

# The name of the call that has the runs of schedules.
SCHEDULE = "schedule"
# The names of calls that only bulk producers make. An import is a `publish_many` with `resume=`.
PUBLISH_SOON, FLUSH, IMPORT = "publish_soon", "flush", "import"
# The names of claims that take runs: `claim_run`, a `Worker` with `run=`, and one with `batch=` and `run=`.
CLAIM_RUN, WORKER_RUN, WORKER_BATCH = RUN_CLAIMS = "claim_run", "worker_run", "worker_batch"
CLAIMS = ("claim", "claim_many", *RUN_CLAIMS)
# The name of the call that reads the table of effects at the end.
EFFECTS = "effects"

DONE, LOST, REFUSED, UNKNOWN = "done", "lost", "refused", "unknown"
"""The results of a call. DONE: it was applied. LOST: the lease was lost, so nothing changed. REFUSED: nothing was
applied (`Unavailable`). UNKNOWN: it may have been applied (`OutcomeUnknown`, or a kill)."""


class Sent(NamedTuple):
    """A message in a publish.

    Attributes:
        id: its name in the history.
        result: the result for this message.
        seq: its seq, or None if it is unknown.
        delay: seconds until it is due.
        trial: 1 for the first publish of the message, 2 for the first retry, and so on.
        is_compressed: whether it is a large event of a publisher with `compress=True`.
    """

    id: str
    group: str
    result: str
    seq: int | None = None
    delay: float = 0.0
    trial: int = 1
    is_compressed: bool = False


class Held(NamedTuple):
    """A message as a worker received it.

    Attributes:
        seq, group, id, attempts, fence: of the message and its lease.
        trial: the publish that enqueued it.
        intact: whether its content is unchanged.
    """

    seq: int
    group: str
    id: str
    attempts: int
    fence: int
    trial: int = 1
    intact: bool = True


class Settled(NamedTuple):
    """A lease in a settlement, with the result for this lease."""

    seq: int
    fence: int
    result: str


class RecordedStats(NamedTuple):
    messages: int
    dead: int


@dataclass(slots=True)
class Call:
    """A call of a process.

    Attributes:
        n: the number of the call in this process.
        name: the method. "left" and "dead" list the messages and the dead letters at the end of the run.
        begun, ended: times in ns. `ended` is None if the process was killed during the call.
        result: DONE, LOST, REFUSED or UNKNOWN.
        sent: the messages of a publish.
        held: the leases that a claim returned, or the messages of a list.
        settled: the leases that the call settles. For a claim, those of `ack=`.
        seconds: the visibility of a claim or an extend, or the delay of a nack, a defer or an unclaim.
        limit: how many leases a claim asked for.
        count: the result of a redrive, or how many rows a bulk producer's `publish_many` reported as stored.
        prefix: a claim asked only for the groups whose names begin with this.
        producer: the bulk producer that made the call, or the name of its import. A `publish_soon` ends when the
            producer reads its future after the next flush.
        unknown: how many rows after the first `count` may have been stored.
        has_effects: an ack also adds a row for each of its messages to the table of effects.
        effects: the rows of that table, in the order of their commits. Each is the name of a message.
    """

    who: str
    n: int
    name: str
    begun: int
    ended: int | None = None
    result: str = UNKNOWN
    sent: Sequence[Sent] = ()
    held: Sequence[Held] = ()
    settled: Sequence[Settled] = ()
    seconds: float = 0.0
    limit: int = 0
    count: int = 0
    stats: RecordedStats | None = None
    prefix: str = field(default="", kw_only=True)
    producer: str = field(default="", kw_only=True)
    unknown: int = field(default=0, kw_only=True)
    has_effects: bool = field(default=False, kw_only=True)
    effects: Sequence[str] = field(default=(), kw_only=True)

    @property
    def kind(self) -> str:
        """The kind of settlement: ack, nack, defer, extend, dead_letter or unclaim."""
        return "ack" if self.is_claim else self.name.removesuffix("_many")

    @property
    def is_claim(self) -> bool:
        return self.name in CLAIMS

    @property
    def takes_runs(self) -> bool:
        return self.name in RUN_CLAIMS

    def __str__(self) -> str:
        took = "killed" if self.ended is None else f"{(self.ended - self.begun) / SECOND:.3f} s, {self.result}"
        return f"{self.who} call {self.n}: {self.name} at {self.begun / SECOND:.3f} ({took})"


class RunFolder:
    """The folder that the processes of a run share.

    The processes write their journals and logs into it, and their parent sends them signals. A signal is an empty file:
    "slow" (pause publishing), "hold" (keep the messages of the next claim), "drain" (only empty the queue) or "stop".
    """

    def __init__(self, path: Path) -> None:
        self.path = path

    def send_signal(self, name: str) -> None:
        self._signal(name).touch()

    def clear_signal(self, name: str) -> None:
        self._signal(name).unlink(missing_ok=True)

    def has_signal(self, name: str) -> bool:
        """Return True if the signal was sent. Raise SoakError if the parent process has ended."""
        parent = multiprocessing.parent_process()
        if parent is not None and not parent.is_alive():
            raise SoakError("the parent process has ended")
        return self._signal(name).exists()

    def journal(self, who: str) -> Path:
        return self.path / f"{who}.jsonl"

    def log(self, who: str) -> Path:
        return self.path / f"{who}.log"

    def calls(self) -> Iterator[Call]:
        """Read the calls of all processes."""
        for path in sorted(self.path.glob("*.jsonl")):
            # The second line of a call replaces the first one.
            yield from map(_call, {line["n"]: line for line in _read_lines(path)[0] if "n" in line}.values())

    def _signal(self, name: str) -> Path:
        return self.path / f"{name}.signal"


class Journal:
    """Writes a journal. Each line is in the file when `write` returns, so a kill cannot remove it."""

    def __init__(self, path: Path) -> None:
        self.who = path.stem
        self._file = path.open("xb", buffering=0)
        self._numbers = count(1)

    def begin(self, name: str, **fields: Any) -> Call:
        """Write that a call begins now."""
        call = Call(self.who, next(self._numbers), name, time.monotonic_ns(), **fields)
        self.write(call)
        return call

    def write(self, line: Call | dict[str, str]) -> None:
        data = orjson.dumps(line, default=tuple, option=orjson.OPT_APPEND_NEWLINE)  # orjson refuses named tuples.
        while data:
            data = data[self._file.write(data) :]

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._file.close()


@dataclass(slots=True)
class JournalMonitor:
    """Follows the journal of a running process.

    Attributes:
        path, offset: the journal, and how far it was read.
        is_ready: whether the process has opened the queue.
        published: how many messages were published for certain.
        done: how many messages were acknowledged for certain.
        leases: how many messages the last claim returned.
        error: why the process cannot continue.
    """

    path: Path
    offset: int = 0
    is_ready: bool = False
    published: int = 0
    done: int = 0
    leases: int = 0
    error: str | None = None

    def update(self) -> None:
        lines, self.offset = _read_lines(self.path, self.offset)
        for line in lines:
            if "event" in line:
                self.is_ready = True
                self.error = line.get("error")
                if "child" in line:
                    child = JournalMonitor(self.path.with_stem(line["child"]))
                    child.update()
                    self.published += child.published
            elif line["ended"] is not None:
                call = _call(line)
                self.published += sum(sent.result == DONE for sent in call.sent)
                self.leases = len(call.held)
                if call.kind == "ack":
                    self.done += sum(settled.result == DONE for settled in call.settled)


def _read_lines(path: Path, offset: int = 0) -> tuple[list[dict[str, Any]], int]:
    """Read the complete lines after an offset, and return them with the next offset."""
    if not path.exists():
        return [], offset
    with path.open("rb") as file:
        file.seek(offset)
        data = file.read()
    end = data.rfind(b"\n") + 1
    return [orjson.loads(line) for line in data[:end].splitlines()], offset + end


def _call(line: dict[str, Any]) -> Call:
    for name, row_type in (("sent", Sent), ("held", Held), ("settled", Settled)):
        line[name] = [row_type(*row) for row in line[name]]
    line["stats"] = line["stats"] and RecordedStats(*line["stats"])
    return Call(**line)
