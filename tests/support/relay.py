"""Forward a loopback port with a delay: `python relay.py HOST PORT MILLISECONDS JITTER`.

It prints its own port, and runs until its input is closed. Each direction takes half of the round trip. Bytes keep
their order, and many can be on the way at once. Threads sleep more exactly than the timers of an event loop.

Each chunk takes up to half of `JITTER` milliseconds longer, at random. So one connection can overtake another.
"""

from __future__ import annotations

import random
import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from queue import Queue
from threading import Thread

# Each direction holds at most 256 MiB. Then the sender has to wait.
CHUNK_BYTES, MAX_CHUNKS = 1 << 18, 1024

# Returns the seconds that the next chunk takes.
Delay = Callable[[], float]


def start(work: Callable[..., None], *arguments: object) -> Thread:
    """Run `work` in a thread that ends with the process."""
    thread = Thread(target=work, args=arguments, daemon=True)
    thread.start()
    return thread


def forward(source: socket.socket, sink: socket.socket, delay: Delay) -> None:
    """Pass on each chunk after its delay, and then the end of the stream."""
    chunks: Queue[tuple[float, bytes]] = Queue(MAX_CHUNKS)

    def read() -> None:
        with suppress(OSError):
            while chunk := source.recv(CHUNK_BYTES):
                chunks.put((time.monotonic() + delay(), chunk))
        chunks.put((time.monotonic() + delay(), b""))

    start(read)
    while True:
        due, chunk = chunks.get()
        time.sleep(max(0.0, due - time.monotonic()))
        if not chunk:
            break
        # If the sink is gone, the other direction reports that to the source.
        with suppress(OSError):
            sink.sendall(chunk)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_WR)


def connect(client: socket.socket, address: tuple[str, int], delay: Delay) -> None:
    """Serve one connection until both directions have ended."""
    with client, suppress(OSError), socket.create_connection(address) as server:
        for end in (client, server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        replies = start(forward, server, client, delay)
        forward(client, server, delay)
        replies.join()


def serve(listener: socket.socket, address: tuple[str, int], delay: Delay) -> None:
    """Accept connections forever."""
    while True:
        start(connect, listener.accept()[0], address, delay)


if __name__ == "__main__":
    host, port, round_trip, jitter = sys.argv[1:]
    listening = socket.create_server(("127.0.0.1", 0), backlog=1024)
    start(serve, listening, (host, int(port)), lambda: (float(round_trip) + random.uniform(0, float(jitter))) / 2000)
    print(listening.getsockname()[1], flush=True)
    sys.stdin.read()
