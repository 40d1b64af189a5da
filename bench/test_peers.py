"""Other queues on the same work. `python -m bench.peers` has more of them, and more settings."""

from __future__ import annotations

from contextlib import ExitStack
from operator import itemgetter

import pytest

from .harness.compare import PER_SECOND
from .harness.installed_peers import available
from .harness.report import Report, Row
from .harness.rounds import Pair, schedule
from .harness.servers import Server
from .harness.sizes import Sizes
from .peers import huey, jetstream, litequeue, persist_queue, procrastinate, redis_streams, rqfast
from .peers.peer import Peer
from .peers.rounds import Work, by_64_callers, in_64, in_500, one_by_one, run

# The warnings of other packages must not end a run.
pytestmark = [pytest.mark.timeout(600), pytest.mark.filterwarnings("ignore")]
ON_FILES_TOO = True

STREAMS = (redis_streams.RedisStreams, jetstream.JetStream)
FILES = (litequeue.LiteQueue, huey.Huey, persist_queue.AckQueue)
GOALS = {"publish, 64 callers": 2.0, "claim and ack, 64 callers": 1.7}
ON_NODES, ON_FILE = pytest.mark.only(1, 3), pytest.mark.only(0)


@pytest.mark.parametrize(
    ("work", "peers"),
    [
        pytest.param(one_by_one("FULL", 300), (*STREAMS, procrastinate.Procrastinate), id="one", marks=ON_NODES),
        pytest.param(by_64_callers(5000), STREAMS, id="64-callers", marks=ON_NODES),
        pytest.param(in_500(5000), STREAMS, id="500-at-once", marks=[ON_NODES, pytest.mark.full(3)]),
        pytest.param(one_by_one("FULL", 1000), FILES, id="sqlite-one", marks=ON_FILE),
        pytest.param(in_64(1920), FILES, id="sqlite-64-at-once", marks=ON_FILE),
    ],
)
def test_peers(
    server: Server, report: Report, sizes: Sizes, rounds: int, work: Work, peers: tuple[type[Peer], ...]
) -> None:
    work = work._replace(messages=sizes.scaled(work.messages))
    ours = rqfast.AsyncOnRqlited if server.nodes else rqfast.EmbeddedApart
    with ExitStack() as stack:
        others = available(stack, report, peers)
        if not others:
            pytest.skip("no peer is installed: pip install '.[peers]'")
        addresses = {ours: server.url, **others}
        rates: dict[type[Peer], list[dict[str, float]]] = {peer: [] for peer in addresses}
        rows = [(what, Pair(ours, peer, itemgetter(what))) for what in (work.publishes, work.works) for peer in others]
        for peer in schedule.turns(rounds, rates, [pair for _, pair in rows]):
            if peer is ours:
                server.drop(None)
            rates[peer].append(run(peer, work, addresses[peer]))
    for what, pair in rows:
        report.add(Row("peers", server.name, what, pair.theirs.name, PER_SECOND, *pair.ratio(rates), GOALS.get(what)))
