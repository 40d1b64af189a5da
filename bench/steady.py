"""Show whether anything grows while a producer and a worker keep running: `python -m bench.steady --nodes 3`.

One `publish_many` reads an endless source, and the README's worker handles the messages. Each has its own process and
default options. A line has the rates since the line before, and the largest sizes in that time, in MB. Of several
nodes, it shows the largest. "node heap" is a node's memory without mapped files, such as `raft.db`. Linux only.
The page of all measurements takes its table from pages/disk.md.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import re
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from ctypes import c_int64
from pathlib import Path
from typing import Any

import rqfast
from tests.support.cluster import Cluster, Node

from .disk import PARTS, sizes
from .harness.events import PREFIX, Work

GROUPS = 10_000
# The source yields this many messages between two sleeps.
BURST = 100
SAMPLE_SECONDS = 1.0


def produce(url: str, rate: float, published: c_int64) -> None:
    """Publish this many messages a second, forever."""
    work = Work(sys.maxsize, GROUPS)

    def source() -> Iterator[tuple[str, dict[str, Any]]]:
        start = time.monotonic()
        for number, row in enumerate(work.rows()):
            if number % BURST == 0:
                time.sleep(max(0, start + number / rate - time.monotonic()))
            yield row

    with rqfast.connect(url) as queue:
        queue.publish_many(source(), progress=lambda count: setattr(published, "value", count))


def consume(url: str, handled: c_int64) -> None:
    """Run the README's worker until SIGTERM."""
    worker = rqfast.Worker(url)

    @worker.subscriber(prefix=PREFIX, max_attempts=10, dead_letter=True, backoff=rqfast.Exponential())
    async def ship(order: dict[str, Any], ctx: rqfast.Context) -> None:
        handled.value += 1

    worker.run()


def memory(pid: int | None, field: str = "VmRSS") -> int:
    """Return the resident memory of a process, in bytes."""
    found = re.search(rf"{field}:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    if found is None:
        raise SystemExit(f"process {pid} has ended")
    return int(found[1]) * 1024


def node_sizes(node: Node) -> Counter[str]:
    """Return the bytes of a node's memory and of each part of its folder."""
    used = Counter({"node": memory(node.pid), "node heap": memory(node.pid, "RssAnon")})
    return used | sizes(node.folder / "data")


def cuts(node: Node) -> int:
    """Return how often a client has cut the node's log. A snapshot because of a large WAL also counts as a user's."""
    counters = json.loads(node.request("GET", "/debug/vars")[1])["store"]
    return int(counters["num_user_snapshots"] - counters["num_wal_snapshots"])


def watch(url: str, folder: Path, nodes: Sequence[Node], minutes: float, every: float, rate: float) -> None:
    """Start the producer and the worker, and print a line at each interval."""
    context = multiprocessing.get_context("spawn")
    published, handled = context.RawValue(c_int64), context.RawValue(c_int64)
    processes = {
        "producer": context.Process(target=produce, args=(url, rate, published), daemon=True),
        "worker": context.Process(target=consume, args=(url, handled), daemon=True),
    }
    columns = (*processes, "node", "node heap", *PARTS)
    with rqfast.connect(url) as queue:
        for process in processes.values():
            process.start()
        print(*(f"{name:>13}" for name in ("minutes", "published/s", "handled/s", "backlog", "cuts", *columns)))
        start = time.monotonic()
        before = (start, 0, 0)
        for line in range(1, round(minutes * 60 / every) + 1):
            peaks: Counter[str] = Counter()
            while time.monotonic() < start + line * every:
                time.sleep(SAMPLE_SECONDS)
                peaks |= Counter({name: memory(process.pid) for name, process in processes.items()}) | sizes(folder)
                for node in nodes:
                    peaks |= node_sizes(node)
            now = (time.monotonic(), published.value, handled.value)
            seconds, *messages = (new - old for new, old in zip(now, before, strict=True))
            rates = (count / seconds for count in messages)
            counts = (*rates, queue.stats().messages, max(map(cuts, nodes), default=0))
            cells = [f"{(now[0] - start) / 60:13.1f}", *(f"{count:13.0f}" for count in counts)]
            print(*cells, *(f"{peaks[name] / 1e6:13.1f}" for name in columns), flush=True)
            before = now
    for process in processes.values():
        process.terminate()
        process.join()


def main(nodes: int, minutes: float, every: float, rate: float) -> None:
    """Run on a new cluster, or in a new file."""
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="rqfast-steady-")))
        if nodes:
            cluster = stack.enter_context(Cluster(nodes))
            watch(cluster.url, folder, cluster.nodes, minutes, every, rate)
        else:
            # The file has the name of a node's database, so that it fills the same columns.
            watch(str(folder / "db.sqlite"), folder, [], minutes, every, rate)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nodes", type=int, default=0, help="number of rqlited nodes, 0 for a SQLite file")
    parser.add_argument("--minutes", type=float, default=20)
    parser.add_argument("--every", type=float, default=60, help="seconds between two lines")
    parser.add_argument("--rate", type=float, default=2000, help="messages per second")
    main(**vars(parser.parse_args()))
