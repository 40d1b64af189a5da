"""The configuration files in the page on deploying work with the real programs, as far as a test can start them."""

from __future__ import annotations

import json
import re
import shlex
import shutil
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import yaml
from prometheus_client.parser import text_string_to_metric_families

import rqfast
from tests.docs.pages import blocks, pages
from tests.docs.session import Session
from tests.support.cluster import Node, free_port, make_certificate, wait_until

FILES = {block.title: block.text for block in blocks("docs/operating/deploying.md") if block.title is not None}
UNITS = {block.title: block.text for page in pages() for block in blocks(page, "ini") if block.title is not None}


@pytest.mark.parametrize("page", pages())
def test_yaml_is_well_formed(page: str) -> None:
    for block in blocks(page, "yaml"):
        assert all(yaml.safe_load_all(block.text)), f"{page}:{block.line}"


def one_of(name: str, kind: str) -> Any:
    """Return the object of this kind in a file for Kubernetes."""
    [found] = [document for document in yaml.safe_load_all(FILES[name]) if document["kind"] == kind]
    return found


# -- rqlite nodes -----------------------------------------------------------------------------------------


@contextmanager
def started(nodes: dict[str, Node]) -> Iterator[None]:
    """Start nodes at the same time. The keys are their hosts, whose addresses become local ports."""
    try:
        for node in nodes.values():
            node.http_port, node.raft_port = free_port(), free_port()
        for node in nodes.values():
            node.args = [local(word, nodes) for word in node.args]
            node._spawn()
        for node in nodes.values():
            node.wait_ready()
        found = json.loads(node.request("GET", "/nodes")[1])
        assert found.keys() == {node.node_id for node in nodes.values()}
        yield
    finally:
        for node in nodes.values():
            node.close()


def local(text: str, nodes: dict[str, Node]) -> str:
    for host, node in nodes.items():
        text = text.replace(f"{host}:4001", f"127.0.0.1:{node.http_port}")
        text = text.replace(f"{host}:4002", f"127.0.0.1:{node.raft_port}")
    return text


@pytest.mark.cluster("the nodes of the Compose file")
def test_the_nodes_of_the_compose_file_become_one_cluster() -> None:
    services = yaml.safe_load(FILES["compose.yaml"])["services"]
    # The entry point of the image adds the id and the addresses of the node, as `Node` does.
    nodes = {name: Node(name, args=service["command"]) for name, service in services.items() if name != "worker"}
    with started(nodes):
        for name, node in nodes.items():
            assert services[name]["hostname"] == name
            check = services[name]["healthcheck"]["test"][-1]
            assert node.request("GET", check.removeprefix("http://127.0.0.1:4001"))[0] == 200
        with rqfast.connect(local(services["worker"]["environment"]["RQFAST_URL"], nodes)) as queue:
            assert queue.publish("customer-7", 1) == 1


@pytest.mark.cluster("the nodes of the unit")
def test_nodes_with_this_unit_become_one_cluster(tmp_path: Path) -> None:
    tls = make_certificate(tmp_path)
    if tls is None:
        pytest.skip("openssl is not installed")
    unit = UNITS["/etc/systemd/system/rqlited.service"]
    command = unit.partition("ExecStart=")[2].partition("\nRestart=")[0].replace("\\\n", " ")
    command = re.sub(r"/etc/rqlite/\w+\.crt", str(tls[0]), command).replace("/etc/rqlite/node.key", str(tls[1]))
    [users] = [block.text for block in blocks("docs/operating/deploying.md") if block.title == "users.json"]
    (tmp_path / "users.json").write_text(users)
    command = command.replace("/etc/rqlite/users.json", str(tmp_path / "users.json"))
    nodes = {}
    for number in "123":
        own = re.sub(r"(?<=-node-id )1|(?<=-addr 10\.0\.0\.)1", number, command)
        nodes[f"10.0.0.{number}"] = Node(number, args=shlex.split(own)[1:-1], tls=tls, auth=("app", "CHANGE-1"))
    with started(nodes):
        pass


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd is not installed")
@pytest.mark.parametrize("name", sorted(UNITS))
def test_systemd_accepts_the_unit(name: str, tmp_path: Path) -> None:
    unit = tmp_path / Path(name).name
    # The programs are not installed here.
    unit.write_text(re.sub(r"^ExecStart=\S+", f"ExecStart={sys.executable}", UNITS[name], flags=re.MULTILINE))
    ran = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(unit)], capture_output=True, text=True, timeout=60, check=False
    )
    assert ran.returncode == 0 and unit.name not in ran.stderr, ran.stderr


# -- KEDA -------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_keda_scales_by_groups_that_can_be_worked_on(tmp_path: Path) -> None:
    with rqfast.connect(tmp_path / "shop.db", queue="shop") as queue:
        for customer in range(4):
            queue.publish_many((f"customer-{customer}", n) for n in range(100))
        queue.claim()
        queue.nack(queue.claim(), 600)  # another worker could not do anything about this one
    trigger = one_of("scale.yaml", "ScaledObject")["spec"]["triggers"][0]["metadata"]
    assert evaluate(trigger["query"], served_metrics(tmp_path)) == 3


def test_the_files_for_kubernetes_fit_together() -> None:
    worker = one_of("worker.yaml", "Deployment")
    scaled = one_of("scale.yaml", "ScaledObject")["spec"]
    metrics = one_of("scale.yaml", "Deployment")
    assert scaled["scaleTargetRef"]["name"] == worker["metadata"]["name"]
    for deployment in (worker, metrics):
        spec = deployment["spec"]
        assert spec["selector"]["matchLabels"].items() <= spec["template"]["metadata"]["labels"].items()
    port = metrics["spec"]["template"]["metadata"]["annotations"]["prometheus.io/port"]
    assert f"start_http_server({port})" in FILES["metrics.py"]


def served_metrics(folder: Path) -> str:
    """Run metrics.py of the page, and return what it serves."""
    port = free_port()
    program = re.sub(r"start_http_server\(\d+\)", f"start_http_server({port}, addr='127.0.0.1')", FILES["metrics.py"])
    environment = Session(folder).env | {"RQFAST_URL": str(folder / "shop.db")}
    process = subprocess.Popen([sys.executable, "-c", program], env=environment)

    def read() -> str | None:
        assert process.poll() is None
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=10) as reply:
                return str(reply.read().decode())
        except OSError:
            return None

    try:
        return wait_until("the metrics", read, 60)
    finally:
        process.kill()
        process.wait()


def evaluate(query: str, served: str) -> float:
    """Compute `sum(metric{label="..", label=~".."})`."""
    parts = re.fullmatch(r"sum\((\w+)\{(.*)\}\)", query)
    assert parts is not None
    conditions = re.findall(r'(\w+)(=~?)"([^"]*)"', parts[2])
    assert conditions
    return sum(
        sample.value
        for family in text_string_to_metric_families(served)
        for sample in family.samples
        if sample.name == parts[1]
        and all(
            re.fullmatch(text if how == "=~" else re.escape(text), sample.labels[name])
            for name, how, text in conditions
        )
    )
