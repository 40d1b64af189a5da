"""Faults during a run: wrong wall clocks, and faults that another program reports in a file.

The clocks are up to a year wrong, and jump every 15 seconds. `docs/internals/proofs.md` describes the file.
"""

from __future__ import annotations

import time
import zlib
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from ..errors import ConfigError

LOST_REPLY = "lost reply"
CLOCKS_STEPPED = "wall clocks stepped"

STEP_SECONDS = 15.0
OFFSETS = (-86_400.0, -3600.0, -61.0, -1.5, 0.0, 0.25, 59.0, 3600.0, 31_536_000.0)
"""How wrong a clock may be (seconds)."""


@dataclass(frozen=True, slots=True)
class Fault:
    """A fault.

    Attributes:
        at: when (ns of `time.monotonic_ns`).
        applied: for lost replies, whether the requests were applied. None if that is unknown.
        on_leader: whether it hit the leader.
        election: how long the cluster had no leader (seconds). None if it always had one.
    """

    at: int
    kind: str
    node: str
    applied: bool | None = None
    count: int = 1
    on_leader: bool = False
    election: float | None = None

    @property
    def is_lost_reply(self) -> bool:
        return self.kind == LOST_REPLY or self.applied is not None


def read_faults(path: Path, offset: float) -> list[Fault]:
    """Read the faults from a file. It may be missing.

    Args:
        offset: the wall clock minus the monotonic clock (seconds).

    Raises:
        ConfigError: A line is not a fault.
    """
    faults: list[Fault] = []
    for number, line in enumerate(path.read_bytes().splitlines() if path.exists() else [], 1):
        if line.strip():
            try:
                faults.append(_fault(orjson.loads(line), offset))
            except (ValueError, KeyError, TypeError, AttributeError) as error:
                raise ConfigError(f"{path}, line {number}: a fault needs time, kind and node ({error})") from error
    return faults


def _fault(line: dict[str, Any], offset: float) -> Fault:
    # The time counts from 1970, or is from `time.monotonic()`. The right reading is the one nearer to the present.
    given, now = float(line["time"]), time.monotonic()
    at = min(given, given - offset, key=lambda reading: abs(reading - now))
    applied, election = line.get("applied"), line.get("election")
    return Fault(
        at=round(at * 1e9),
        kind=str(line["kind"]),
        node=str(line.get("node", "")),
        applied=None if applied is None else bool(applied),
        count=int(line.get("count", 1)),
        on_leader=bool(line.get("leader", False)),
        election=None if election is None else float(election),
    )


class SkewedClock:
    """A wall clock that is wrong. Every few seconds it jumps to another offset.

    Args:
        seed, who: the run's seed and the process. They determine the offsets.
        real: the correct clock (seconds).
    """

    def __init__(self, seed: int, who: str, real: Callable[[], float]) -> None:
        self._name = f"{seed} {who}"
        self._real = real

    def time(self) -> float:
        """Return the wrong time (seconds since 1970)."""
        step = zlib.crc32(f"{self._name} {step_at(time.monotonic())}".encode())
        return self._real() + OFFSETS[step % len(OFFSETS)]

    def time_ns(self) -> int:
        return int(self.time() * 1e9)

    def install(self) -> None:
        """Replace the wall clock of this process."""
        time.time = self.time
        time.time_ns = self.time_ns


def step_at(now: float) -> int:
    """Return the number of jumps until a time of the monotonic clock."""
    return int(now // STEP_SECONDS)


def steps_between(begun: float, ended: float) -> list[float]:
    """Return when clocks jumped between two times of the monotonic clock (seconds)."""
    return [step * STEP_SECONDS for step in range(step_at(begun) + 1, step_at(ended) + 1)]
