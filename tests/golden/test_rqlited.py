"""Repeat the recorded exchanges on a real server, so that the files stay correct."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from tests.golden.exchanges import FILES, exchanges, fields, replay, without_costs
from tests.golden.later import CHANGES, WITHOUT_COUNTS, possible_replies
from tests.support.cluster import Cluster
from tests.support.devserver import Reply, ask
from tests.support.newer_rqlite import NewerRqlite

pytestmark = pytest.mark.cluster("recorded exchanges")

# rqlite v10.6.0 added this field to each error. rqfast does not read it.
SECOND_ERROR = re.compile(r',"error_v2":\{"message":"(?:[^"\\]|\\.)*"(?:,"sqlite":\{[^{}]*\})?\}')


def release_at(port):
    said = ask("127.0.0.1", port, "GET", "/status", None, {}).headers["X-Rqlite-Version"]
    release = tuple(map(int, re.findall(r"\d+", said)[:3]))
    if not release or str(release[0]) not in FILES:
        pytest.skip(f"no exchanges were recorded with rqlited {said}")
    return release


def replay_at(port, release):
    return replay(str(release[0]), lambda one: ask("127.0.0.1", port, one.method, one.path, one.body, one.headers))


def check(name, reply, possible):
    reply = reply._replace(body=SECOND_ERROR.sub("", reply.body))
    assert fields(name, without_costs(name, reply)) in [fields(name, without_costs(name, one)) for one in possible]


@pytest.fixture(scope="module")
def seen() -> Iterator[tuple[tuple[int, ...], dict[str, Reply]]]:
    """The server's release and its replies."""
    with Cluster(1) as cluster:  # its own cluster, because the exchanges start with an empty database
        port = cluster.nodes[0].http_port
        release = release_at(port)
        yield release, replay_at(port, release)


@pytest.mark.parametrize("name", exchanges("10"))
def test_the_server_still_answers_so(seen: tuple[tuple[int, ...], dict[str, Reply]], name: str) -> None:
    release, replies = seen
    check(name, replies[name], possible_replies(release, name))


def test_the_imitation_of_a_newer_server_answers_as_expected():
    with Cluster(1) as cluster, NewerRqlite("127.0.0.1", cluster.nodes[0].http_port) as proxy:
        release = release_at(proxy.port)
        replies = replay_at(proxy.port, release)
    assert '"error_v2"' in replies["syntax error"].body
    # The proxy does not imitate the other changes.
    others = {name for changes in CHANGES.values() for name in changes} - WITHOUT_COUNTS.keys()
    for name in replies.keys() - others:
        check(name, replies[name], possible_replies((10, 11, 2) if name in WITHOUT_COUNTS else release, name))
