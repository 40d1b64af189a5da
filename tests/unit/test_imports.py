"""A program loads only the parts of rqfast that it uses."""

import subprocess
import sys

import pytest

PUBLISHER = """
import sys, rqfast
with rqfast.connect(":memory:") as queue:
    queue.publish("a", 1)
    queue.ack(queue.claim())
assert not {"aiohttp", "rqfast.worker", "rqfast.cli"} & set(sys.modules)
assert set(rqfast.__all__) <= set(dir(rqfast))
assert not hasattr(rqfast, "Wroker")
assert rqfast.worker.worker.Worker is rqfast.Worker
from rqfast import *
assert "aiohttp" not in sys.modules
"""


@pytest.mark.slow
def test_a_program_with_a_file_loads_neither_aiohttp_nor_unused_workers():
    ran = subprocess.run([sys.executable, "-c", PUBLISHER], capture_output=True, text=True, check=False)
    assert ran.returncode == 0, ran.stderr
