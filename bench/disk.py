"""Show where the folder of an rqlite node stops growing: `python -m bench.disk --batch 100 -- -raft-snap 1024`.

Messages of 1,000 bytes pass through a backlog of 5 MB at a steady rate. The flags after `--` go to rqlited.
The client does not cut the log, so only these flags limit it. `steady.py` runs with default options.
The page of all measurements takes its table from pages/disk.md.
"""

from __future__ import annotations

import argparse
import os
import secrets
import time
from collections import Counter
from contextlib import suppress
from pathlib import Path

import rqfast
from tests.support.cluster import Cluster

MESSAGE_BYTES, BACKLOG, LINES = 1000, 5000, 10
PARTS = ("raft.db", "db.sqlite", "db.sqlite-wal", "snapshots", "total")


def sizes(folder: Path) -> Counter[str]:
    """Return the bytes in each part of a node's folder."""
    found: Counter[str] = Counter()
    for path in (Path(parent, name) for parent, _, names in os.walk(folder) for name in names):
        with suppress(FileNotFoundError):  # The node deletes old snapshots meanwhile.
            size = path.stat().st_size
            top = path.relative_to(folder).parts[0]
            found["snapshots" if "snapshots" in top else top] += size
            found["total"] += size
    return found


def main(megabytes: int, rate: float, batch: int, flags: list[str]) -> None:
    """Print the largest size of each part so far, after each tenth of the traffic."""
    messages = [(f"customer-{number}", secrets.token_hex(MESSAGE_BYTES // 2)) for number in range(batch)]
    rounds = megabytes * 1_000_000 // (batch * MESSAGE_BYTES * LINES)
    with Cluster(1, args=flags) as cluster, rqfast.connect(cluster.url, timeout=60, trim_log=False) as queue:
        queue.publish_many(messages * (BACKLOG // batch))
        leases = queue.claim_many(limit=batch, visibility=600)
        peaks: Counter[str] = Counter()
        print(*(f"{name:>14}" for name in ("traffic (MB)", "seconds", "entries", *PARTS)))
        start = measured = time.monotonic()
        for done in range(1, rounds * LINES + 1):
            queue.publish_many(messages)
            claimed = 0
            while claimed < batch:  # One claim may return fewer.
                leases = queue.claim_many(limit=batch - claimed, visibility=600, ack=leases)
                claimed += len(leases)
            traffic, now = done * batch * MESSAGE_BYTES / 1e6, time.monotonic()
            if now - measured > 0.25:
                peaks, measured = peaks | sizes(cluster.nodes[0].folder / "data"), now
            if done % rounds == 0:
                figures = (traffic, now - start, cluster.raft_entries(), *(peaks[part] / 1e6 for part in PARTS))
                print(*(f"{figure:14.0f}" for figure in figures), flush=True)
            time.sleep(max(0, start + traffic / rate - time.monotonic()))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--megabytes", type=int, default=1000, help="the total traffic")
    parser.add_argument("--rate", type=float, default=4, help="megabytes per second")
    parser.add_argument("--batch", type=int, default=100, help="messages per request")
    parser.add_argument("flags", nargs="*", help="flags of rqlited")
    main(**vars(parser.parse_args()))
