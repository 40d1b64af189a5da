"""`pytest bench/` is an ordinary suite of pytest-benchmark. These runs have tiny sizes, and no time is checked."""

import json
import os
import re
import ssl
import subprocess
import sys
from collections import defaultdict
from pathlib import Path
from statistics import fmean

import pytest

import rqfast
from bench import render
from bench.harness.cells import SHARED, WORKER
from bench.harness.results import Results
from bench.harness.target import Target
from tests.support.cluster import Cluster, find_rqlited, make_certificate
from tests.support.ports import closed_port
from tests.support.proxy import ProxiedCluster, contains

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

ROOT = Path(__file__).parents[2]
CALLS = [f"{call}, {mode}" for call in ("publish", "claim and ack", "nack") for mode in ("blocking", "64-tasks")]
CORE = [f"core alone, {row}" for row in ("publish", "leases", "ack")]


def bench(*arguments, status=0, folder=ROOT, **variables):
    """Run pytest as a user would, and return its output."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("PYTEST_")} | variables
    command = [sys.executable, "-m", "pytest", "-p", "no:cacheprovider", "--quick", *arguments]
    ran = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)
    assert ran.returncode == status, ran.stdout + ran.stderr
    return ran.stdout + ran.stderr


def summary_of(shown):
    """Return the cells of the closing table by place and work, and all its text."""
    _, text = re.split(r"(?m)^-* messages a second -*\n", shown)
    assert "Name (time in" not in text and "one call at a time, " not in text
    table, rows, place = text.rpartition("Each rate is")[0], {}, None
    for line in table.splitlines()[1:]:
        assert len(line) <= 100
        work, *cells = re.split(" {2,}", line.strip())
        if cells:
            rows[place, work] = cells
        else:
            place = work
    return rows, text


def number(cell):
    return float(cell.split()[-1].replace(",", "").removesuffix("x"))


def check_summary(shown, file):
    """Fail unless the closing table has the rates and ratios of the plugin's JSON. Return its other rows."""
    rows, rates = summary_of(shown)[0], defaultdict(dict)
    for entry in json.loads(file.read_bytes())["benchmarks"]:
        work, messages, place = re.fullmatch(r"(.+), (\d+) messages(?:, (.+))?", entry["group"]).groups("without I/O")
        rates[place, work][entry["params"]["side"]] = int(messages) / entry["stats"]["median"]
        if entry["params"]["side"] == "pure-python" and "tasks" in work:
            assert rows[place, work][1].startswith(f"({entry['extra_info']['tasks']} task")
    assert rates
    for row, sides in rates.items():
        cells, ours, theirs = rows.pop(row), sides["rqfast"], sides["pure-python"]
        assert list(map(number, cells[:3])) == pytest.approx([ours, theirs, ours / theirs], rel=0.0051)
        assert cells[3:] == (["slower"] if ours < theirs else [])
    return rows


def test_each_kind_of_work_is_a_group_with_an_entry_for_each_side(tmp_path):
    shown = bench("bench/", f"--benchmark-json={tmp_path}/run.json", f"--benchmark-histogram={tmp_path}/chart")
    groups = defaultdict(list)
    for entry in json.loads((tmp_path / "run.json").read_bytes())["benchmarks"]:
        assert entry["stats"]["rounds"] >= 2 and entry["name"] in shown
        groups[entry["group"]].append(entry)
    kinds = []
    for group, entries in groups.items():
        assert sorted(entry["params"]["side"] for entry in entries) == ["pure-python", "rqfast"]
        [messages] = {entry["extra_info"]["messages"] for entry in entries}
        kinds.append(group.partition(f", {messages} messages")[0])
    assert sorted(kinds) == sorted([*CALLS, "publish_many", *CORE])
    assert len(list(tmp_path.glob("chart*.svg"))) == len(groups)
    tables = shown.split("one call at a time, ")[1:]
    assert len(tables) == (2 if find_rqlited() else 1)
    assert all(table.count("pure-Python transport") == 4 for table in tables)

    alternating = check_summary(shown, tmp_path / "run.json")
    assert len(alternating) == 4 * len(tables)
    assert [rate for cells in alternating.values() for rate in cells[:2]] == re.findall(r"(\S+) /s", "".join(tables))
    assert "mean little, because --quick" in shown and ("rqlited is missing" in shown) == (not find_rqlited())


@pytest.mark.cluster
def test_the_summary_keeps_the_clusters_apart(tmp_path):
    options = ["--nodes=1,3", "--rtt=2", "--benchmark-group-by=func", f"--benchmark-json={tmp_path}/run.json"]
    shown = bench("bench/", "-q", "-k", "publish_many", *options)
    assert check_summary(shown, tmp_path / "run.json") == {} and len(summary_of(shown)[0]) == 2


def test_the_summary_shows_a_loss(tmp_path):
    """With this timer, a round of rqfast takes four seconds, and one of the other side takes one."""
    (tmp_path / "ticks.py").write_text(
        "import itertools, os\nticks = itertools.count(1.0)\n"
        "def now(): return next(ticks) * (4 if 'rqfast]' in os.environ.get('PYTEST_CURRENT_TEST', '') else 1)\n"
    )
    shown = bench(ROOT / "bench/test_transports.py::test_publish_many", "--benchmark-timer=ticks.now", folder=tmp_path)
    assert list(summary_of(shown)[0].values()) == [["37.5", "150", "0.25x", "slower"]]


def test_the_summary_of_one_side_without_rqlited_and_with_xdist(tmp_path):
    options = ["-k", "publish_many and not pure-python", "-n2"]
    rows, text = summary_of(bench("bench/", *options, PATH=str(tmp_path), RQFAST_RQLITED=""))
    ours, *others = rows.pop(("dev-server", "publish_many"))
    assert number(ours) > 0 and others == ["-", "-"] and not rows
    assert "mean little, because rqlited is missing" in text


@pytest.mark.parametrize("option", ["--benchmark-disable", "--benchmark-skip"])
def test_the_summary_says_that_nothing_was_timed(option):
    _, text = summary_of(bench("bench/test_transports.py::test_core", option))
    assert text.startswith("pytest-benchmark timed nothing.")


def test_a_comparison_fails_for_the_one_entry_that_is_slower(tmp_path):
    """With this timer each round takes one tick. The saved run is from another machine."""
    (tmp_path / "ticks.py").write_text(
        "import itertools\nticks = itertools.count(1.0)\ndef now(): return next(ticks)\n"
    )
    options = [ROOT / "bench/test_transports.py::test_publish_many", "--benchmark-timer=ticks.now"]
    bench(*options, "--benchmark-autosave", folder=tmp_path)
    [file] = (tmp_path / ".benchmarks").rglob("*.json")
    saved = json.loads(file.read_bytes())
    theirs, ours = sorted(saved["benchmarks"], key=lambda entry: entry["name"])
    ours["stats"]["median"] /= 2
    saved["machine_info"]["node"] = "another"
    file.write_text(json.dumps(saved))

    options += ["--benchmark-compare", "--benchmark-compare-fail=median:50%"]
    shown = bench(*options, status=1, folder=tmp_path)
    assert list(summary_of(shown)[0].values()) == [["150", "150", "1x"]], "the saved run is not in the summary"
    regressions = shown.partition("Performance has regressed:")[2]
    assert ours["name"] in regressions and theirs["name"] not in regressions
    assert "has no entry like" in bench(*options, "--rtt=5", status=4, folder=tmp_path)


def dump(cluster):
    objects = cluster.query("SELECT type, name, sql FROM sqlite_master WHERE name NOT GLOB 'sqlite_*' ORDER BY name")
    return objects, [cluster.query(f'SELECT * FROM "{name}"') for kind, name, _ in objects if kind == "table"]


@pytest.mark.cluster
def test_a_cluster_of_the_user_keeps_its_queues_and_its_password(tmp_path, monkeypatch):
    if tls := make_certificate(tmp_path):
        monkeypatch.setenv("SSL_CERT_FILE", str(tls[0]))
    context = ssl.create_default_context() if tls else None
    with Cluster(1, auth=("user", "s3cret@/"), tls=tls) as cluster:
        for name in (None, "orders"):
            with rqfast.connect(cluster.url, queue=name, ssl=context) as queue:
                queue.publish("g0", {"number": 0})
        before, entries = dump(cluster), cluster.raft_entries()
        options = ["--url", cluster.url, "--rounds=1", f"--benchmark-json={tmp_path}/run.json"]
        shown = bench("bench/", *options, RQFAST_QUEUE="orders")
        assert dump(cluster) == before and cluster.raft_entries() > entries + 500
        refusal = bench("bench/", "--url", cluster.url.replace("user", "other"), status=4)
    assert check_summary(shown, tmp_path / "run.json") == {}
    assert "401" in refusal and "s3cret" not in shown + refusal + (tmp_path / "run.json").read_text(encoding="utf-8")


@pytest.mark.cluster
@pytest.mark.parametrize("option", ["--benchmark-disable", "--rounds=1"])
def test_a_lost_message_fails_its_side_and_leaves_no_table(option):
    with Cluster(1) as cluster, ProxiedCluster(cluster) as proxied:
        # The first five messages only open the connection.
        proxied.leader_proxy().answer(200, b'{"results":[{},{}]}', match=contains("event) VALUES (?, ?)"), skip=5)
        shown = bench("bench/", "--url", proxied.url, "-k", "publish_many", option, status=1)
        assert "lost, doubled" in shown and "1 failed, 1 passed" in shown
        assert dump(cluster) == ([], [])
    rows, text = summary_of(shown)
    assert "1 of 2 entries failed" in text
    assert [cells[1:] for cells in rows.values()] == ([["failed", "-"]] if option == "--rounds=1" else [])


@pytest.mark.cluster
def test_a_first_queue_that_is_created_during_a_run_stays():
    with Cluster(1) as cluster:
        with Target("url", cluster.url).scratch_queue() as scratch:
            for name in (scratch, "orders"):
                with rqfast.connect(cluster.url, queue=name) as queue:
                    queue.publish("g", 1)
        assert cluster.query("SELECT queue FROM rqfast_schema") == [("orders",)]
        with rqfast.connect(cluster.url, queue="orders", create=False) as queue:
            assert queue.claim().event == 1


@pytest.mark.parametrize(
    ("arguments", "reason"),
    [
        (["--url", "queue.db"], "must name an rqlite cluster"),
        (["--url", "http://127.0.0.1:{port}"], "no node of --url answered"),
        (["--url", "{url}", "--full"], "empty their database"),
        (["--url", "{url}", "bench/test_programs.py"], "empty their database"),
        (["--url", "{url}", "--node-rtt", "5"], "start their own nodes"),
        (["--nodes", "1", "--node-rtt", "5"], "needs three nodes"),
        (["--extra-seconds=-1"], "between 0 and 120"),
        (["--rtt", "nan"], "between 0 and 1000"),
    ],
)
def test_wrong_options_are_refused(dev_server, arguments, reason):
    assert reason in bench(
        "bench/", *(one.format(url=dev_server.url, port=closed_port()) for one in arguments), status=4
    )


def test_each_file_that_is_named_runs():
    files = {f"bench/{file.name}" for file in (ROOT / "bench").glob("test_*.py")}
    shown = bench(*files, "--collect-only", "-q")
    missing = files - {line.partition("::")[0] for line in shown.splitlines()}
    assert missing == ({"bench/test_harel.py"} if "harel is not installed" in shown else set())


def test_a_long_comparison_reports_rows_and_nothing_to_the_plugin(tmp_path):
    shown = bench("bench/", f"--results={tmp_path}/rows.json", "-k", "disk_space or publish_many")
    [(name, found)] = json.loads((tmp_path / "rows.json").read_bytes())["benchmarks"].items()
    assert name.endswith("test_disk_space") and found["outcome"] == "passed"
    assert found["rows"][0]["what"] in shown and "Name (time in" not in shown


@pytest.mark.cluster
def test_the_long_run_and_the_lone_calls_reach_the_page(tmp_path: Path) -> None:
    options = ["--nodes=1", "-k", "test_import_and_worker or test_lone_calls"]
    bench("bench/", f"--results={tmp_path}/rows.json", *options)
    results = Results.load(tmp_path / "rows.json")
    long = [row for row in results.rows() if row.group == "long"]
    assert [row.what for row in long] == 2 * [SHARED, WORKER]
    for row in long[::2]:
        assert row.extra["messages"] / row.ours[0] >= row.extra["seconds"]
        assert fmean(row.extra["rates"]) == pytest.approx(row.ours[0])

    render.write(results, tmp_path)
    page = (tmp_path / "docs/benchmarks.md").read_text(encoding="utf-8")
    for start in ("the largest `raft.db`", "`publish`, one call at a time", "`nack`"):
        assert f"\n| {start} |" in page
