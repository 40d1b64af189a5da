"""Follow the tutorials step by step: save the files, run the commands, compare the output."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from tests.docs.pages import Block, blocks
from tests.docs.session import Session
from tests.support.cluster import Cluster
from tests.support.databases import ClusterDatabase
from tests.support.script import run_python

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(sys.platform == "win32", reason="the pages show a POSIX shell, and Ctrl-C in it"),
]

CLUSTER = "The same on a cluster"


def follow_the_readme(folder: Path, url: str) -> None:
    """Run the README's producer and worker with this URL. A second round must find nothing to do."""
    session = Session(folder)
    session.save(replace(block, text=block.text.replace("queue.db", url)) for block in blocks("README.md", "python"))
    (block,) = [block for block in blocks("README.md", "console") if "$ python" in block.text]
    session.run(block)
    assert run_python(folder, "producer.py").returncode == 0
    again = run_python(folder, "worker.py")
    assert (again.returncode, again.stdout) == (0, "")


def test_the_readme_in_a_file(tmp_path: Path) -> None:
    follow_the_readme(tmp_path, "queue.db")


@pytest.mark.cluster("the README")
def test_the_readme_on_a_cluster(three_nodes: Cluster, tmp_path: Path) -> None:
    database = ClusterDatabase(three_nodes)
    database.drop(None)
    try:
        follow_the_readme(tmp_path, three_nodes.url)
    finally:
        database.drop(None)


def test_django_tasks(tmp_path: Path) -> None:
    pytest.importorskip("django.tasks", reason="Django 6 is not installed")
    session = Session(tmp_path)
    session.save(blocks("docs/guides/django.md", "python"))
    for block in blocks("docs/guides/django.md", "console"):
        session.run(block)


def test_an_application_with_fastapi(tmp_path: Path) -> None:
    pytest.importorskip("fastapi", reason="FastAPI is not installed")
    session = Session(tmp_path)
    session.save(blocks("docs/guides/fastapi.md", "python"))
    for block in blocks("docs/guides/fastapi.md", "console"):
        session.run(block)


def tutorial(heading: str | None) -> list[Block]:
    """Return the commands under this heading. None: all before the cluster's heading."""
    found = blocks("docs/index.md", "console")
    if heading is not None:
        return [block for block in found if block.heading == heading]
    first = next(place for place, block in enumerate(found) if block.heading == CLUSTER)
    return found[:first]


def test_the_tutorial_in_a_file(tmp_path: Path) -> None:
    session = Session(tmp_path)
    session.save(blocks("docs/index.md", "python"))
    assert len(tutorial(None)) >= 6
    for block in tutorial(None):
        session.run(block)


@pytest.mark.parametrize("handler", ["charge", "mail"])
def test_the_tests_of_the_tutorial_fail_if_a_handler_always_raises(tmp_path, handler):
    Session(tmp_path).save(blocks("docs/index.md", "python"))
    shop = tmp_path / "shop.py"
    text, count = re.subn(rf"(async def {handler}\(.*\n)", r"\1    raise OSError\n", shop.read_text(encoding="utf-8"))
    shop.write_text(text, encoding="utf-8")
    ran = run_python(tmp_path, "-m", "pytest", "-q", "test_shop.py")
    assert (count, ran.returncode) == (1, pytest.ExitCode.TESTS_FAILED), ran.stdout + ran.stderr
    assert f"wrong outcomes of {handler}" in ran.stdout


@pytest.fixture
def cluster_url(three_nodes: Cluster) -> Iterator[str]:
    """Three nodes without the tutorial's queue, before and after the test."""
    database = ClusterDatabase(three_nodes)
    database.drop("shop")
    yield three_nodes.url
    database.drop("shop")


@pytest.mark.cluster("the tutorial")
def test_the_tutorial_on_a_cluster(cluster_url: str, tmp_path: Path) -> None:
    session = Session(tmp_path, {"RQFAST_URL": cluster_url})
    session.save(blocks("docs/index.md", "python"))
    assert len(tutorial(CLUSTER)) >= 2
    for block in tutorial(CLUSTER):
        session.run(block)
