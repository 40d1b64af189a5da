"""Put the delays of `--rtt` and `--node-rtt` in front of servers."""

from __future__ import annotations

import subprocess
import sys
from argparse import ArgumentTypeError
from typing import NamedTuple
from urllib.parse import urlsplit

from . import relay

MAX_MILLISECONDS = 1000


def milliseconds(text: str) -> float:
    """Read a round trip from the command line."""
    if not 0 <= float(text) <= MAX_MILLISECONDS:
        raise ArgumentTypeError(f"a round trip must be between 0 and {MAX_MILLISECONDS} ms, got {text}")
    return float(text)


class Delays(NamedTuple):
    """The round trips between client and node, and between nodes, in milliseconds."""

    client: float
    nodes: float

    @property
    def suffix(self) -> str:
        """The end of the name of a place with these delays."""
        return "".join(f"-{name}-{value:g}" for name, value in zip(("rtt", "node-rtt"), self, strict=True) if value)


NO_DELAYS = Delays(0, 0)


class Links:
    """The relays of one cluster. Each has its own process, so that it does not wait for the client's GIL.

    `jitter` makes each round trip up to that much longer, at random.
    """

    def __init__(self, delays: Delays, jitter: Delays = NO_DELAYS) -> None:
        self._client, self._nodes = zip(delays, jitter, strict=True)
        self._processes: list[subprocess.Popen[bytes]] = []
        self._addresses: dict[tuple[str, int], str] = {}

    def url(self, url: str) -> str:
        """Return the URL at which a client reaches a server."""
        if not any(self._client):
            return url
        parts = urlsplit(url)
        return f"{parts.scheme}://{self._address(str(parts.hostname), parts.port or 80, *self._client)}"

    def flags(self, http_port: int, raft_port: int) -> list[str]:
        """Return the flags with which a node advertises its relays. Otherwise, discovery would bypass them."""
        ports = [("-http-adv-addr", http_port, self._client), ("-raft-adv-addr", raft_port, self._nodes)]
        return [f"{flag}={self._address('127.0.0.1', port, *link)}" for flag, port, link in ports if any(link)]

    def close(self) -> None:
        """Stop all relays."""
        for process in self._processes:
            with process:
                process.kill()

    def _address(self, host: str, port: int, delay: float, jitter: float) -> str:
        if (host, port) not in self._addresses:
            command = [sys.executable, "-I", relay.__file__, host, str(port), str(delay), str(jitter)]
            # Ctrl-C must not reach it, because the scratch tables are removed through it.
            process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
            self._processes.append(process)
            assert process.stdout is not None
            self._addresses[host, port] = f"127.0.0.1:{int(process.stdout.readline())}"
        return self._addresses[host, port]
