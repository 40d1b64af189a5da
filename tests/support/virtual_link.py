"""Adds a link to the simulated network: bandwidth, lost connections, names, and followers that repeat a write."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import ExitStack

from rqfast.devserver import replies
from tests.support.network import HOSTS, Connection, Network
from tests.support.virtual_names import virtual_names

# Rates are in bytes a second.
FAST = 100_000_000
NAMES = {host: f"node{n}.test" for n, host in enumerate(HOSTS)}
SECOND_ADDRESSES = {host: host.replace("127.0.0.", "127.0.1.") for host in HOSTS}
NODES = {address: host for host in HOSTS for address in (host, SECOND_ADDRESSES[host])}
# The seconds after which a connect fails, by the state of the address. Windows refuses late.
CONNECT_FAILS_AFTER = {"refuses": 0, "refuses late": 2, "hangs": 127}
PIECE_SECONDS, TRICKLE_SECONDS = 0.01, 0.25


class Line:
    """One direction of the link. The connections take turns to send a piece."""

    def __init__(self, loop):
        self.loop, self.rate, self.carried = loop, FAST, 0
        self._queues, self._is_busy = {}, False

    def send(self, connection, data, on_piece, on_end):
        size, queue = int(self.rate * PIECE_SECONDS), self._queues.setdefault(connection, deque())
        queue += [(data[n : n + size], on_piece, n + size >= len(data) and on_end) for n in range(0, len(data), size)]
        if not self._is_busy:
            self._start_piece()

    def drop(self, connection):
        self._queues.pop(connection, None)

    def _start_piece(self):
        self._is_busy = bool(self._queues)
        if self._is_busy:
            connection, queue = next(iter(self._queues.items()))
            self.loop.call_later(len(queue[0][0]) / self.rate, self._end_piece, connection)

    def _end_piece(self, connection):
        if queue := self._queues.pop(connection, None):
            piece, on_piece, on_end = queue.popleft()
            if queue:
                self._queues[connection] = queue
            self.carried += len(piece)
            if on_end:
                on_end()
            on_piece(piece)
        self._start_piece()


class LinkConnection(Connection):
    """A connection over the link. With `scenario.hidden`, a tunnel takes each upload at once and always delivers it."""

    def __init__(self, network, address, protocol):
        super().__init__(network, address, protocol)
        self.address, self.host, self._unsent = address, NODES[address], 0
        self._is_forgotten = self._resets = self._is_trickling = False
        self._is_silent = network.addresses.get(address) == "silent"

    def get_write_buffer_size(self):
        return 0 if self.network.scenario.hidden else self._unsent

    def close(self):
        super().close()
        self.network.down.drop(self)

    def abort(self):
        self.close()
        if not self.network.scenario.hidden:
            self.network.up.drop(self)
            self._unsent = 0

    def forget(self, resets=False):
        """Lose all bytes from now on. With `resets`, the next write gets a reset."""
        self._is_forgotten, self._resets = True, resets
        self.network.up.drop(self)
        self.network.down.drop(self)

    def _reset(self):
        if not self._is_closed:
            self._is_closed = True
            self.unanswered.clear()
            self.protocol.connection_lost(ConnectionResetError(104, "Connection reset by peer"))

    def _upload(self, request, size):
        def on_piece(piece):
            self._unsent -= len(piece)

        def on_end():
            request.arrives += self.loop.now - request.sent
            if not self._is_silent:
                self._requests.put_nowait(request)

        self.network.written.append(request)
        self._unsent += size
        if self._resets:
            self.loop.call_later(self.network.scenario.round_trip, self._reset)
        elif not self._is_forgotten:
            self.network.up.send(self, bytes(size), on_piece, on_end)

    def _download(self, reply):
        network = self.network
        if self._is_forgotten or self._is_trickling:
            return
        # A claim polls first, and that reply passes.
        if network.trickle and (self.unanswered[0].place or network.scenario.call != "claim_many"):
            network.note(self, self.unanswered[0], "the reply trickles forever")
            self._is_trickling, rate, network.trickle = True, network.trickle, 0
            self.protocol.data_received(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n")
            self._trickle(b" " * int(rate * TRICKLE_SECONDS))
        else:
            network.down.send(self, reply, self.protocol.data_received, lambda: self.unanswered.pop(0))

    def _trickle(self, piece):
        if not self._is_closed:
            self.protocol.data_received(piece)
            self.loop.call_later(TRICKLE_SECONDS, self._trickle, piece)


class LinkNetwork(Network):
    """Nodes with a name and two addresses each, behind one link. It is fast and sound until a program changes it.

    Attributes:
        addresses: the state of each faulty address, which is "silent" or a key of CONNECT_FAILS_AFTER.
        trickle: the next reply arrives at this rate, and never ends.
        second_answer: a follower repeats the next write that it forwards, and reports this error. With "", the
            leader answers the second copy.
        written: all requests that the client has written.
    """

    def __init__(self, loop, scenario, dice, result):
        super().__init__(loop, scenario, dice, result)
        self.up, self.down, self.addresses, self.written = Line(loop), Line(loop), {}, []
        self.trickle, self.second_answer = 0, None
        self.urls = {host: f"http://{NAMES[host]}:4001" for host in HOSTS}
        follower = HOSTS[HOSTS.index(self.leader) - 1]
        self.seeds = {"all": HOSTS, "leader": [self.leader], "follower": [follower]}[scenario.url]
        self._patches = ExitStack()
        self.names = self._patches.enter_context(virtual_names(loop))
        self.point_names(lambda host: [host])

    def close(self):
        self._patches.close()
        super().close()

    def point_names(self, addresses_of):
        self.names.update({NAMES[host]: addresses_of(host) for host in HOSTS})

    def forget(self, resets=False):
        for connection in self.connections:
            connection.forget(resets)

    def stop(self, addresses, state):
        """Close the connections to these addresses, and let new ones fail."""
        self.addresses |= dict.fromkeys(addresses, state)
        for connection in self.connections:
            if connection.address in addresses:
                connection.abort()

    async def handshake(self, address):
        state = self.addresses.get(address)
        await super().handshake(NODES[address])
        if state in CONNECT_FAILS_AFTER:
            await asyncio.sleep(CONNECT_FAILS_AFTER[state])
            raise TimeoutError(110, "Timed out") if state == "hangs" else ConnectionRefusedError(111, "Refused")

    def accept(self, address, protocol):
        return LinkConnection(self, address, protocol)

    async def answer(self, connection, request, delay=0.0):
        reply = await super().answer(connection, request, delay)
        is_forwarded = request.place and connection.host != self.leader and "redirect" not in request.path
        if self.second_answer is None or not is_forwarded:
            return reply
        error, self.second_answer = self.second_answer, None
        self.note(connection, request, f"the follower repeats it: {error}")
        if not error:
            return await super().answer(connection, request)
        self._elected_at = self.loop.now + self.scenario.seconds
        return 200, reply[1], replies.dump({"results": [], "error": error})
