"""Forward a loopback port with a delay: `python relay.py HOST PORT MILLISECONDS JITTER`.

It prints its own port, and runs until its input is closed. Each direction takes half of the round trip. Bytes keep
their order, and many can be on the way at once. Threads sleep more exactly than the timers of an event loop.

Each chunk takes up to half of `JITTER` milliseconds longer, at random. So one connection can overtake another.

In the process of a test, a `Relay` can also limit the bandwidth, forget connections and stay silent.
"""

from __future__ import annotations

import math
import random
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from queue import Queue
from threading import Lock, Thread

# Each direction holds at most 256 MiB. Then the sender has to wait.
CHUNK_BYTES, MAX_CHUNKS = 1 << 18, 1024
SLOW_CHUNK_BYTES = 4096
# A line makes up for a thread that wakes this many seconds late.
MAX_CATCH_UP = 0.05

# Returns the seconds that the next chunk takes.
Delay = Callable[[], float]


def start(work: Callable[..., None], *arguments: object) -> Thread:
    """Run `work` in a thread that ends with the process."""
    thread = Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


class Line:
    """One direction of a relay, which all connections share. `rate` is in bytes a second, and None is no limit."""

    def __init__(self, rate: int | None) -> None:
        self.rate, self.carried = rate, 0
        self._free_at, self._lock = -math.inf, Lock()

    def read(self, source: socket.socket) -> bytes:
        """Return the next chunk once it has crossed the line."""
        chunk = source.recv(SLOW_CHUNK_BYTES if self.rate else CHUNK_BYTES)
        with self._lock:
            self.carried += len(chunk)
            if not self.rate:
                return chunk
            due = self._free_at = max(self._free_at, time.monotonic() - MAX_CATCH_UP) + len(chunk) / self.rate
        time.sleep(max(0.0, due - time.monotonic()))
        return chunk


class Relay:
    """A port that forwards to `address`. `on` is a bound socket to listen on. `up` and `down` are rates.

    Attributes:
        is_silent: it accepts new connections, but passes on none of their bytes.
    """

    def __init__(
        self,
        address: tuple[str, int],
        delay: Delay = lambda: 0.0,
        *,
        up: int | None = None,
        down: int | None = None,
        on: socket.socket | None = None,
    ) -> None:
        self.up, self.down, self.is_silent = Line(up), Line(down), False
        self._address, self._delay, self._is_closed = address, delay, False
        self._clients: set[socket.socket] = set()
        self._forgotten: set[socket.socket] = set()
        self._listener = on or socket.create_server(("127.0.0.1", 0))
        if up:
            # The rest of an upload then waits in the sender's kernel, as it does on a real line.
            self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, SLOW_CHUNK_BYTES)
        self._listener.listen(1024)
        host, self.port = self._listener.getsockname()
        self.url = f"http://{host}:{self.port}"
        self._accepting = start(self._accept)

    def forget(self) -> int:
        """Lose all further bytes of the open connections, without a reset. Return their number."""
        self._forgotten = self._clients.copy()
        return len(self._forgotten)

    def close(self) -> None:
        """Stop listening. Each connection ends when its client closes it."""
        self._is_closed = True
        # Closing the listener would not wake its thread.
        with self._listener, socket.create_connection(self._listener.getsockname()):
            self._accepting.join()

    def _accept(self) -> None:
        while not self._is_closed:
            start(self._connect, self._listener.accept()[0])

    def _connect(self, client: socket.socket) -> None:
        """Serve one connection until both directions have ended."""
        self._clients.add(client)
        if self.is_silent:
            self._forgotten.add(client)
        with client, suppress(OSError), socket.create_connection(self._address) as server:
            for end in (client, server):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replies = start(self._forward, server, client, self.down)
            self._forward(client, server, self.up)
            replies.join()
        self._clients.discard(client)

    def _forward(self, source: socket.socket, sink: socket.socket, line: Line) -> None:
        """Pass on each chunk after its delay, and then the end of the stream."""
        chunks: Queue[tuple[float, bytes]] = Queue(MAX_CHUNKS)

        def read() -> None:
            with suppress(OSError):
                while chunk := line.read(source):
                    chunks.put((time.monotonic() + self._delay(), chunk))
            chunks.put((time.monotonic() + self._delay(), b""))

        start(read)
        while True:
            due, chunk = chunks.get()
            time.sleep(max(0.0, due - time.monotonic()))
            if not chunk:
                break
            try:
                if self._forgotten.isdisjoint((source, sink)):
                    sink.sendall(chunk)
            except OSError:
                # The other direction tells the source that the sink is gone. Its remaining bytes leave the line free.
                line = Line(None)
        if sink not in self._forgotten:
            with suppress(OSError):
                sink.shutdown(socket.SHUT_WR)


if __name__ == "__main__":
    host, port, round_trip, jitter = sys.argv[1:]
    relay = Relay((host, int(port)), lambda: (float(round_trip) + random.uniform(0, float(jitter))) / 2000)
    print(relay.port, flush=True)
    sys.stdin.read()
