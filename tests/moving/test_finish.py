"""`rqfast schema finish` locks the old publishers out."""

import pytest

from tests.moving.mixed import REFUSED
from tests.support.legacy_tables import order


@pytest.mark.normal_run(
    "embedded-sync-older form", "embedded-async-harel", "one node-async-older form", "three nodes-sync-harel"
)
def test_after_finish_old_publishers_fail_also_after_a_restart(move):
    old = move.open_old()
    view = move.take_over()
    old.publish("g", 1)
    assert "its publishers are allowed" in move.command("schema", "show").ok.out
    assert move.command("schema", "finish").ok.out.startswith("Done")
    assert move.command("schema", "finish").ok.out.startswith("Nothing to do")
    # Neither a new client nor an upgrade nor a repair lets them in again.
    move.take_over().publish("g", 2)
    assert move.command("verify", "--repair").ok
    for client in (old, move.open_old()):
        with pytest.raises(REFUSED, match="rqfast has taken over this queue, so publish with rqfast"):
            client.publish("g", 3)
        with pytest.raises(REFUSED, match="no such column"):
            client.claim()
    assert "allowed" not in move.command("schema", "show").ok.out
    assert order(view) == [("g", 1), ("g", 2)]


def test_finish_needs_the_queue(any_q):
    any_q.open(queue="orders")
    ran = any_q.command("schema", "finish")
    assert ran.status == 1 and "the default queue is not in this database; queues that are: orders" in ran.err
    any_q.open()
    assert any_q.command("schema", "finish").ok.out.startswith("Nothing to do")
