"""Start the servers of other queues on loopback. Each syncs a write before it confirms it."""

from __future__ import annotations

import re
import shutil
import socket
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from tests.support.cluster import free_port, wait_until

from .peer import Missing
from .postgres import Postgres

# The oldest version that works, the arguments before the configuration file, and its text.
BROKERS = {
    "redis-server": ((5, 0), [], 'bind 127.0.0.1\nport {port}\nappendonly yes\nappendfsync always\nsave ""\n'),
    "nats-server": ((2, 10), ["-c"], 'listen: 127.0.0.1:{port}\njetstream {{store_dir: ".", sync_interval: always}}\n'),
}
SERVERS = ("postgres", *BROKERS)


class Started(NamedTuple):
    """A running server."""

    address: str
    version: str
    pid: int


@contextmanager
def started(program: str) -> Iterator[Started]:
    """Run one of `SERVERS` in a temporary folder, or raise `Missing`."""
    if program == "postgres":
        with Postgres() as postgres:
            yield Started(postgres.address, postgres.version, postgres.pid)
        return
    oldest, arguments, configuration = BROKERS[program]
    version, port = _version(program, oldest), free_port()
    with tempfile.TemporaryDirectory(prefix="rqfast-peer-") as folder, Path(folder, "log").open("wb") as log:
        Path(folder, "server.conf").write_text(configuration.format(port=port), encoding="utf-8")
        with subprocess.Popen([program, *arguments, "server.conf"], cwd=folder, stdout=log, stderr=log) as process:
            try:
                wait_until(lambda: f"{program}: {Path(log.name).read_text()}", lambda: _listens(port))
                yield Started(f"127.0.0.1:{port}", version, process.pid)
            finally:
                process.kill()


def _version(program: str, oldest: tuple[int, int]) -> str:
    if shutil.which(program) is None:
        raise Missing(f"{program} is not on PATH")
    text = subprocess.check_output([program, "--version"], text=True, timeout=30)
    version = re.search(r"(\d+)\.(\d+)\.\d+", text)
    if version is None or (int(version[1]), int(version[2])) < oldest:
        raise Missing(f"{program} must be {oldest[0]}.{oldest[1]} or newer, got {text.strip()}")
    return version[0]


def _listens(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0
