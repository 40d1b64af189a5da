r"""`python -m tests.soak`: runs a soak while it causes faults, then checks with `rqfast verify` that the nodes agree.

Its proxies lose, delay and corrupt data. `--rtt`, `--jitter` and their forms for nodes delay all traffic for the whole
run, and default to 0. The delay does not limit the throughput. The bytes of a connection keep their order, but one
connection can overtake another.

With a delay, each call takes longer, so require fewer messages. A short run also has fewer faults of each kind:

    python -m tests.soak --minutes 10 --every 15 --each 2 --rtt 40 --jitter 20 --node-rtt 10 --node-jitter 10 \
        -- --need-messages 50000

The soak's own requests are too small to fill a Raft log. `--imports` adds large ones, in another queue. The run then
fails unless each node has cut its log and has caught up at the end:

    python -m tests.soak --minutes 10 --each 2 --imports 6
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import rqfast
from rqfast.backends.hub.address import HUB_VARIABLE
from tests.soak.faulty_clients import VARIABLE
from tests.soak.imports import Imports
from tests.soak.injector import Injector
from tests.soak.site import Site, site
from tests.support.link import NO_DELAYS, Delays

BROKEN, TOO_LITTLE = 1, 2
QUEUE = "soak"
VERIFY_SECONDS = 120.0
QUIET = 5.0

Say = Callable[[str], None]


@dataclass(frozen=True)
class Settings:
    """The settings of a run.

    Attributes:
        nodes: the number of rqlited nodes, 0 for the dev server.
        minutes: the duration of the soak.
        every: seconds between two faults.
        report: a folder for the report.
        broken: the name of a faulty client, "" for none.
        each: how often each kind of fault must happen.
        needs: what the soak must cover, as options of `rqfast soak`.
        arguments: more options of `rqfast soak`.
        seed: of all random choices.
        hub: whether all clients use a hub, which fails too.
        delays: the round trips between clients and nodes, and between nodes.
        jitter: the most that is added to these round trips at random.
        imports: MB a second that another client imports meanwhile, 0 for none.
    """

    nodes: int = 3
    minutes: float = 30.0
    every: float = 20.0
    report: Path | None = None
    broken: str = ""
    each: int = 0
    needs: dict[str, int] = field(default_factory=dict)
    arguments: tuple[str, ...] = ()
    seed: int = 1
    hub: bool = False
    delays: Delays = NO_DELAYS
    jitter: Delays = NO_DELAYS
    imports: float = 0.0


def run(settings: Settings, say: Say) -> int:
    """Run the soak. Return its exit status, or 1 if the nodes do not agree at the end.

    Raises:
        ServerError: The servers did not start.
    """
    folder = Path(tempfile.mkdtemp(prefix="rqfast-injected-"))
    status = BROKEN
    try:
        with site(settings.nodes, settings.seed, settings.hub, settings.delays, settings.jitter) as place:
            status = _soak(settings, place, folder, say)
            if not settings.broken:
                status = status or _verify(place, say)
    finally:
        if settings.report is not None:
            settings.report.mkdir(parents=True, exist_ok=True)
            shutil.copy(folder / "faults.jsonl", settings.report)
        if status in (0, 2) or settings.broken:
            shutil.rmtree(folder, ignore_errors=True)
        else:
            say(f"The files of the run are in {folder}")
    return status


def _soak(settings: Settings, place: Site, folder: Path, say: Say) -> int:
    faults = folder / "faults.jsonl"
    injector = Injector(place, faults, settings.every, settings.minutes * 60 - QUIET)
    imports = Imports(place.cluster, place.url, settings.imports) if place.cluster and settings.imports else None
    (folder / "tmp").mkdir()
    with subprocess.Popen(
        _command(settings, place, faults),
        env=_environment(folder / "tmp")
        | ({VARIABLE: settings.broken} if settings.broken else {})
        | ({HUB_VARIABLE: place.hub.address} if place.hub else {}),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
    ) as soak:
        assert soak.stdout is not None
        began = False
        for line in soak.stdout:
            say(line.rstrip("\n"))
            if line.startswith("Soaking") and not began:
                began = True
                injector.start()
                if imports:
                    imports.start()
            elif line.startswith("Draining"):
                threading.Thread(target=injector.stop, name="repair").start()
                if imports:
                    imports.stop()
    injector.stop()
    for reason in injector.failed:
        say(f"Cannot cause or repair a fault: {reason}")
    if imports:
        imports.stop()
        if not imports.report(say):
            return BROKEN
    rare = [f"{kind} ({times})" for kind, times in injector.made.items() if times < settings.each]
    if rare and not soak.returncode:
        say(f"Inconclusive: expected at least {settings.each} faults of each kind: {', '.join(rare)}")
        return TOO_LITTLE
    return soak.returncode


def _verify(place: Site, say: Say) -> int:
    done = subprocess.run(
        [sys.executable, "-m", "rqfast.cli", "verify", place.real_url, "--queue", QUEUE, "--wait", "60"],
        env=_environment(None),
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        encoding="utf-8",
        timeout=VERIFY_SECONDS,
    )
    say(f"rqfast verify, exit status {done.returncode}:\n{done.stdout.rstrip()}")
    return BROKEN if done.returncode else 0


def _command(settings: Settings, place: Site, faults: Path) -> Sequence[str]:
    options = ["--minutes", f"{settings.minutes:g}", "--queue", QUEUE, "--keep", "--faults", str(faults)]
    options += ["--seed", str(settings.seed), "--wrong-clocks"]
    if settings.report is not None:
        options += ["--report", str(settings.report)]
    for name, least in settings.needs.items():
        options += [f"--need-{name}", str(least)]
    program = "tests.soak.faulty_clients" if settings.broken else "rqfast.cli"
    return [sys.executable, "-m", program, "soak", place.url, *options, *settings.arguments]


def _environment(folder: Path | None) -> dict[str, str]:
    kept = {name: value for name, value in os.environ.items() if not re.match("FORCE_COLOR|RQFAST_(URL|SOAK)", name)}
    places = {} if folder is None else {"TMPDIR": str(folder), "TEMP": str(folder)}
    source = os.pathsep.join(map(str, (Path(rqfast.__file__).parents[1], Path(__file__).parents[2])))
    return kept | places | {"PYTHONPATH": source, "PYTHONUNBUFFERED": "1", "COLUMNS": "160"}
