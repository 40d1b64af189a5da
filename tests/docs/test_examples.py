"""The Python examples in README and docs run unchanged and print the output shown below them."""

from __future__ import annotations

import ast
import importlib.util
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest

import rqfast
from tests.docs.pages import ROOT, Block, blocks, pages
from tests.docs.programs import run_programs
from tests.support.cluster import Cluster

# A block with a title is a file that a reader saves. test_sessions.py tests those.
EXAMPLES = [block for page in pages() for block in blocks(page, "python") if block.title is None]


def missing(block: Block) -> set[str]:
    """Return the third-party packages that it needs and that are not installed."""
    nodes = list(ast.walk(ast.parse(block.text)))
    named = [name.name for one in nodes if isinstance(one, ast.Import) for name in one.names]
    named += [one.module for one in nodes if isinstance(one, ast.ImportFrom) and one.module]
    return {name for name in {name.partition(".")[0] for name in named} if importlib.util.find_spec(name) is None}


def test_they_are_found() -> None:
    assert len(EXAMPLES) >= 25
    assert {"docs/guides/queue.md", "docs/guides/workers.md", "docs/operating/monitoring.md"} <= {
        block.page for block in EXAMPLES
    }


def test_each_worker_that_gives_up_has_a_back_off() -> None:
    """Without one, a short outage uses all attempts of every message."""
    texts = [block.text for page in pages() for block in blocks(page, "python")]
    texts += [path.read_text(encoding="utf-8") for path in (ROOT / "examples").rglob("*.py")]
    calls = [node for text in texts for node in ast.walk(ast.parse(text)) if isinstance(node, ast.Call)]
    capped = [ast.unparse(call) for call in calls if any(one.arg == "max_attempts" for one in call.keywords)]
    assert len(capped) >= 10 and [call for call in capped if "backoff=" not in call] == []


@pytest.mark.slow
@pytest.mark.parametrize("page", dict.fromkeys(block.page for block in EXAMPLES))
def test_the_examples_run(page: str, tmp_path: Path) -> None:
    examples = [block for block in EXAMPLES if block.page == page]
    able = [block for block in examples if not missing(block)]
    assert run_programs(tmp_path, [block.text for block in able]) == [block.output for block in able]
    if able != examples:
        pytest.skip(f"{', '.join(sorted(set().union(*map(missing, examples))))}: not installed")


@pytest.mark.slow
@pytest.mark.cluster("the producer of the guide")
def test_the_producer_survives_an_outage() -> None:
    """The node dies in the middle of the rows, and stays away for longer than the default timeout."""
    (block,) = [block for block in EXAMPLES if block.heading == "An import that survives outages and kills"]
    with Cluster(1) as cluster:
        (node,) = cluster.nodes
        restart = threading.Timer(12, node.restart)

        def numbers(count: int) -> Iterator[int]:
            for number in range(count):
                if number == 40_000:  # This exceeds the buffer, so some rows are stored by then.
                    node.kill()
                    restart.start()
                yield number

        try:
            exec(block.text.replace('"queue.db"', repr(cluster.url)), {"range": numbers})
        finally:
            restart.join()
        with rqfast.connect(cluster.url) as queue:
            for group in range(100):
                orders = [message.event["order"] for message in queue.peek(f"customer-{group}", limit=2000)]
                assert orders == list(range(group, 50_000, 100))
