"""Put nodes at a distance, and run a program there on this commit and on an older one."""

from __future__ import annotations

from contextlib import AbstractContextManager
from functools import partial

import pytest

from bench.harness.compare import RQFAST, Sides
from bench.harness.launch import Program
from bench.harness.servers import CurrentServer, Server, running
from bench.harness.sizes import Sizes
from tests.support.cluster import NO_SERVER, find_rqlited
from tests.support.link import Delays
from tests.support.older import Older

# In this commit, a group and an import have one request in flight.
BASELINE = "c8c9c74"


def distant(current_server: CurrentServer, nodes: int, delays: Delays) -> AbstractContextManager[Server]:
    """Run new nodes that advertise their relays, so that the programs can keep their default options."""
    if find_rqlited() is None:
        pytest.skip(NO_SERVER)
    if any(current_server.delays):
        pytest.skip("these benchmarks set their own round trips; leave out --rtt")
    current_server.close()
    return running(nodes, delays=delays)


def sides_of(program: Program, server: Server, sizes: Sizes, older: Older) -> Sides:
    """Return the program on the working tree and on the older commit."""
    return {RQFAST: partial(program.run, server, sizes), older.name: partial(program.run, server, sizes, older.source)}


MEDIAN, TAIL, IMPORT, CORES = (
    "median delay",
    "99th percentile of the delay",
    "rate of the import",
    "cores of the server",
)
