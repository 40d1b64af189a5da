"""Nodes that end, hang and come back under load. Callers wait for a bounded time, and the history is right."""

from __future__ import annotations

import http.client
import json
import threading
import time
from collections.abc import Callable, Iterator

import pytest

import rqfast
from rqfast.soak.journal import SECOND
from tests.fault.calls import GROUP, rows
from tests.fault.queues import FaultyQueue, repair
from tests.fault.recorded import Crew
from tests.support.cluster import Cluster, Node, free_port, wait_until
from tests.support.databases import ClusterDatabase
from tests.support.ports import closed_port
from tests.support.time_limit import within
from tests.support.views import QueueUnderTest, open_address, queue_name

pytestmark = pytest.mark.cluster


def kill(node: Node) -> None:
    node.kill()


def terminate(node: Node) -> None:
    node.terminate()


def hang(node: Node) -> None:
    node.pause()


def step_down(node: Node) -> None:
    """Transfer leadership to another node."""
    status, body = node.request("POST", "/leader?wait")
    assert status == 200, body


def come_back(node: Node) -> None:
    """Resume or restart it."""
    if node.paused:
        node.resume()
    elif not node.running:
        node.restart()


def own_state(node: Node) -> tuple[str, int]:
    """Return the node's Raft state and term."""
    raft = json.loads(node.request("GET", "/status?key=store.raft", timeout=1)[1])
    return str(raft["state"]), int(raft["term"])


class Election:
    """Watches a leader's followers in a thread and notes when one becomes leader (ns)."""

    def __init__(self, cluster: Cluster) -> None:
        self.leader = cluster.leader()
        self.term = own_state(self.leader)[1]
        self.begun = self.ended = 0
        self._others = [node for node in cluster.nodes if node is not self.leader]
        self._thread = threading.Thread(target=self._watch, daemon=True)

    def begin(self, end: Callable[[Node], None]) -> None:
        """End the leadership and watch."""
        self.begun = time.monotonic_ns()
        self._thread.start()
        end(self.leader)

    def wait(self) -> float:
        """Wait for a new leader. Return the seconds taken."""
        self._thread.join(30)
        assert self.ended, f"waited 30 s for a leader after {self.leader}"
        return (self.ended - self.begun) / SECOND

    def _watch(self) -> None:
        end = time.monotonic() + 30
        while not self.ended and time.monotonic() < end:
            for node in self._others:
                if self._leads(node):
                    self.ended = time.monotonic_ns()
            time.sleep(0.01)

    def _leads(self, node: Node) -> bool:
        try:
            state, term = own_state(node)
        except OSError, http.client.HTTPException, ValueError, KeyError:
            return False
        return state == "Leader" and term > self.term


# -- the leader ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("end", [kill, terminate, hang, step_down])
def test_what_callers_wait_for_is_the_election(
    mortal: FaultyQueue, crew: Crew, end: Callable[[Node], None], record_property: Callable[[str, object], None]
) -> None:
    """No call fails. Calls in flight when the leader ended are answered soon after the election."""
    crew.start(lambda: mortal.open(timeout=30))
    crew.wait_done(30)
    election = Election(mortal.cluster)
    election.begin(end)
    seconds = election.wait()
    with within(4):
        crew.wait_ended(election.begun)
    crew.wait_done(30)
    come_back(election.leader)
    crew.wait_done(30)
    crew.finish(mortal.open(timeout=30))
    assert crew.unsure() == []
    record_property("election", round(seconds, 3))


def test_a_leader_steps_down_in_the_midst_of_a_batch(mortal: FaultyQueue, crew: Crew) -> None:
    """The leader steps down repeatedly while thousands of messages are published in order."""
    crew.start(lambda: mortal.open(timeout=30))
    with open_address(mortal.address, timeout=30, max_batch=50, queue=f"{mortal.queue}m") as view:
        told: list[object] = []
        whole: list[object] = []

        def publish() -> None:
            told.append(view.publish_many((f"m{n % 3}", n) for n in range(6000)))
            whole.append(view.publish_many(((GROUP, n) for n in range(3000)), atomic=False))

        thread = threading.Thread(target=publish)
        thread.start()
        steps = 0
        while thread.is_alive() and steps < 4:
            step_down(mortal.cluster.leader())
            steps += 1
            crew.wait_done(10)
        thread.join(60)
        assert not thread.is_alive(), "waited 60 s for publish_many"
        assert steps >= 1
        [seqs], [more] = told, whole
        assert len(set(seqs)) == 6000 and len(set(more)) == 3000
        assert [message.event for message in view.peek(GROUP, 10_000)] == list(range(3000))
        for group in range(3):
            assert [message.event for message in view.peek(f"m{group}", 10_000)] == list(range(group, 6000, 3))
    mortal.database.drop(f"{mortal.queue}m")
    crew.finish(mortal.open(timeout=30))
    assert crew.unsure() == []


# -- others ----------------------------------------------------------------------------------------------------


@pytest.mark.nightly("test_each_node_in_turn_ends_under_load also ends followers")
def test_followers_end_under_load(mortal: FaultyQueue, crew: Crew) -> None:
    """No call fails."""
    crew.start(lambda: mortal.open(timeout=20))
    crew.wait_done(20)
    one, other = mortal.cluster.followers()
    for end, node in ((kill, one), (hang, other), (terminate, one)):
        end(node)
        crew.wait_done(30)
        come_back(node)
        mortal.cluster.wait_applied()
    crew.finish(mortal.open(timeout=30))
    assert crew.unsure() == []


@pytest.mark.parametrize("end", [kill, terminate])
@pytest.mark.normal_run("kill")
def test_each_node_in_turn_ends_under_load(mortal: FaultyQueue, crew: Crew, end: Callable[[Node], None]) -> None:
    crew.start(lambda: mortal.open(timeout=30))
    for node in mortal.cluster.nodes:
        crew.wait_done(10)
        end(node)
        crew.wait_done(10)
        node.restart()
        mortal.cluster.wait_applied()
    crew.finish(mortal.open(timeout=30))
    assert crew.unsure() == []


# -- no majority -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("end", [kill, hang])
def test_a_majority_is_lost_under_load_and_comes_back(
    mortal: FaultyQueue, crew: Crew, end: Callable[[Node], None]
) -> None:
    """Calls end within their timeouts, and work resumes afterwards."""
    crew.start(lambda: mortal.open(timeout=2))
    crew.wait_done(20)
    followers = mortal.cluster.followers()
    for node in followers:
        end(node)
    lost_at = time.monotonic_ns()
    with within(6):
        time.sleep(3)  # longer than the timeout, so all calls in flight end
        crew.wait_ended(lost_at)
    # Calls that began without a majority must end too.
    with within(6):
        crew.wait_ended(time.monotonic_ns())
    for node in followers:
        if node.paused:
            node.resume()
        else:
            node.restart(wait=False)
    crew.wait_done(30)
    crew.finish(mortal.open(timeout=30))
    assert crew.unsure(), "no call was told of it"


@pytest.mark.parametrize("end", [kill, terminate, hang])
def test_the_only_node_ends_under_load_and_comes_back(
    alone: FaultyQueue, crew: Crew, end: Callable[[Node], None]
) -> None:
    crew.start(lambda: alone.open(timeout=30))
    crew.wait_done(20)
    [node] = alone.cluster.nodes
    end(node)
    if node.paused:
        time.sleep(1.5)
    come_back(node)
    crew.wait_done(30)
    crew.finish(alone.open(timeout=30))
    assert crew.unsure() == []


# -- outdated addresses ------------------------------------------------------------------------------------------


@pytest.fixture
def direct(mortal_nodes: Cluster) -> Iterator[QueueUnderTest]:
    """A queue on nodes without proxies, so that they can move."""
    repair(mortal_nodes)
    q = QueueUnderTest("three nodes", "async", ClusterDatabase(mortal_nodes), queue_name())
    yield q
    repair(mortal_nodes)
    q.close()


ASKED = 2.0  # seconds for clients to learn the nodes' addresses: a node waits 1 s for one that is down


def move(node: Node) -> str:
    """Restart at a new address. Return the old one."""
    old = node.url
    node.terminate()
    node.http_port = free_port()
    node.restart()
    return old


def test_addresses_given_are_out_of_date(direct: QueueUnderTest, mortal_nodes: Cluster, crew: Crew) -> None:
    """The list names a moved node, a dead one and one that never existed. Each of the others leads once."""
    moved, dead, right = mortal_nodes.nodes
    old = move(moved)
    direct.url = (
        f"{old},127.0.0.1:{closed_port()},{dead.url.removeprefix('http://')},{right.url.removeprefix('http://')}"
    )
    dead.kill()
    mortal_nodes.wait_leader()
    crew.start(lambda: direct.open(timeout=30))
    crew.wait_done(20)
    for leader in (right, moved):
        lead(mortal_nodes, leader)
        crew.wait_done(20)
    dead.restart()
    crew.finish(direct.open(timeout=30))
    assert crew.unsure() == []


def lead(cluster: Cluster, node: Node) -> None:
    """Have this node lead."""

    def leads() -> bool:
        leader = cluster.leader()
        if leader is not node:
            leader.request("POST", "/leader?wait", json.dumps({"id": node.node_id}).encode())
        return cluster.leader() is node

    wait_until(f"{node} to lead", leads)


@pytest.mark.nightly("two shorter tests also move nodes")
def test_all_nodes_move_each_while_it_leads(direct: QueueUnderTest, mortal_nodes: Cluster, crew: Crew) -> None:
    """In the end all configured addresses are wrong. Clients use those they have learned."""
    direct.url = mortal_nodes.url
    crew.start(lambda: direct.open(timeout=30))
    for node in mortal_nodes.nodes:
        lead(mortal_nodes, node)
        crew.wait_done(10)
        crew.wait_published(4)
        time.sleep(ASKED)
        move(node)
        mortal_nodes.wait_applied()
    crew.wait_done(20)
    direct.url = mortal_nodes.url
    crew.finish(direct.open(timeout=30))
    assert crew.unsure() == []


def test_followers_move_before_their_leader(
    direct: QueueUnderTest, mortal_nodes: Cluster, crew: Crew, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No call fails meanwhile, so clients must refresh the addresses regularly, even idle ones."""
    monkeypatch.setattr("rqfast.backends.rqlite.http.leader.ADDRESS_TTL", 0.2)
    direct.url = mortal_nodes.url
    idle = direct.open(timeout=30)
    crew.start(lambda: direct.open(timeout=30))
    leader = mortal_nodes.leader()
    for node in [*mortal_nodes.followers(), leader]:
        crew.wait_done(10)
        move(node)
        mortal_nodes.wait_applied()
        time.sleep(ASKED)
    crew.wait_done(20)
    assert idle.stats() is not None
    direct.url = mortal_nodes.url
    crew.finish(direct.open(timeout=30))
    assert crew.unsure() == []


def test_no_address_given_is_right(direct: QueueUnderTest, mortal_nodes: Cluster) -> None:
    """`Unavailable` is raised soon and lists the nodes tried."""
    url = f"http://127.0.0.1:{closed_port()},127.0.0.1:{closed_port()}"
    with within(10), pytest.raises(rqfast.Unavailable, match=r"Nodes tried: http://127\.0\.0\.1"):
        open_address(direct.address._replace(url=url), timeout=1, connect_retries=2, retry_delay=0.1)
    view = direct.open()
    assert rows(direct) == []
    view.close()
