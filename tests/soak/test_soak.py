"""A short `rqfast soak` passes on each backend. With a faulty client, it finds the violated rule.

A soak on a server runs alone. The server shares the cores with all clients, and must answer within their timeouts.
"""

from __future__ import annotations

import json
import re
import subprocess
import time
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.soak.events import has_zstd
from rqfast.soak.journal import RUN_CLAIMS
from rqfast.soak.plan import Plan, SoakError
from rqfast.soak.run import run
from tests.soak.command import soak
from tests.soak.faulty_clients import FAULTY_CLIENTS, VARIABLE, FaultyProducer
from tests.support.cluster import Cluster
from tests.support.command import call
from tests.support.devserver import DevServer
from tests.support.proxy import Proxy, is_write


def check_passed(done: subprocess.CompletedProcess[str], folder: Path) -> str:
    """Check that it passed and left only the report, and return the page."""
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
    assert re.search(r"^Passed after ", done.stdout, re.MULTILINE)
    assert list((folder / "tmp").iterdir()) == []
    data = json.loads((folder / "report" / "soak.json").read_bytes())
    assert data["missing"] == [] and data["coverage"]["done"] > 0
    assert data["processes"]["bulk_producers"] == 2
    assert all("name" in stall for stall in data["stalls"])
    return (folder / "report" / "soak.html").read_text(encoding="utf-8")


@pytest.mark.slow
def test_a_short_one_passes_on_a_file(tmp_path: Path) -> None:
    faults = tmp_path / "faults.jsonl"
    lines: list[dict[str, Any]] = [
        {"time": time.time() + 2, "kind": "kill leader", "node": "<2>"},
        {"time": time.monotonic() + 2, "kind": "lost reply", "node": "1", "applied": True, "count": 3},
        {"time": time.monotonic() + 3, "kind": "lost reply", "node": "1", "applied": False},
    ]
    faults.write_text("\n".join(map(json.dumps, lines)), encoding="utf-8")
    needs = ("--need-lost-replies", "4", "--need-faults", "1")
    done = soak(tmp_path, "q.db", "--report", "report", "--faults", str(faults), *needs)
    page = check_passed(done, tmp_path)
    assert "<svg" in page and "killed" in page and "violated" not in page
    assert "http" not in page.replace("http-equiv", ""), "the page needs other files"
    assert [path.name for path in tmp_path.iterdir() if path.name.startswith("q.db")] == [], (
        "the new file was not removed"
    )
    # The faults are shown and counted.
    assert re.search(r"^faults +1 kill leader, 4 lost reply$", done.stdout, re.MULTILINE)
    assert re.search(r"^lost replies +3 of applied requests, 1 of other requests$", done.stdout, re.MULTILINE)
    assert "kill leader &lt;2&gt;" in page


@pytest.mark.slow
@pytest.mark.nightly("the development server only stands in for rqlited")
@pytest.mark.alone
def test_a_short_one_passes_on_the_dev_server(tmp_path: Path, dev_server: DevServer) -> None:
    check_passed(soak(tmp_path, dev_server.url, "--report", "report"), tmp_path)


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.alone
def test_a_short_one_passes_on_one_node(tmp_path: Path, one_node: Cluster) -> None:
    check_passed(soak(tmp_path, one_node.url, "--report", "report", "--subscribers", "2"), tmp_path)
    assert one_node.query("SELECT name FROM sqlite_master WHERE name LIKE '%soak%'") == []


@pytest.mark.slow
def test_four_subscribers_cover_runs_batches_and_compressed_events(tmp_path: Path) -> None:
    # Bulk producers and few groups make the groups deep. With this seed, both subscribers of runs serve all of them.
    # One worker is killed at the start. On a busy machine, its successor may come too late to claim a run.
    load = ("--subscribers", "4", "--workers", "2", "--kill-every", "600", "--minutes", "0.15", "--seed", "9")
    check_passed(soak(tmp_path, "q.db", "--report", "report", *load), tmp_path)
    coverage = json.loads((tmp_path / "report" / "soak.json").read_bytes())["coverage"]
    assert set(coverage["runs"]) == set(RUN_CLAIMS)
    assert coverage["effects"] > 0 and coverage["batch_commits"] > 0
    assert (coverage["compressed"] > 0) == has_zstd()


@pytest.mark.slow
def test_a_lease_of_a_killed_worker_is_taken_over_however_short_the_run(tmp_path: Path) -> None:
    no_random_kill = ("--minutes", "0.01", "--kill-every", "600", "--need-messages", "1")
    check_passed(soak(tmp_path, "q.db", "--report", "report", *no_random_kill), tmp_path)
    assert json.loads((tmp_path / "report" / "soak.json").read_bytes())["coverage"]["orphans"] > 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("broken", "rules"),
    [
        ("drop-publish", "lost"),
        ("bury-done", "again"),
        ("leave-behind", "left"),
        ("publish-twice", "twice"),
        ("drop-ack", "again"),
        ("share-lease", "two"),
        ("release-lease", "early"),
        ("ack-twice", "twice fenced"),
        ("jump-queue", "order"),
        ("hide-claim", "attempts"),
        ("publish-refused", "refused"),
        ("change-event", "changed"),
        ("remove-limit", "limit"),
        ("starve", "progress"),
        ("stray", "stats"),
        ("continue-after-error", "behind"),
        ("skip-request", "behind"),
        ("flush-hides-error", "flush"),
        ("future-refused", "refused"),
        ("too-few-unknown", "incomplete"),
        ("index-too-high", "incomplete"),
        ("forget-position", "resume"),
        ("skip-row", "resume"),
    ],
)
@pytest.mark.normal_run(
    "drop-publish-lost",
    "publish-twice-twice",
    "share-lease-two",
    "ack-twice-twice fenced",
    "jump-queue-order",
    "stray-stats",
    "starve-progress",
    "continue-after-error-behind",
    "flush-hides-error-flush",
    "too-few-unknown-incomplete",
    "forget-position-resume",
)
def test_it_fails_when_the_client_is_broken(tmp_path: Path, broken: str, rules: str) -> None:
    # The limit is for groups whose names begin with g7, so it needs many groups.
    groups = ("--groups", "80") if broken == "remove-limit" else ()
    # Another worker could end the starvation early.
    alone = ("--workers", "1", "--subscribers", "0", "--kill-every", "0", "--backlog", "600") * (broken == "starve")
    # The worker that acknowledges late must live until then.
    spared = ("--kill-every", "0") * (broken == "ack-twice")
    # With this seed, the first rounds of the bulk producers are long enough for each fault.
    seed = ("--seed", "1") * issubclass(FAULTY_CLIENTS[broken], FaultyProducer)
    done = soak(tmp_path, "q.db", *groups, *alone, *spared, *seed, **{VARIABLE: broken})
    assert done.returncode == 1, done.stdout
    assert "Failed after " in done.stdout
    for rule in rules.split():
        assert re.search(rf"^  {rule}: [\d,]+ times$", done.stdout, re.MULTILINE), done.stdout
    [kept] = (tmp_path / "tmp").iterdir()
    assert f"The journals of the processes are in {kept}" in done.stdout and list(kept.glob("*.jsonl"))


def test_each_faulty_client_is_tested() -> None:
    [mark] = [mark for mark in test_it_fails_when_the_client_is_broken.pytestmark if mark.name == "parametrize"]
    assert {broken for broken, _ in mark.args[1]} == set(FAULTY_CLIENTS)


@pytest.mark.slow
def test_it_reports_what_it_did_not_cover(tmp_path: Path) -> None:
    done = soak(
        tmp_path, "q.db", "--minutes", "0.02", "--need-lost-replies", "5", "--need-faults", "1", "--report", "report"
    )
    assert done.returncode == 2, done.stdout
    assert "Inconclusive after" in done.stdout and "0 lost replies, expected at least 5" in done.stdout
    assert "0 faults of the rarest kind, expected at least 1" in done.stdout
    assert "The run did not cover enough" in (tmp_path / "report" / "soak.html").read_text(encoding="utf-8")


@pytest.mark.slow
@pytest.mark.alone
def test_it_waits_for_a_server_that_is_slow_at_first(tmp_path: Path, dev_server: DevServer) -> None:
    with Proxy(dev_server.host, dev_server.port) as proxy:
        slow = proxy.delay(2.0, reply=True)
        check_passed(soak(tmp_path, proxy.url, "--report", "report"), tmp_path)
        slow.wait()


@pytest.mark.slow
@pytest.mark.nightly("each step of the soak waits for slow replies")
@pytest.mark.alone
def test_all_processes_open_a_queue_that_is_far_away(tmp_path: Path, dev_server: DevServer) -> None:
    with Proxy(dev_server.host, dev_server.port) as proxy:
        proxy.delay(0.6, lambda exchange: not is_write(exchange), reply=True, count=None)
        needs = ("--need-messages", "1", "--need-taken-over", "0", "--kill-every", "0")
        check_passed(soak(tmp_path, proxy.url, "--report", "report", *needs), tmp_path)


@pytest.mark.slow
def test_an_existing_queue_is_left_alone(tmp_path: Path) -> None:
    with rqfast.connect(tmp_path / "q.db", queue="mine") as transport:
        transport.publish("g", 1)
        done = call("soak", "--url", str(tmp_path / "q.db"), "--queue", "mine")
        assert (done.status, transport.stats().messages) == (1, 1)
    assert "queue 'mine' already exists" in done.err


@pytest.mark.slow
def test_the_queue_can_be_kept(tmp_path: Path) -> None:
    done = soak(tmp_path, "q.db", "--minutes", "0.02", "--queue", "mine", "--keep", "--need-taken-over", "0")
    assert done.returncode == 0, done.stdout
    with rqfast.connect(tmp_path / "q.db", queue="mine", create=False) as transport:
        assert transport.stats().messages == 0


@pytest.mark.parametrize(
    ("plan", "reason"),
    [
        ({"url": ":memory:"}, "cannot open a queue in memory"),
        ({"groups": 1}, "groups must be at least the number of publishers"),
        ({"workers": 0}, "workers must be between 1 and 64, got 0"),
        ({"publishers": 99}, "publishers must be between 1 and 64, got 99"),
        ({"bulk_producers": 65}, "bulk_producers must be between 0 and 64, got 65"),
    ],
)
def test_an_impossible_plan_is_refused(tmp_path: Path, plan: dict[str, Any], reason: str) -> None:
    with pytest.raises(SoakError, match=reason):
        run(Plan(**{"url": str(tmp_path / "q.db"), "queue": "q", "folder": tmp_path, **plan}), None)  # type: ignore[arg-type]
    assert not list(tmp_path.iterdir())
