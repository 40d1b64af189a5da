"""The file with the results of a run. It is valid after each benchmark, so a failure or a kill loses no other."""

from __future__ import annotations

import json
from collections.abc import Iterable
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from .report import Row


@dataclass
class Results:
    """The results of a run.

    Attributes:
        whole: it was started with all benchmarks, real sizes and a real rqlited, so it may replace the docs.
        benchmarks: the outcome, rows and chart data of each benchmark, by its id.
    """

    machine: dict[str, str] = field(default_factory=dict)
    whole: bool = False
    benchmarks: dict[str, dict[str, Any]] = field(default_factory=dict)

    @classmethod
    def load(cls, path: Path) -> Results:
        """Read a file."""
        return cls(**json.loads(path.read_text(encoding="utf-8")))

    def save(self, path: Path) -> None:
        """Replace the file in one step."""
        path.parent.mkdir(parents=True, exist_ok=True)
        draft = path.with_suffix(".new")
        draft.write_text(json.dumps(asdict(self)), encoding="utf-8")
        draft.replace(path)

    def resume(self, path: Path, *, quick: bool) -> None:
        """Continue the run in a file, and record when and with which version."""
        earlier = self.load(path)
        note = f"rqfast {self.machine['rqfast']}: {self.machine['command']}"
        self.machine = earlier.machine | {f"continued {self.machine['date']}": note}
        self.whole, self.benchmarks = earlier.whole and not quick, earlier.benchmarks

    def expect(self, names: Iterable[str]) -> None:
        """List the benchmarks that will run."""
        for name in names:
            self.record(name, "not run", {})

    def record(self, name: str, outcome: str, data: dict[str, Any]) -> None:
        """Store what a benchmark has reported."""
        self.benchmarks[name] = data | {"outcome": outcome}

    def has(self, name: str) -> bool:
        """Return whether a benchmark has passed."""
        return self.benchmarks.get(name, {}).get("outcome") == "passed"

    def rows(self) -> list[Row]:
        """Return all rows."""
        return [Row(**row) for data in self.benchmarks.values() for row in data.get("rows", [])]
