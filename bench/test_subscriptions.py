"""Group subscriptions: claims from a large user table."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack

import pytest

from .harness.claims import add_claims, repeated
from .harness.report import Report
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, queue_on
from .sides import subscribed

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]

A_GROUP = 10


def test_rows_of_a_table(server: Server, report: Report, sizes: Sizes) -> None:
    """Compare claims from a table of 1,000,000 rows with one of 1,000."""
    least, most = sizes.depths[0], sizes.depths[-1]

    async def both(queue: str) -> list[list[float]]:
        async with AsyncExitStack() as stack:
            feeds = [
                await stack.enter_async_context(subscribed.feed_on(server, queue, table)) for table in ("few", "many")
            ]
            return await subscribed.rows_in_turn(feeds, sizes.claims)

    def run() -> list[list[float]]:
        for table, rows in (("few", least), ("many", most)):
            server.execute(f'DROP TABLE IF EXISTS "{table}"')
            subscribed.make_table(server, table, Work(rows, rows // A_GROUP))
        with queue_on(server) as queue:
            found = asyncio.run(both(queue))
        for table in ("few", "many"):
            server.execute(f'DROP TABLE "{table}"')
        return found

    theirs, mine = repeated(run)
    what = f"claim from a table of {most:,} rows in {most // A_GROUP:,} groups"
    add_claims(report, "subscriptions", server.name, what, f"of {least:,} rows", mine, theirs)
