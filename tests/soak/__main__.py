"""`python -m tests.soak --nodes 3 --minutes 30 --every 20 --report build/soak`: see `program.py`."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Sequence
from pathlib import Path

from tests.soak.faulty_clients import FAULTY_CLIENTS
from tests.soak.program import Settings, run
from tests.support.link import Delays, milliseconds

EACH_MINUTE = {"messages": 33_400, "taken-over": 4, "kills": 4, "lost-replies": 4}
LOAD = ("--groups", "2000", "--publishers", "2", "--workers", "3", "--subscribers", "4", "--batch", "400", "--backlog",
        "8000", "--visibility", "5", "--timeout", "8", "--drain", "60")  # fmt: skip
LINK_OPTIONS = {
    "--rtt": "round trip between clients and nodes",
    "--jitter": "add up to this much to --rtt, at random",
    "--node-rtt": "round trip between nodes",
    "--node-jitter": "add up to this much to --node-rtt, at random",
}


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the soak and return the exit status."""
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description="Run a soak with failing servers.")
    parser.add_argument("--nodes", type=int, default=3, help="number of rqlited nodes, 0 for the dev server")
    parser.add_argument("--minutes", type=float, default=30.0)
    parser.add_argument("--every", type=float, default=20.0, help="seconds between two faults")
    parser.add_argument("--report", type=Path, help="folder for the report")
    parser.add_argument("--break", dest="broken", default="", choices=["", *FAULTY_CLIENTS], help="use a faulty client")
    parser.add_argument("--each", type=int, default=5, help="require at least N faults of each kind")
    parser.add_argument("--hub", action="store_true", help="send all requests through a hub, which fails too")
    parser.add_argument(
        "--imports", type=float, default=0, metavar="MB", help="also import MB a second, so that the logs are cut"
    )
    for option, text in LINK_OPTIONS.items():
        parser.add_argument(option, type=milliseconds, default=0, metavar="MS", help=text)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("more", nargs="*", help="more arguments of rqfast soak, after --")
    given = parser.parse_args(arguments)
    if given.imports < 0 or (given.imports and not given.nodes):
        parser.error("--imports must be above 0, and needs at least one node")
    needs = {name: int(least * given.minutes) for name, least in EACH_MINUTE.items()}
    settings = Settings(
        given.nodes,
        given.minutes,
        given.every,
        given.report,
        given.broken,
        given.each,
        needs,
        (*LOAD, *given.more),
        given.seed,
        given.hub,
        Delays(given.rtt, given.node_rtt),
        Delays(given.jitter, given.node_jitter),
        given.imports,
    )
    return run(settings, _say)


def _say(line: str) -> None:
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


if __name__ == "__main__":
    sys.exit(main())
