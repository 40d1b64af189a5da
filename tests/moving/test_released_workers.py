"""Workers of a release and of this version share a queue with limits, and some of them are killed."""

from __future__ import annotations

import json
import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter, defaultdict
from contextlib import closing
from itertools import pairwise
from pathlib import Path

import pytest

import rqfast
from tests.moving import released_worker
from tests.moving.released_worker import RATE, RUNNING, clock_of
from tests.support.backends import ENGINES
from tests.support.hub import HubProcess
from tests.support.older import source_of
from tests.support.place import Place
from tests.support.processes import HAS_SIGKILL

# The version of the tables that each release creates.
RELEASES = {"60f7fc7": (4, 1), "c8c9c74": (4, 5), "aed4fd5": (4, 8), "14fe935": (4, 10)}
SECONDS = 40.0

# The first test compiles the release.
pytestmark = [pytest.mark.slow, pytest.mark.skipif(not HAS_SIGKILL, reason="no SIGKILL here"), pytest.mark.timeout(600)]


@pytest.fixture(scope="module", params=RELEASES)
def release(request):
    return request.param


@pytest.fixture(scope="module")
def sources(release):
    """The folder with the package of each version."""
    return {"old": source_of(release), "new": Path(rqfast.__file__).parents[1]}


@pytest.fixture(params=["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def fleet(request, sources, tmp_path):
    with (
        closing(Place(request.param, ENGINES[request.param](request))) as place,
        closing(Fleet(place, sources, tmp_path)) as fleet,
    ):
        yield fleet


class Fleet:
    """The processes of one queue. The name of a worker begins with its version, "old" or "new"."""

    def __init__(self, place, sources, folder):
        self.place, self.sources, self.folder = place, sources, folder
        self.workers, self.killed, self.published = {}, set(), []
        self.queue = None
        self._dice = random.Random(0)
        (folder / "periods").touch()
        (folder / "notes").touch()

    def close(self):
        for process in self.workers.values():
            process.kill()
            process.wait()
        if self.queue is not None:
            self.queue.close()

    def _spawn(self, version, *arguments):
        command = [sys.executable, released_worker.__file__, self.place.url, self.place.queue, self.folder, *arguments]
        return subprocess.Popen(command, env=os.environ | {"PYTHONPATH": str(self.sources[version])})

    def create_with_the_release(self):
        assert self._spawn("old").wait(SECONDS) == 0

    def connect(self):
        self.queue = rqfast.connect(self.place.url, queue=self.place.queue, clock=clock_of(self.folder))

    def command(self, *arguments):
        """Return the output of a command of this version, which must succeed."""
        where = ["--url", self.place.url, "--queue", self.place.queue]
        done = subprocess.run([sys.executable, "-m", "rqfast.cli", *arguments, *where], capture_output=True, text=True)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def revision(self):
        schema = json.loads(self.command("schema", "show", "--json"))
        return schema["queues"][self.place.queue], schema["revisions"][self.place.queue]

    def notes(self):
        return [json.loads(line) for line in (self.folder / "notes").read_text().split("\n")[:-1]]

    def note(self, *fields):
        with (self.folder / "notes").open("a") as notes:
            notes.write(f"{json.dumps(fields)}\n")

    def _until(self, condition, what):
        end = time.monotonic() + SECONDS
        while not condition():
            assert time.monotonic() < end, f"waited {SECONDS:g} s for {what}"
            ended = {name for name, process in self.workers.items() if process.poll() is not None}
            assert all((self.folder / f"kill {name}").exists() for name in ended), ended
            time.sleep(0.02)

    def start(self, **workers):
        """Start workers, each with the options of its subscription."""
        for name, options in workers.items():
            self.workers[name] = self._spawn(name[:3], name, json.dumps(options))

        def packages():
            return {name: Path(fields[0]) for name, kind, *fields in self.notes() if kind == "started"}

        self._until(lambda: workers.keys() <= packages().keys(), f"{list(workers)} to start")
        assert all(packages()[name].is_relative_to(self.sources[name[:3]]) for name in workers)

    def publish(self, free, running, rate):
        """Publish this many messages to groups without a limit, and to those with each kind of limit."""
        kinds = (("free", 150, free), ("running", 8, running), ("rate", 12, rate))
        groups = [f"{kind}/{self._dice.randrange(size)}" for kind, size, count in kinds for _ in range(count)]
        self._dice.shuffle(groups)
        self.queue.publish_many([(group, number) for number, group in enumerate(groups, len(self.published))])
        self.published += groups

    def kill(self, name):
        """Let a worker get SIGKILL in a handler, while all workers are busy."""
        before = len(self.notes())
        self.publish(free=600, running=60, rate=RATE + 5)
        self._until(lambda: len(self.notes()) > before + 300, "the first messages")
        (self.folder / f"kill {name}").touch()

        def is_dead():
            if self._is_quiet():
                self.publish(free=50, running=5, rate=0)
            return self.workers[name].poll() is not None

        self._until(is_dead, f"{name} to die")
        assert self.workers[name].returncode == -signal.SIGKILL
        self.killed.add(name)
        self.note(name, "died")

    def _is_quiet(self):
        """Release the groups of dead workers. Return whether all groups that are left wait for the rate."""
        groups = self.queue.groups(limit=1000)
        held = [one for one in groups if one.state == "running"]
        if abandoned := [one.group_id for one in held if one.worker_id.partition("@")[0] in self.killed]:
            self.queue.release(abandoned)
        return not held and all(one.limited_by == "rate/" for one in groups)

    def finish_period(self):
        """Wait until the workers have done all that the rate allows. Then begin its next period."""
        self._until(self._is_quiet, "the workers to finish")
        self.note("test", "period")
        with (self.folder / "periods").open("a") as periods:
            periods.write(".")

    def stop(self):
        alive = [process for name, process in self.workers.items() if name not in self.killed]
        for process in alive:
            process.terminate()
        assert [process.wait(SECONDS) for process in alive] == [0] * len(alive)


def check_order_and_limits(notes):
    running, claims = {}, 0
    for name, kind, *fields in notes:
        if kind == "begins":
            number, group, _ = fields
            assert group not in [other for _, other in running.values()], (name, fields, running)
            running[number] = name, group
            assert sum(other.startswith("running/") for _, other in running.values()) <= RUNNING, running
            claims += group.startswith("rate/")
            assert claims <= RATE, (name, fields)
        elif kind == "ends":
            del running[fields[0]]
        elif kind == "died":
            running = {number: call for number, call in running.items() if call[0] != name}
        elif kind == "period":
            claims = 0


def check_repetitions(notes, killed):
    """Only a killed worker repeats a message or costs an attempt, and that is one message of a group."""
    calls = defaultdict(list)
    for name, kind, *fields in notes:
        if kind == "begins":
            number, group, attempt = fields
            calls[group].append((number, attempt, name))
    repeated = set()
    for group, in_order in calls.items():
        for (number, attempt, name), (following, next_attempt, _) in pairwise(in_order):
            assert number <= following, (group, in_order)
            if number == following:
                assert name in killed and next_attempt > attempt, (group, in_order)
                repeated.add(name)
        last_attempts = {number: attempt for number, attempt, _ in in_order}
        assert sum(last_attempts.values()) - len(last_attempts) <= len(killed), (group, in_order)
    assert repeated == killed


def test_both_versions_share_a_queue_with_limits_and_crashes(fleet, release):
    fleet.create_with_the_release()
    fleet.start(old1={})
    assert fleet.revision() == RELEASES[release]

    # The new version upgrades the tables while the old worker runs.
    fleet.start(new1={}, new2={"prefetch": 20})
    upgraded = fleet.revision()
    assert upgraded >= max(RELEASES.values())
    fleet.connect()
    fleet.kill("new1")
    fleet.finish_period()
    fleet.start(old2={"prefetch": 20})
    fleet.kill("old1")
    fleet.finish_period()

    # This is a rollback. Old workers open the upgraded tables, and only they get what the last new worker has left.
    fleet.kill("new2")
    fleet.start(old3={})
    fleet.finish_period()

    # The next deploy brings the new version back.
    fleet.start(new3={})
    fleet.kill("old2")
    while fleet.queue.groups():
        fleet.finish_period()
    fleet.stop()

    notes = fleet.notes()
    assert {fields[0] for _, kind, *fields in notes if kind == "ends"} == set(range(len(fleet.published)))
    assert fleet.queue.dead_letters() == []
    check_order_and_limits(notes)
    check_repetitions(notes, fleet.killed)
    assert fleet.revision() == upgraded
    fleet.command("verify")


@pytest.mark.parametrize("version", ["old", "new"])
def test_a_worker_claims_ahead_behind_a_hub_of_each_version(sources, version, tmp_path, monkeypatch, caplog):
    url, sizes = str(tmp_path / "queue.db"), Counter()
    with rqfast.connect(url) as queue:
        queue.publish_many((f"g{n}", "x" * 1_000_000 * (n >= 150)) for n in range(250))
    with monkeypatch.context() as patch:
        patch.syspath_prepend(sources[version])
        hub = HubProcess(url)
    with hub:
        worker = rqfast.Worker(url, hub=hub.address)

        @worker.subscriber(max_attempts=5, dead_letter=True)
        async def handle(event, ctx: rqfast.Context):
            sizes[ctx.fence] += len(event)

        assert worker.run(burst=True).acked == 250
    assert max(sizes.values()) <= 16_000_000
    assert not caplog.records


@pytest.mark.parametrize("version", ["old", "new"])
def test_a_run_is_settled_behind_a_hub_of_each_version(sources, version, tmp_path, monkeypatch):
    url = str(tmp_path / "queue.db")
    with rqfast.connect(url) as queue:
        queue.publish_many(("g", n) for n in range(400))
    with monkeypatch.context() as patch:
        patch.syspath_prepend(sources[version])
        hub = HubProcess(url)
    with hub, rqfast.connect(url, hub=hub.address) as queue:
        # The large claim bypasses the hub, and the small one does not.
        for limit, first in ((300, 0), (10, 2)):
            run = queue.claim_run(limit=limit)
            assert [(one.event, one.attempts) for one in run] == [(first + n, 1) for n in range(limit)]
            queue.ack(run[0])
            queue.ack(run[1])
            queue.nack(run[2], count=False)
        assert queue.stats().messages == 396


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_the_groups_of_a_removal_that_the_release_did_not_finish_are_freed(sources, release, tmp_path, is_upgraded):
    url = str(tmp_path / "queue.db")
    if is_upgraded:
        rqfast.connect(url).close()
    program = f"""
import contextlib, sqlite3, rqfast
with rqfast.connect({url!r}) as queue, contextlib.closing(sqlite3.connect({url!r})) as db:
    queue.limit("a/", running=2)
    queue.publish_many((f"a/{{n}}", n) for n in range(5000))
    running = queue.claim_many(limit=2)
    assert queue.claim() is None
    queue.nack_many(running)
    db.execute("CREATE TRIGGER interrupt AFTER INSERT ON rqfast_lane WHEN NOT EXISTS(SELECT 1 FROM rqfast_limits) "
               "BEGIN SELECT RAISE(ABORT,'interrupted'); END")
    with contextlib.suppress(rqfast.RqfastError):
        queue.limit("a/", None)
    db.execute("DROP TRIGGER interrupt")
    assert db.execute("SELECT 1 FROM groups WHERE waits_for IS NOT NULL").fetchall()
    if {RELEASES[release] < (4, 5)}:  # In later releases, a claim would finish the removal itself.
        assert len(queue.claim_many(limit=5000)) < 5000
"""
    subprocess.run([sys.executable, "-c", program], env=os.environ | {"PYTHONPATH": str(sources["old"])}, check=True)
    with rqfast.connect(url) as queue:
        while queue.claim_many(limit=5000):
            pass
        assert queue.stats().running == 5000


@pytest.mark.parametrize("call", ["claim_run", "claim_many"])
def test_the_release_respects_a_run_and_counts_its_attempts(sources, tmp_path, call):
    url = str(tmp_path / "queue.db")

    def claim_with_the_release(now):
        program = f"""
import rqfast
with rqfast.connect({url!r}, clock=lambda: {now}) as queue:
    found = []
    while leases := queue.{call}(limit=10):
        found += [lease.attempts for lease in leases]
        queue.ack_many(leases)
print(found)
"""
        environment = os.environ | {"PYTHONPATH": str(sources["old"])}
        return json.loads(subprocess.check_output([sys.executable, "-c", program], env=environment, cwd=tmp_path))

    with rqfast.connect(url, clock=lambda: 1000.0) as queue:
        queue.publish_many(("g", n) for n in range(5))
        run = queue.claim_run(visibility=30, limit=4)
        assert claim_with_the_release(1010.0) == []
        assert claim_with_the_release(1040.0) == [2, 2, 2, 2, 1]
        assert queue.ack_many(run) == run
