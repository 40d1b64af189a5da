"""Requests that follow each other on a real node. tests/model/test_pipeline.py has each fault at each place."""

import asyncio

import pytest

import rqfast
from tests.fault.calls import rows
from tests.support.proxy import contains
from tests.support.views import run_async


def events(q):
    return [event.strip('"') for (event,) in rows(q, "event")]


@pytest.mark.parametrize("resume", [None, "import"])
def test_a_request_that_overtakes_is_refused_and_sent_again(any_q, resume):
    queue, proxy = any_q.open(max_batch=1), any_q.proxy
    late, early = proxy.delay(match=contains("row one"), count=None), proxy.let_pass(contains("row two"))

    async def script():
        call = asyncio.to_thread(queue.publish_many, [("g", "row one"), ("g", "row two")], resume=resume)
        call = asyncio.create_task(call)
        await asyncio.to_thread(early.wait)
        stored = events(any_q)
        late.release()
        await call
        return stored

    assert asyncio.run(script()) == []
    assert events(any_q) == ["row one", "row two"]


@pytest.mark.steady_clock
@pytest.mark.parametrize("ending", ["given up", "rolled back"])
def test_a_late_copy_does_not_follow_another_request_of_the_same_lane(any_q, ending):
    proxy = any_q.proxy
    first, second = proxy.delay(match=contains("row one"), count=None), proxy.hold_request(contains("row two"))

    async def script():
        async with rqfast.connect_async(any_q.url, timeout=3, max_batch=1, queue=any_q.queue) as queue:
            failing = queue.publish("g", "row one", with_statements=[("INSERT INTO no_such_table VALUES(1)",)])
            following = queue.publish("g", "row two")
            await asyncio.to_thread(second.wait)
            following.cancel()
            if ending == "rolled back":
                first.release()
            with pytest.raises(rqfast.StatementError if ending == "rolled back" else rqfast.OutcomeUnknown):
                await failing
            await queue.publish("g", "row three")
            await asyncio.to_thread(second.deliver)

    run_async(script(), "a late copy")
    assert events(any_q) == ["row three"]
