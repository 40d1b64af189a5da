"""The Python examples in README and docs run unchanged and print the output shown below them."""

from __future__ import annotations

import ast
import importlib.util
import re
import threading
from collections.abc import Iterator
from contextlib import ExitStack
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
    assert len(capped) >= 10 and [call for call in capped if re.search(r"backoff=0[,)]", call)] == []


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
@pytest.mark.parametrize("gives_up", [False, True], ids=["waits", "is run again"])
def test_the_producer_survives_an_outage(gives_up: bool) -> None:
    """The node dies in the middle of the rows. It returns after the default timeout, or after two runs have failed."""
    (block,) = [block for block in EXAMPLES if block.heading == "An import that survives outages and kills"]
    with Cluster(1) as cluster, ExitStack() as stack:
        (node,) = cluster.nodes
        program = block.text.replace('"queue.db"', repr(cluster.url))
        kill_at = [40_000]  # This exceeds the buffer, so some rows are stored by then.

        def numbers(count: int) -> Iterator[int]:
            for number in range(count):
                if number in kill_at:
                    kill_at.clear()
                    node.kill()
                    if not gives_up:
                        restart = threading.Timer(15, node.restart)
                        restart.start()
                        stack.callback(restart.join)
                yield number

        if gives_up:
            impatient = program.replace("timeout=86_400", "timeout=2, connect_retries=2")
            while kill_at:  # On a slow machine, a run can also give up before the node dies.
                with pytest.raises((rqfast.PublishIncomplete, rqfast.Unavailable, rqfast.OutcomeUnknown)):
                    exec(impatient, {"range": numbers})
            with pytest.raises(rqfast.Unavailable):
                exec(impatient, {"range": numbers})
            node.restart()
        exec(program, {"range": numbers})
        with rqfast.connect(cluster.url) as queue:
            for group in range(100):
                orders = [message.event["order"] for message in queue.peek(f"customer-{group}", limit=2000)]
                assert orders == list(range(group, 50_000, 100))
