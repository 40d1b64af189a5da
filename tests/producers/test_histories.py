"""Real producers meet seeded faults. What they saw must agree with what the queue holds."""

import json
import os
import shutil
import signal
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

import rqfast
from tests.producers.history import ROWS_PER_EPISODE, episodes
from tests.support.selection import size

pytestmark = [pytest.mark.slow, pytest.mark.skipif(os.name != "posix", reason="sends signals")]


def run_producers(site, mode, seed, folder, package=None):
    """Run all episodes, and start the process again after its kill. Return its records."""
    site.refuse_poison()
    journal, paths = folder / "journal", [*([str(package)] if package else []), *filter(None, sys.path)]
    for first, status in ((0, -signal.SIGKILL), (episodes(seed).index("kill") + 1, 0)):
        arguments = [site.direct, site.queue, mode, seed, str(journal), str(first)]
        done = subprocess.run(
            [sys.executable, "-m", "tests.producers.history", *arguments],
            env=os.environ | {"PYTHONPATH": os.pathsep.join(paths)},
            capture_output=True,
            text=True,
            timeout=100,
        )
        assert done.returncode == status, done.stderr
    return [json.loads(line) for line in journal.read_text().splitlines()]


class History:
    """The records of a run, and the messages in the queue."""

    def __init__(self, site, records):
        self.records = records
        rows = rqfast.Database(site.observer).query(
            f"SELECT group_id,event,seq FROM rqfast_5_{site.queue}_messages ORDER BY seq"
        )
        self.groups = defaultdict(list)
        for group, event, _ in rows:
            self.groups[group].append(json.loads(event))
        self.seqs = {json.loads(event): seq for _, event, seq in rows}

    def broken_rules(self):
        """Return the violations of each rule that has some."""
        found = {"order": self.order(), "no gap": self.gaps(), "flush": self.flushes(), "true errors": self.untrue()}
        return {rule: listed for rule, violations in found.items() if (listed := list(violations))}

    def order(self):
        called = defaultdict(list)
        for kind, *fields in self.records:
            if kind == "call" and fields[2] in self.seqs:
                called[fields[1]].append(fields[2])
        total = ROWS_PER_EPISODE * len(episodes(""))
        called |= {f"import/{n}": list(range(n, total, 2)) for n in range(2)}
        return [group for group in called.keys() | self.groups.keys() if called[group] != self.groups[group]]

    def gaps(self):
        """Yield the messages that are stored behind a missing one, although their producer had seen no error."""
        missing = {}
        for kind, who, *fields in self.records:
            if kind == "call":
                group, event = fields
                if event not in self.seqs:
                    missing.setdefault(group, event)
                elif group in missing:
                    yield event, missing[group]
            elif kind == "raised" or (kind in ("rows", "flushed") and fields[-1]):
                missing = {group: event for group, event in missing.items() if not group.startswith(f"{who}/")}

    def flushes(self):
        """Yield the messages that are missing although the next flush of their producer returned."""
        pending = defaultdict(list)
        for kind, who, *fields in self.records:
            if kind == "call":
                pending[who].append(fields[1])
            elif kind == "raised":
                pending[who].pop()
            elif kind == "flushed":
                events = pending.pop(who, [])
                yield from (event for event in events if fields[0] is None and event not in self.seqs)

    def untrue(self):
        for kind, first, *fields in self.records:
            if kind == "rows":
                events, index, unknown, _ = fields
                stored = [event in self.seqs for event in events]
                if not all(stored[:index]) or sum(stored[index:]) > unknown:
                    yield first, index, unknown, stored
            elif kind in ("result", "raised"):
                event, result = (first, fields[0]) if kind == "result" else (fields[0][0], fields[1])
                if result != "OutcomeUnknown" and self.seqs.get(event) != (result if type(result) is int else None):
                    yield event, result


@pytest.mark.parametrize("seed", range(size(1, 8)))
def test_producers_keep_the_rules(site, mode, seed, tmp_path):
    records = run_producers(site, mode, f"{seed}{mode}", tmp_path)
    assert History(site, records).broken_rules() == {}
    results = {record[-1] for record in records if record[0] in ("result", "raised", "flushed")}
    assert "StatementError" in results and not results.isdisjoint({"Unavailable", "OutcomeUnknown"})


# Each takes back a fix, in a file of the package.
MUTANTS = {
    "no gap": ("dispatch/producers/publish_soon.py", "stream.check(call)", "stream.lift_all()"),
    "flush": (
        "dispatch/producers/publish_soon.py",
        "self._threads.stream = self.new_stream()",
        "self._threads.stream = self._nobody",
    ),
    "true errors": ("dispatch/deadlines.py", "_timeout_error(lane.may_be_applied", "_timeout_error(False"),
}


@pytest.mark.not_on("embedded", "hub on file", reason="only a server loses replies")
@pytest.mark.parametrize("rule", MUTANTS)
def test_a_fix_that_is_taken_back_is_noticed(site, rule, tmp_path):
    file, old, new = MUTANTS[rule]
    package = Path(shutil.copytree(Path(rqfast.__file__).parent, tmp_path / "changed" / "rqfast"))
    text = (package / file).read_text(encoding="utf-8")
    assert text.count(old) == 1
    (package / file).write_text(text.replace(old, new), encoding="utf-8")
    assert rule in History(site, run_producers(site, "threads", "0", tmp_path, package.parent)).broken_rules()
