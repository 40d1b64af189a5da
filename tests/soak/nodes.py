"""Faults of the servers. When a function returns, all nodes run again."""

from __future__ import annotations

import json
import time

from tests.soak.network import Act, Seen
from tests.soak.site import LEADER_SECONDS, Site
from tests.support.cluster import Cluster, Node, ServerError, wait_until
from tests.support.ports import closed_port
from tests.support.proxy import Exchange, Rule

HOURS, MINUTES = 3600.0, 60.0


def kill(site: Site, node: Node | None) -> Seen:
    """Kill a node with SIGKILL and restart it."""
    return _stopped(site, _known(node), "kill")


def terminate(site: Site, node: Node | None) -> Seen:
    """Stop a node with SIGTERM and restart it."""
    return _stopped(site, _known(node), "terminate")


def pause(site: Site, node: Node | None) -> Seen:
    """Pause a node with SIGSTOP for longer than an election takes."""
    node = _known(node)
    leads, since = node is site.leader(), time.monotonic()
    node.pause()
    election = site.no_leader_for(since) if leads else None
    time.sleep(site.dice.uniform(2.0, 4.0))
    node.resume()
    node.wait_ready(LEADER_SECONDS)
    return Seen(1, election=election, since=since)


def quorum(site: Site, node: Node | None) -> Seen:
    """Stop two of three nodes, usually for less than the timeout of a call, sometimes for longer."""
    node, cluster = _known(node), _cluster(site)
    site.leader()
    gone = [node, site.dice.choice([one for one in cluster.nodes if one is not node])]
    seconds = site.dice.choice((4.0, 6.0, 11.0))
    since = time.monotonic()
    if site.dice.random() < 0.5:
        for one in gone:
            one.kill()
        time.sleep(seconds)
        for one in gone:
            one.restart(wait=False)
    else:
        for one in gone:
            one.pause()
        time.sleep(seconds)
        for one in gone:
            one.resume()
    election = site.no_leader_for(since)
    for one in gone:
        one.wait_ready(LEADER_SECONDS)
    return Seen(1, election=election, since=since)


def step_down(site: Site, node: Node | None) -> Seen:
    """Make the leader step down while it works."""
    node = _known(node)
    since = time.monotonic()
    status, body = node.request("POST", "/leader?wait")
    if status != 200:
        raise ServerError(f"node {node.node_id} did not step down, it answered {status} {body!r}")
    return Seen(1, election=site.no_leader_for(since), since=since)


def stale_list(site: Site, node: Node | None) -> Seen:
    """Restart a node with a list of addresses to join, most of which do not exist any more.

    A node that finds none of them would end, although it knows its peers from its own folder.
    """
    node = _known(node)
    kept = node.args
    others = [f"127.0.0.1:{one.raft_port}" for one in _cluster(site).nodes if one is not node]
    stale = ",".join([f"127.0.0.1:{closed_port()}", f"127.0.0.1:{closed_port()}", *others])
    node.args = [*kept, "-join", stale, "-join-interval", "250ms", "-join-attempts", "100"]
    try:
        return _stopped(site, node, "kill")
    finally:
        node.args = kept


def server_time(site: Site, node: Node | None) -> Seen:
    """Give clients that open the queue a wrong server time, off by a minute or an hour, and kill the leader."""
    offset = site.dice.choice((HOURS, -HOURS, MINUTES, -MINUTES))
    rules = wrong_time(site, offset)
    seen = _stopped(site, node, "kill") if node is not None else Seen(1)
    wait_until("a client to open the queue", lambda: any(rule.hits for rule in rules) or None, 30.0)
    time.sleep(2.0)
    for rule in rules:
        rule.remove()
    return seen._replace(hits=sum(len(rule.hits) for rule in rules))


def wrong_time(site: Site, offset: float) -> list[Rule]:
    """Shift the time that servers return from now on (seconds)."""

    def change(body: bytes) -> bytes:
        if not body.startswith(b"{"):  # A node without a leader answers in plain text.
            return body
        reply = json.loads(body)
        for slot in reply.get("results", []):
            if slot.get("columns") == ["unixepoch('subsec')"]:
                slot["values"] = [[float(value) + offset for value in row] for row in slot["values"]]
        return json.dumps(reply).encode()

    return [proxy.rewrite(change, _asks_time, count=None) for proxy in site.proxies]


def _asks_time(exchange: Exchange) -> bool:
    return b"unixepoch('subsec')" in exchange.body


def _stopped(site: Site, node: Node, how: str) -> Seen:
    leads, since = node is site.leader(), time.monotonic()
    getattr(node, how)()
    election = site.no_leader_for(since) if leads else None
    time.sleep(site.dice.uniform(0.5, 3.0))
    node.restart(wait=False)
    node.wait_ready(LEADER_SECONDS)
    return Seen(1, election=election, since=since)


def _known(node: Node | None) -> Node:
    if node is None:
        raise ServerError("no such node")
    return node


def _cluster(site: Site) -> Cluster:
    if site.cluster is None:
        raise ServerError("no nodes")
    return site.cluster


FAULTS: dict[str, Act] = {
    "SIGKILL": kill,
    "SIGTERM": terminate,
    "SIGSTOP": pause,
    "quorum lost": quorum,
    "leader steps down": step_down,
    "stale address list": stale_list,
    "server time wrong": server_time,
}
LEADER_ONLY = frozenset(("leader steps down", "server time wrong"))
