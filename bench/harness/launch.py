"""Run one round of a program from `bench/programs` in a new process, and check its messages."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import rqfast

from .events import SIZE
from .measure import Cost, measured
from .servers import Server
from .sizes import Sizes
from .workload import Work, check_published, check_worked

ROOT = Path(__file__).parents[2]
CURRENT = Path(rqfast.__file__).parents[1]
# Some programs first publish to a million groups.
TIMEOUT = 600.0


@dataclass(frozen=True)
class Program:
    """A function and its load.

    Attributes:
        function: its name begins with "publish" or "consume", which decides how a round is checked.
        messages: how many it gets in a normal run on one node.
        groups: None gives each message a new group.
        size: the bytes of each event.
        legacy: it uses the pure-Python transport, which needs the leader's address.
        drains: it leaves none of its messages in the queue.
        other_groups: the queue first gets this many groups with a message that is not due.
    """

    function: Callable[..., Any]
    messages: int
    options: dict[str, Any] = field(default_factory=dict)
    groups: int | None = 1000
    size: int = SIZE
    legacy: bool = False
    drains: bool = True
    other_groups: int = 0

    def run(self, server: Server, sizes: Sizes, source: Path = CURRENT) -> Cost:
        """Run it on a new default queue, with the rqfast in the folder `source`."""
        with nullcontext(server) if source == CURRENT else server.twin() as own:
            return self._run(own, sizes, source)

    def _run(self, server: Server, sizes: Sizes, source: Path) -> Cost:
        messages = sizes.scaled(self.messages, server.nodes)
        work = Work(messages, self.groups or messages)
        server.drop(None)
        if self.other_groups:
            _add_groups(server, messages, self.other_groups, source)
        cost, done = self.launch(server, messages, work.groups, source)
        if self.function.__name__.startswith("publish"):
            check_published(server, None, replace(work, messages=messages + self.other_groups))
        else:
            check_worked(server, None, work, done, self.other_groups if self.drains else None)
        if self.legacy:
            server.drop(None)  # rqfast refuses to open the default queue next to these tables.
        return cost

    def launch(
        self, server: Server, messages: int, groups: int, source: Path = CURRENT
    ) -> tuple[Cost, list[tuple[str, int]]]:
        """Run it on the queue as it is. Return its cost and the handled messages, which the caller must check."""
        job = [server.leader_url if self.legacy else server.url, messages, groups, self.size]
        arguments = [self.function.__module__, self.function.__name__, json.dumps(job), json.dumps(self.options)]
        with _process(arguments, source) as process:
            assert process.stdin and process.stdout
            assert process.stdout.readline() == "ready\n", "the program did not start, see its stderr"
            with measured(server, messages) as cost:
                print(file=process.stdin, flush=True)
                assert process.stdout.readline() == "finished\n", "the program failed or hung, see its stderr"
            result = json.loads(process.communicate("\n")[0])
        assert Path(result["package"]).parents[1] == source, f"the program imported {result['package']}"
        cost.seconds, cost.cpu, cost.latencies = result["seconds"], result["cpu"], result["latencies"]
        cost.imported, cost.memory = result["imported"], result["memory"]
        cost.messages, cost.progress = result["messages"], result["progress"]
        return cost, result["done"]


def _add_groups(server: Server, first: int, groups: int, source: Path) -> None:
    """Fill the queue in another process, so that the program's memory and caches are its own."""
    command = [sys.executable, "-m", "bench.programs.other_groups", server.url, str(first), str(groups)]
    subprocess.run(command, cwd=ROOT, env=os.environ | {"PYTHONPATH": str(source)}, timeout=TIMEOUT, check=True)
    server.snapshot()


@contextmanager
def _process(arguments: list[str], source: Path) -> Iterator[subprocess.Popen[str]]:
    """Start a program. End it and its children after the block, or when it hangs."""

    def kill() -> None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)

    with subprocess.Popen(
        [sys.executable, "-m", "bench.programs", *arguments],
        cwd=ROOT,
        env=os.environ | {"PYTHONPATH": str(source), "PYTHONDONTWRITEBYTECODE": ""},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    ) as process:
        timer = threading.Timer(TIMEOUT, kill)
        timer.start()
        try:
            yield process
        finally:
            timer.cancel()
            kill()
