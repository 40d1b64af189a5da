"""Find the other queues that are installed, and start their servers."""

from __future__ import annotations

from contextlib import ExitStack, closing
from dataclasses import replace
from importlib.util import find_spec

from bench.harness.launch import Program
from bench.harness.machine import SERVER_CORE, cores, on_all_cores
from bench.harness.measure import Cost
from bench.harness.report import Report
from bench.harness.servers import Server
from bench.harness.sizes import Sizes
from bench.peers import redis_streams
from bench.peers.peer import Missing, Peer
from bench.peers.pinning import pin_process
from bench.peers.servers import started
from tests.support.link import Delays, Links


def available(stack: ExitStack, report: Report, peers: tuple[type[Peer], ...]) -> dict[type[Peer], str]:
    """Start the servers of the installed peers, and return their addresses. The report names the missing ones."""
    addresses = {}
    for peer in peers:
        try:
            version, address = f"{peer.package} {peer.version()}", ""
            if peer.needs:
                server = stack.enter_context(started(peer.needs))
                version, address = f"{version}, {peer.needs} {server.version}", server.address
                if cores():
                    pin_process(server.pid, SERVER_CORE)
        except Missing as missing:
            report.machine[peer.name] = f"not measured: {missing}"
        else:
            report.machine[peer.name] = "; ".join(filter(None, [version, peer.durable("FULL"), peer.cannot]))
            addresses[peer] = address
    return addresses


def has_redis(report: Report) -> bool:
    """Return whether Redis and its fast parser are installed. The report names what is missing."""
    if find_spec("hiredis") is None:
        report.machine["hiredis"] = "not installed, so programs that need a fast Redis client were not measured"
        return False
    with ExitStack() as stack:
        return bool(available(stack, report, (redis_streams.RedisStreams,)))


def on_redis(program: Program, server: Server, sizes: Sizes, report: Report, round_trip: float = 0) -> Cost:
    """Run a program with the `url` of a new Redis server. A used one would rewrite its growing log meanwhile."""
    with ExitStack() as stack, closing(Links(Delays(round_trip, 0))) as links:
        [address] = available(stack, report, (redis_streams.RedisStreams,)).values()
        # A relay for many connections would take much of the client's core.
        with on_all_cores():
            url = links.url(f"redis://{address}")
        return replace(program, options=program.options | {"url": url}, drains=False).run(server, sizes)
