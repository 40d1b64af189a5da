"""Group import: the rate and the memory of `rqfast publish --file`."""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import orjson
import pytest

from rqfast.sql import Statements

from .harness.compare import PER_SECOND, RQFAST, rounds_of
from .harness.measure import Cost, measured
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, queue_on
from .sides import ours

pytestmark = [pytest.mark.timeout(900)]

ON_FILES_TOO = True
GROUPS = 1000
GOALS = {"JSON Lines": 0.6, "a JSON array": None, "CSV": 0.4}
MAX_GROWTH = 1.2
RESUME_GOAL = 0.8
OBJECT = '{"g":"%s","number":%d,"order":%s}'
# The start, a record, what is between two records, and the end. CSV and TSV have the order as JSON in a column.
FORMATS = {
    "JSON Lines": ("", OBJECT, "\n", "\n"),
    "a JSON array": ("[", OBJECT, ",", "]"),
    "CSV": ("g,number,order\n", '%s,%d,"%s"', "\n", "\n"),
    "TSV": ("g\tnumber\torder\n", "%s\t%d\t%s", "\n", "\n"),
}
# The process reports its own peak in KiB, because ru_maxrss would include the memory of its parent.
PROGRAM = """
import sys, time
from rqfast.cli import main
code = main()
print(time.process_time())
print(open("/proc/self/status").read().split("VmHWM:")[1].split()[0] if sys.platform == "linux" else 0)
sys.exit(code)
"""


def text_of(form: str, work: Work) -> Iterator[str]:
    """Yield the text of a file with these messages."""
    start, record, between, end = FORMATS[form]
    for n in range(work.messages):
        order = orjson.dumps(work.event(n)["order"]).decode()
        if form == "CSV":
            order = order.replace('"', '""')
        yield (between if n else start) + record % (work.group(n), n, order)
    yield end


def publish_file(server: Server, folder: Path, form: str, messages: int, *options: str) -> tuple[Cost, float]:
    """Return the cost and the peak memory in MiB. As for `publish_many`, the time begins when the queue is open."""
    path = folder / "input"
    with path.open("w") as file:
        file.writelines(text_of(form, Work(messages, GROUPS)))
    with queue_on(server) as queue:
        command = [sys.executable, "-c", PROGRAM, "publish", "--url", server.url, "--queue", queue, "--json"]
        with measured(server, messages) as cost:
            output = subprocess.check_output([*command, "--file", str(path), "--group-field", "g", *options], text=True)
        assert server.query(f'SELECT count(*) FROM "{Statements(queue).names["messages"]}"') == [(messages,)]
    path.unlink()
    summary, cost.cpu, peak = map(json.loads, output.splitlines())
    cost.seconds = summary["seconds"]
    return cost, peak / 1024


@pytest.mark.full(0, 3)
def test_rates(server: Server, report: Report, sizes: Sizes, rounds: int, tmp_path: Path) -> None:
    def many() -> Cost:
        with queue_on(server) as queue:
            return ours.publish_many_sync(server, queue, Work(sizes.many, GROUPS))

    def file(form: str) -> Cost:
        return publish_file(server, tmp_path, form, sizes.many)[0]

    costs = rounds_of(min(rounds, 3), {RQFAST: many, **{form: partial(file, form) for form in GOALS}})
    rates = {side: [cost.rate for cost in found] for side, found in costs.items()}
    for form, goal in GOALS.items():
        what = f"rqfast publish of {sizes.many:,} records, {form}"
        report.add(Row("import", server.name, what, "publish_many", PER_SECOND, rates[form], rates[RQFAST], goal))


@pytest.mark.full(0, 3)
def test_resume(server: Server, report: Report, sizes: Sizes, rounds: int, tmp_path: Path) -> None:
    state = tmp_path / "state"

    def file(*options: str) -> Cost:
        state.unlink(missing_ok=True)
        return publish_file(server, tmp_path, "JSON Lines", sizes.many, *options)[0]

    costs = rounds_of(rounds, {RQFAST: partial(file, "--resume", str(state)), "without": file})
    resumed, plain = ([cost.rate for cost in costs[side]] for side in (RQFAST, "without"))
    what = f"rqfast publish --resume of {sizes.many:,} records"
    report.add(Row("import", server.name, what, "without --resume", PER_SECOND, resumed, plain, RESUME_GOAL))


@pytest.mark.only(0)
@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("form", [*GOALS, pytest.param("TSV", marks=pytest.mark.full)])
def test_memory(server: Server, report: Report, sizes: Sizes, form: str, tmp_path: Path) -> None:
    many = min(sizes.memory, 1_000_000)
    few = many // 10
    small, large = [publish_file(server, tmp_path, form, n)[1] for n in (few, many)]
    what = f"peak memory with {many:,} records, {form}"
    report.add(
        Row("import", server.name, what, f"{few:,} records", "MiB", [large], [small], MAX_GROWTH, at_most=True),
    )
