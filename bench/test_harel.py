"""harel drains its queue with its own transport and with rqfast. Its store is in memory."""

from __future__ import annotations

import time
import uuid
from typing import Any

import pytest

from rqfast import connect
from tests.support.plain import first_node

from .harness.compare import RQFAST, add_rates, rounds_of
from .harness.measure import Cost
from .harness.report import Report
from .harness.servers import Server
from .harness.sizes import Sizes

pytest.importorskip("harel", reason="harel is not installed: pip install '.[harel]'")

from harel import DictStore, Event, definition_from_dsl
from harel.engine.distributed import DistributedRunner, Worker
from harel.engine.transport import RqliteTransport

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

OWN = "harel's own transport"
EVENTS = ("Place", "Pay", "Deliver")
ORDER = """
event Place {}
event Pay {}
event Deliver {}

machine order {
  initial Cart
  state Cart {}
  state Placed {}
  state Paid {}
  final Delivered success

  from Cart to Placed on Place
  from Placed to Paid on Pay
  from Paid to Delivered on Deliver
}
"""


def drain(transport: Any, machines: int) -> Cost:
    """Send three events to each machine, then handle all of them in one thread."""
    definition = definition_from_dsl(ORDER, "order")
    setup = DictStore(), transport, {definition.id: definition}
    runner, worker = DistributedRunner(*setup, execution="inline"), Worker(*setup, execution="inline")
    orders = [runner.create(definition.id).id for _ in range(machines)]
    while worker.step():
        pass
    for event in EVENTS:
        for order in orders:
            runner.send(order, Event(kind=event))
    start = time.perf_counter()
    while worker.step():
        pass
    cost = Cost(machines * len(EVENTS), time.perf_counter() - start)
    assert all(setup[0].load(order).outcome == "success" for order in orders)
    transport.close()
    return cost


def test_drain(server: Server, report: Report, sizes: Sizes, rounds: int) -> None:
    def on_rqfast() -> Cost:
        options: Any = {"claim_ahead": 32, "ack_soon": True, "decode": Event.model_validate_json}
        return drain(connect(server.url, prefix=f"h{uuid.uuid4().hex[:12]}", **options), sizes.worked // 20)

    sides = {OWN: lambda: drain(RqliteTransport(first_node(server.url)), sizes.plain_alone // 3), RQFAST: on_rqfast}
    costs = rounds_of(min(rounds, 3), sides)
    add_rates(report, "harel", server, "harel drains its queue, store in memory", costs, {OWN: 30})
