"""Loopback ports that this process has reserved, and that refuse or ignore connections on each system."""

import asyncio
import atexit
import select
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache

HOST = "127.0.0.1"
WINDOWS_REFUSAL_SECONDS = 2


class Port:
    """A reserved port. It refuses connections while nothing listens on it.

    An open connection holds the port. A socket that is only bound would do on Linux, but macOS keeps silent for it.
    """

    def __init__(self, host=HOST, number=0):
        self.host, self.number, self._fillers = host, number, []
        with self.bind() as listener:
            self.number = listener.getsockname()[1]
            listener.listen()
            self._ends = socket.create_connection((self.host, self.number)), listener.accept()[0]

    def bind(self):
        """Return a new socket on this port, for a server."""
        bound = socket.socket()
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind((self.host, self.number))
        return bound

    def ignore(self):
        """Leave new connections without an answer, until `refuse`. Windows still refuses them after two seconds."""
        bound = self.bind()
        self._fillers.append(bound)
        if self._answers():
            # Linux keeps silent once the backlog is full. Other systems may take 0 for the largest backlog.
            bound.listen(1)
            assert not all(self._answers() for _ in range(10)), "the backlog did not fill up"

    def refuse(self):
        while self._fillers:
            self._fillers.pop().close()

    def close(self):
        self.refuse()
        for end in self._ends:
            end.close()

    def _answers(self):
        client = socket.socket()
        self._fillers.append(client)
        client.setblocking(False)
        client.connect_ex((self.host, self.number))
        # The kernel answers, so a stall of this process does not change the result.
        return any(select.select([], [client], [client], 0.1))


def closed_port():
    """Reserve a port until the process ends. A test may start and stop a server on it."""
    port = Port()
    atexit.register(port.close)
    return port.number


@cache
def refuses_at_once():
    """Return False on a system that tries a closed port for two seconds, as Windows does."""

    async def seconds():
        start = time.monotonic()
        with suppress(ConnectionRefusedError):
            await asyncio.open_connection(HOST, CLOSED_PORT)
        return time.monotonic() - start

    # The caller's thread may run a loop already.
    with ThreadPoolExecutor(1) as thread:
        return any(thread.submit(asyncio.run, seconds()).result() < 1 for _ in range(3))


# These differ between processes, so keep them out of the ids of tests.
CLOSED_PORT = closed_port()
NOWHERE = f"http://{HOST}:{CLOSED_PORT}"
