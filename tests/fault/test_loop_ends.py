"""An event loop ends while a request of `publish_soon` is on its way. The messages are stored once and in order."""

import json
import subprocess
import sys

import pytest

from tests.support.cluster import wait_until
from tests.support.command import SECONDS, environment

pytestmark = pytest.mark.slow

PROGRAM = """
import asyncio, json, sys, rqfast

async def main():
    queue = await rqfast.connect_async(sys.argv[1], **json.loads(sys.argv[2]), max_batch=10, discover=False)
    print("connected", flush=True)
    await asyncio.to_thread(input)
    for n in range(50):
        await queue.publish_soon("g", n)
    await asyncio.to_thread(input)
"""
ENDS = {
    "run": "asyncio.run(main())",
    "close": "loop = asyncio.new_event_loop(); loop.run_until_complete(main()); loop.close()",
}


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("is_applied", [True, False], ids=["applied", "late"])
def test_the_reply_never_reaches_its_loop(blocking, tmp_path, end, is_applied):
    q = blocking
    command = [
        sys.executable,
        "-c",
        PROGRAM + ENDS[end],
        q.url,
        json.dumps({"queue": q.options["queue"], "timeout": SECONDS}),
    ]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, env=environment(tmp_path), text=True, **pipes) as program:
        try:
            assert program.stdout.readline() == "connected\n"
            rule = q.proxy.delay(reply=is_applied)
            print(file=program.stdin, flush=True)
            assert rule.wait()
            _, errors = program.communicate("\n", SECONDS)
        finally:
            program.kill()
    rule.release()
    wait_until("the first copy", lambda: rule.hits[0].status)
    assert program.returncode == 0 and "not stored" not in errors and "Traceback" not in errors, errors
    assert [message.event for message in q.open().peek("g", 100)] == list(range(50))
