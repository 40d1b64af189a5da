"""Workers on a few deep groups, against an older commit and Redis Streams. The goals of runs are against 60f7fc7."""

from __future__ import annotations

from functools import partial

import pytest

from tests.support.older import Older

from .harness.compare import Comparison
from .harness.installed_peers import has_redis, on_redis
from .harness.launch import Program
from .harness.report import Report
from .harness.servers import Server
from .harness.sizes import Sizes
from .peers.redis_streams import RedisStreams
from .programs import deep_groups

pytestmark = [pytest.mark.timeout(1800)]
ON_FILES_TOO = True

MESSAGES, RUN = 100_000, 1000
BATCH, BATCH_GROUPS = 500, 8
# The goals by the number of nodes. 0 is the SQLite file.
BATCH_GOALS = {1: 0.6, 0: 0.8}


@pytest.mark.against
@pytest.mark.parametrize(
    ("title", "groups", "goals"),
    [
        pytest.param("10 deep groups", 10, {1: 1.5, 0: 2}, id="10-groups"),
        pytest.param("one deep group", 1, {1: 2.3, 0: 2.5}, id="one-group"),
    ],
)
def test_runs(
    comparison: Comparison,
    server: Server,
    sizes: Sizes,
    older: Older,
    title: str,
    groups: int,
    goals: dict[int, float],
) -> None:
    run = partial(Program(deep_groups.consume_runs, MESSAGES, {"run": RUN}, groups).run, server, sizes)
    with comparison.of({"new": run, "older": partial(run, older.source)}):
        what = f"a worker with run={RUN}, {title}"
        comparison.add("older", what, "new", "older", older.name, goals.get(server.nodes))


def test_batches(comparison: Comparison, server: Server, report: Report, sizes: Sizes) -> None:
    if not has_redis(report):
        pytest.skip("this needs redis-server, redis and hiredis")
    reader = Program(deep_groups.consume_stream, MESSAGES, {"batch": BATCH}, BATCH_GROUPS)
    program = Program(deep_groups.consume_batches, MESSAGES, {"batch": BATCH, "run": BATCH}, BATCH_GROUPS)
    sides = {"new": partial(program.run, server, sizes), "redis": partial(on_redis, reader, server, sizes, report)}
    with comparison.of(sides):
        what = f"a worker with `batch={BATCH}, run={BATCH}`, {BATCH_GROUPS} groups"
        comparison.add_program(what, "new")
        against = f"{RedisStreams.name}, {BATCH} at once"
        comparison.add("peers", what, "new", "redis", against, BATCH_GOALS.get(server.nodes))
