"""Run the README and docs examples and the demo with each backend's URL."""

from __future__ import annotations

from pathlib import Path

import pytest

import rqfast
from tests.docs.pages import Block, blocks
from tests.docs.programs import run_programs
from tests.support.backends import BOTH
from tests.support.script import run_python
from tests.support.views import Queue, queue_name

URL = '"queue.db"'
EXAMPLES = [
    block
    for block in (*blocks("README.md", "python"), *blocks("docs/guides/queue.md", "python"))
    if URL in block.text and "Transport" not in block.output
]
# The examples and the demo choose sync or async themselves.
SYNC = [param for param in BOTH if param.values[0][1] == "sync"]


def test_they_are_found() -> None:
    assert len(EXAMPLES) >= 8


@pytest.mark.slow
def test_the_examples_run_on_the_embedded_backend(tmp_path: Path) -> None:
    assert run_programs(tmp_path, [block.text for block in EXAMPLES]) == [block.output for block in EXAMPLES]


@pytest.mark.slow
@pytest.mark.parametrize("default_q", SYNC, indirect=True)
@pytest.mark.not_on("embedded", reason="the test above runs them there")
@pytest.mark.parametrize("block", EXAMPLES, ids=lambda block: block.name)
def test_the_example_runs_with_this_url(default_q: Queue, tmp_path: Path, block: Block) -> None:
    ran = run_python(tmp_path, "-c", block.text.replace(URL, repr(default_q.url)))
    assert ran.returncode == 0, ran.stderr
    assert sorted(ran.stdout.splitlines()) == sorted(block.output.splitlines())


@pytest.mark.slow
@pytest.mark.parametrize("q", SYNC, indirect=True)
def test_the_demo_runs_with_this_url(q: Queue, tmp_path: Path) -> None:
    rows = tmp_path / "rows.jsonl"
    rows.write_text("".join(f'{{"k": "g{n % 40}", "n": {n}}}\n' for n in range(600)), encoding="utf-8")
    name = queue_name()
    arguments = ["--file", str(rows), "--group-field", "k", "--workers", "2", "--url", q.url, "--queue", name]
    ran = run_python(tmp_path, "-m", "rqfast.cli", "demo", *arguments)
    assert (ran.returncode, ran.stderr) == (0, ""), ran.stdout + ran.stderr
    with rqfast.connect(q.url, queue=name, create=False) as queue:
        assert queue.claim() is None
    q.database.drop(name)
    assert all(letter.isprintable() or letter == "\n" for letter in ran.stdout)
    lines = ran.stdout.splitlines()
    assert lines[0].startswith(f"rqfast demo: 600 messages from {rows} in queue {name} of ")
    assert lines[1] == "Messages with the same k form a group, which is processed in order."
    figures = {line.split()[0]: line.split()[1] for line in lines if line[:1].islower()}
    assert (figures["published"], figures["acknowledged"]) == ("600", "600")
    assert int(figures["redelivered"]) > 0
    assert any(line.startswith("Passed in ") and "no message was lost" in line for line in lines)
    assert "`rqfast publish " in lines[-1]
