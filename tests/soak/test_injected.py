"""A soak passes while servers and the network fail."""

from __future__ import annotations

import re

import pytest

from tests.soak.program import Settings, run
from tests.support.selection import size

pytestmark = [pytest.mark.slow, pytest.mark.alone]

LOAD = (
    "--groups", "60", "--publishers", "2", "--workers", "2", "--subscribers", "1", "--batch", "60", "--backlog", "600",
    "--visibility", "2", "--timeout", "6", "--drain", "60", "--kill-every", "3",
)  # fmt: skip
NEEDS = {"messages": 300, "taken-over": 1, "kills": 3, "lost-replies": 5}


def soak(nodes: int, minutes: float, every: float, **more: object) -> tuple[int, str]:
    """Run a soak and return its exit status and output."""
    said: list[str] = []
    settings = Settings(nodes=nodes, minutes=minutes, every=every, arguments=LOAD, **more)  # type: ignore[arg-type]
    status = run(settings, said.append)
    return status, "\n".join(said)


@pytest.mark.cluster
@pytest.mark.timeout(900)
def test_three_nodes() -> None:
    status, said = soak(3, size(0.6, 2.0), size(3.0, 6.0), needs=size({}, NEEDS), hub=True)
    assert status == 0, said
    assert re.search(r"^Passed after ", said, re.MULTILINE) and "rqfast verify, exit status 0" in said


@pytest.mark.timeout(600)
@pytest.mark.nightly("the development server only stands in for rqlited")
def test_the_dev_server() -> None:
    status, said = soak(0, 0.6, 4.0, needs=NEEDS)
    assert status == 0, said
    assert re.search(r"^Passed after ", said, re.MULTILINE)


@pytest.mark.parametrize(
    ("broken", "rules"), [("drop-publish", "lost"), ("share-lease", "two"), ("ack-twice", "twice fenced")]
)
@pytest.mark.normal_run("drop-publish-lost")
def test_it_fails_when_the_client_is_broken(broken: str, rules: str) -> None:
    status, said = soak(0, 0.25, 2.0, broken=broken)
    assert status == 1, said
    for rule in rules.split():
        assert re.search(rf"^  {rule}: [\d,]+ times$", said, re.MULTILINE), said
