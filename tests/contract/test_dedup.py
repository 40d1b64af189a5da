"""dedup_id: within its window, only the first message with an id is stored, even after its ack."""

from collections.abc import Callable

import pytest

from rqfast import ConfigError, Message
from tests.support.views import Clock, Lease, Queue, View


def take(view: View) -> Lease:
    """Claim the next message."""
    lease = view.claim("w")
    assert lease is not None
    return lease


def test_the_same_id_is_published_once(q: Queue) -> None:
    view, other = q.open(), q.open()
    seq = view.publish("g", 1, dedup_id="a")
    assert view.publish("g", 1, dedup_id="a") == seq
    assert other.publish("g", 1, dedup_id="a") == seq
    view.ack(take(view))
    assert other.publish("g", 1, dedup_id="a") == seq
    assert view.claim("w") is None


def test_the_first_wins_whole(q: Queue) -> None:
    view = q.open()
    seq = view.publish("g", "first", 1, rank=5, headers={"n": "1"}, dedup_id="a")
    assert view.publish("other", "second", 4, rank=-5, headers={"n": "2"}, delay=60, dedup_id="a") == seq
    lease = take(view)
    assert (lease.group_id, lease.event, lease.priority, lease.rank) == ("g", "first", 1, 5)
    assert lease.headers == {"n": "1"}
    assert view.claim("w") is None


def test_a_publish_that_was_not_leaves_no_group_behind(q: Queue) -> None:
    """An empty group row ahead of the others would block the queue forever."""
    view = q.open()
    view.publish("g", 1, dedup_id="a")
    view.ack(take(view))
    view.publish("empty", 2, dedup_id="a")
    view.publish("full", 3)
    assert take(view).group_id == "full"
    assert view.claim("w") is None


def test_the_same_id_within_one_batch(q: Queue) -> None:
    view = q.open()
    seqs = view.publish_many(
        [
            Message("g", 1, dedup_id="a"),
            Message("g", 2),
            Message("h", 3, dedup_id="a"),
            Message("g", 4, dedup_id="b"),
            Message("g", 5, dedup_id="a"),
        ]
    )
    assert seqs[0] == seqs[2] == seqs[4]
    assert len(set(seqs)) == 3
    events = []
    while (lease := view.claim("w")) is not None:
        events.append(lease.event)
        view.ack(lease)
    assert events == [1, 2, 4]


def test_of_the_same_ids_in_many_groups_the_first_wins(q: Queue) -> None:
    """Items of one call with the same id keep their order, whichever requests they are in."""
    view = q.open()
    pairs = [[Message(f"a{n}", 1, dedup_id=f"{n}"), Message(f"b{n}", 2, dedup_id=f"{n}")] for n in range(100)]
    seqs = view.publish_many(item for pair in pairs for item in pair)
    assert list(seqs[::2]) == list(seqs[1::2])
    leases = view.claim_many("w", 600, 1000)
    assert sorted(lease.group_id for lease in leases) == sorted(f"a{n}" for n in range(100))


@pytest.mark.slow
@pytest.mark.parametrize("priorities", [1, 3])
@pytest.mark.parametrize("way", ["many", "import", "soon"])
def test_the_first_wins_although_its_group_waits_for_a_later_request(q: Queue, way: str, priorities: int) -> None:
    firsts = [n - 50 if n % 100 >= 90 else n for n in range(1000)]
    rows = [Message(f"g{n % 37}", n, n % priorities, dedup_id=str(first)) for n, first in enumerate(firsts)]
    view = q.open()
    if way == "soon":
        for row in rows:
            view.publish_soon(row.group_id, row.event, row.priority, dedup_id=row.dedup_id)
        view.flush()
    else:
        seqs = view.publish_many(rows, resume="rows" if way == "import" else None)
        assert list(seqs) == [seqs[first] for first in firsts]
    stored = [message.event for group in range(37) for message in view.peek(f"g{group}", limit=100)]
    assert sorted(stored) == sorted(set(firsts))


def test_an_id_is_free_again_after_its_window(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock, dedup_window=100)
    first = view.publish("g", 1, dedup_id="a")
    clock.advance(99)
    assert view.publish("g", 2, dedup_id="a") == first
    clock.advance(2)
    second = view.publish("g", 3, dedup_id="a")
    assert second > first
    assert view.publish("g", 4, dedup_id="a") == second


def test_the_window_is_that_of_the_first_publish(q: Queue, clock: Clock) -> None:
    long, short = q.open(clock=clock, dedup_window=1000), q.open(clock=clock, dedup_window=10)
    first = long.publish("g", 1, dedup_id="a")
    other = short.publish("g", 1, dedup_id="b")
    clock.advance(11)
    assert short.publish("g", 2, dedup_id="a") == first
    assert long.publish("g", 2, dedup_id="b") > other


def test_an_id_can_count_in_its_group_only(q: Queue) -> None:
    """As in SQS with DeduplicationScope=messageGroup. Other clients keep their own scope."""
    scoped, view = q.open(dedup_scope="group"), q.open()
    long = "g" * 1024
    seqs = [scoped.publish(group, 1, dedup_id="a") for group in ("g", "h", long, "g", long)]
    assert seqs[0] == seqs[3] != seqs[1]
    assert seqs[2] == seqs[4]
    assert view.publish("g", 2, dedup_id="a") == view.publish("h", 2, dedup_id="a") > max(seqs)
    assert scoped.publish_many([Message("h", 1, dedup_id="a"), Message("i", 1, dedup_id="a")])[0] == seqs[1]
    with pytest.raises(ConfigError, match="dedup_scope must be one of queue, group, got 'all'"):
        q.open(dedup_scope="all")


REMOVALS: dict[str, Callable[[View, int], object]] = {
    "purge a group": lambda view, seq: view.purge("g"),
    "purge everything": lambda view, seq: view.purge(everything=True),
    "delete": lambda view, seq: view.delete(seq),
    "drop a dead letter": lambda view, seq: (view.dead_letter(take(view), "why"), view.drop_dead_letters([seq])),
}


@pytest.mark.parametrize("remove", REMOVALS.values(), ids=REMOVALS)
def test_the_id_of_a_removed_message_is_free_again(q: Queue, remove: Callable[[View, int], object]) -> None:
    view = q.open()
    removed = view.publish("g", 1, dedup_id="a")
    remove(view, removed)
    assert view.publish("g", 2, dedup_id="a") > removed
    assert take(view).event == 2


def test_removing_messages_keeps_the_ids_of_others(q: Queue) -> None:
    """An acknowledged, leased or dead-lettered message keeps its id."""
    view = q.open()
    seqs = {name: view.publish(name, 1, dedup_id=name) for name in ("done", "in work", "dead", "redriven")}
    leases = {lease.group_id: lease for lease in view.claim_many("w", 600, 4)}
    view.ack(leases["done"])
    for name in ("dead", "redriven"):
        view.dead_letter(leases[name], "why")
    assert view.redrive(seqs=[seqs["redriven"]]) == 1
    assert view.publish("redriven", 1, dedup_id="redriven") == seqs["redriven"]
    assert view.delete(seqs["done"]) is False
    assert view.purge("in work") == 0
    assert view.purge(everything=True) == 1
    again = {name: view.publish(name, 1, dedup_id=name) for name in seqs}
    assert {name for name, seq in again.items() if seq != seqs[name]} == {"redriven"}
