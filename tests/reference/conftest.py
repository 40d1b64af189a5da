"""A database of the legacy client on a real server."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.reference.queues import PlainQueue
from tests.support.cluster import Cluster
from tests.support.databases import ClusterDatabase
from tests.support.plain import COLOURS
from tests.support.views import Clock


@pytest.fixture(params=[pytest.param(colour, marks=pytest.mark.cluster("one node")) for colour in COLOURS])
def plain(request: pytest.FixtureRequest) -> Iterator[PlainQueue]:
    cluster: Cluster = request.getfixturevalue("one_node")
    ClusterDatabase(cluster).drop(None)
    queue = PlainQueue(cluster, request.param)
    yield queue
    queue.close()
    ClusterDatabase(cluster).drop(None)


@pytest.fixture
def clock() -> Clock:
    return Clock()
