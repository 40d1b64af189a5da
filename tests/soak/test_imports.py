"""A soak with imports fails unless each node has cut its log and has caught up."""

from __future__ import annotations

import pytest

from tests.soak.imports import Imports
from tests.soak.site import site


@pytest.mark.slow
@pytest.mark.cluster
def test_the_report_needs_a_cut_on_each_node_and_counts_full_copies() -> None:
    with site(3, seed=1) as place:
        cluster, late = place.cluster, place.other()
        assert cluster is not None and late is not None
        imports = Imports(cluster, place.url, rate=1)

        def report() -> tuple[bool, str]:
            said: list[str] = []
            return imports.report(said.append), "\n".join(said)

        def write_and_cut() -> None:
            for _ in range(5):
                cluster.execute("INSERT INTO numbers VALUES(1)")
            cluster.wait_applied()
            for node in cluster.nodes:
                if node.running:
                    assert node.request("POST", "/snapshot?trailing_logs=1")[0] == 200

        cluster.execute("CREATE TABLE numbers(n)")
        passed, said = report()
        assert not passed and said.count("never cut its log") == 3

        write_and_cut()
        passed, said = report()
        assert passed and said.count(": 1 cuts") == said.count(" 0 full copies") == 3, said

        late.kill()
        write_and_cut()
        passed, said = report()
        assert not passed and f"node {late.node_id} is not running" in said

        late.restart()
        write_and_cut()
        passed, said = report()
        assert passed and f"node {late.node_id}: 2 cuts" in said and said.count(" 0 full copies") == 2, said
