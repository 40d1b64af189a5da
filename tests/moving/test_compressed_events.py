"""What the workers of earlier releases do with a compressed event."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest

import rqfast
from tests.support.large_events import ZSTD, order
from tests.support.older import source_of
from tests.support.script import SECONDS

pytest.importorskip(ZSTD)

ANNOTATIONS = ("Any", "str", "int", "dict", "tuple[int, ...]", "Order", "Model", "bytes")
# It has a subscription for each annotation, and stops when their groups are empty.
WORKER = """
import dataclasses, json, sys, pydantic, rqfast
from typing import Any

@dataclasses.dataclass
class Order:
    number: int

class Model(pydantic.BaseModel):
    number: int

worker, got = rqfast.Worker(sys.argv[1], queue="q"), {}
for name in sys.argv[2:]:
    def declare(name):
        async def handle(event):
            got[name] = event.decode() if type(event) is bytes else repr(event)
        handle.__annotations__["event"] = eval(name)
        worker.subscriber(group=name, name=name, max_attempts=3, dead_letter=True)(handle)
    declare(name)

@worker.subscriber(group="stop")
async def stop(event):
    with rqfast.connect(sys.argv[1], queue="q") as queue:
        if queue.stats().messages > 1:
            return rqfast.RetryAfter(0.05)
    worker.stop()

worker.run()
print(json.dumps([rqfast.__file__, got]))
"""


@pytest.mark.slow
@pytest.mark.parametrize("release", ["60f7fc7", "eb4eb64"])
@pytest.mark.timeout(600)  # It may have to compile the release.
def test_an_older_worker_cannot_decode_a_compressed_event(tmp_path, release):
    pytest.importorskip("pydantic")
    source, url = source_of(release), str(tmp_path / "q.db")
    with rqfast.connect(url, queue="q", compress=True) as queue:
        queue.publish_many([(name, order(1)) for name in ANNOTATIONS] + [("stop", None)])
        command = [sys.executable, "-c", WORKER, url, *ANNOTATIONS]
        environment = os.environ | {"PYTHONPATH": str(source)}
        ran = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=SECONDS)
        assert ran.returncode == 0, ran.stderr
        package, got = json.loads(ran.stdout)
        assert package.startswith(str(source))
        # These releases decode nothing for `bytes`, so no stored text can make that fail. The docs warn of it.
        assert got.pop("bytes").startswith("zstd:")
        assert got == {}
        letters = {one.group_id: (one.reason, one.event) for one in queue.dead_letters()}
        assert letters == {name: ("undecodable", order(1)) for name in ANNOTATIONS if name != "bytes"}
