"""An aiohttp whose undocumented parts have changed is refused with advice. Files do not need it."""

import asyncio
import re
from importlib.metadata import requires

import aiohttp
import pytest

import rqfast
from tests.support.command import call
from tests.support.ports import NOWHERE
from tests.support.script import run_python

[OLDEST] = re.findall(r"^aiohttp.*>=([\d.]+)", "\n".join(requires("rqfast")), re.MULTILINE)
ADVICE = rf"cannot use aiohttp {re.escape(aiohttp.__version__)}.* tested versions are {OLDEST} to 3\.\d+.*pip install"
CHANGES = {
    # The development branch of aiohttp has this change.
    "aiohttp.ClientRequest.__init__": lambda self, method, url, *, headers, loop, params: None,
    "aiohttp.TCPConnector.connect": lambda self, req, timeout: None,
    "aiohttp.client_proto.ResponseHandler.set_response_params": lambda self, params: None,
}


@pytest.mark.parametrize("name", CHANGES)
def test_each_way_to_connect_names_the_tested_versions(name, monkeypatch):
    async def connect():
        await rqfast.connect_async(NOWHERE)

    def work():
        worker = rqfast.Worker(NOWHERE)
        worker.subscriber()(lambda event: None)
        worker.run()

    monkeypatch.setattr(name, CHANGES[name])
    for way in (lambda: rqfast.connect(NOWHERE), lambda: asyncio.run(connect()), work):
        with pytest.raises(rqfast.ConfigError, match=ADVICE):
            way()
    for command in ("stats", "queues", "verify"):
        ran = call(command, "--url", NOWHERE)
        assert ran.status != 0 and re.search(ADVICE, ran.err), ran


def test_a_missing_name_is_refused_in_the_same_way_and_a_file_still_works(tmp_path):
    program = f"""
import aiohttp
del aiohttp.helpers.is_ip_address, aiohttp.http.HttpProcessingError
import rqfast
with rqfast.connect("queue.db") as queue:
    print(queue.publish("a", 1))
rqfast.connect({NOWHERE!r})
"""
    ran = run_python(tmp_path, "-c", program)
    assert ran.stdout == "1\n" and re.search(f"ConfigError: rqfast {ADVICE}", ran.stderr)
