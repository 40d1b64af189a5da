"""Producers meet outages that are longer than their timeout, and messages that the database refuses."""

import asyncio
import concurrent.futures
import contextlib
import os
import time

import pytest

import rqfast
from rqfast import Message, OutcomeUnknown, PublishIncomplete, RqfastError, StatementError, Unavailable
from rqfast.backends.hub.client import read_status
from tests.producers.site import TIMEOUT
from tests.support.cluster import wait_until
from tests.support.proxy import contains, is_write
from tests.support.views import run_async

AWAY = (Unavailable, OutcomeUnknown)
on_servers = pytest.mark.not_on("embedded", "hub on file", reason="a file has no network")


def outlast():
    """Let an outage become longer than every timeout, and than the silence of a hub."""
    time.sleep(4 * TIMEOUT)


@pytest.mark.steady_clock
@pytest.mark.slow
def test_messages_that_nobody_waits_for_outlast_an_outage(site, connect, caplog):
    queue = connect(timeout=TIMEOUT)
    with site.outage():
        futures = [queue.publish_soon(f"g{n % 2}", n) for n in range(20)]
        futures[0].add_done_callback(id)
        outlast()
        queue.publish_soon("g0", 20)
        assert not any(future.done() for future in futures)
        wait_until("the warning", lambda: "calls wait in this process" in caplog.text)
    queue.flush()
    assert (site.events("g0"), site.events("g1")) == (list(range(0, 21, 2)), list(range(1, 20, 2)))


@pytest.mark.steady_clock
@pytest.mark.slow
def test_acks_that_nobody_waits_for_outlast_an_outage(site, connect):
    queue = connect(timeout=TIMEOUT, ack_soon=True)
    queue.publish("g", 1)
    lease = queue.claim()
    with site.outage():
        queue.ack(lease)
        outlast()
    queue.flush()
    assert site.count() == 0


@pytest.mark.steady_clock
@pytest.mark.slow
@pytest.mark.not_on("embedded", "dev server", "one node", reason="only a hub keeps waiting for a locked file")
def test_a_call_that_a_hub_still_has_can_be_repeated(site, connect):
    queue = connect(timeout=3)
    hub = os.environ["RQFAST_HUB"].removeprefix("unix:")
    wait_until("a call through the hub", lambda: queue.publish("other", 0) and read_status(hub, 30)["requests"])
    with site.outage(), pytest.raises(OutcomeUnknown, match="may have taken effect"):
        queue.publish("g", 1, dedup_id="d")
    site.observer.publish("g", 1, dedup_id="d")
    queue.publish("g", 2)
    assert site.events("g") == [1, 2]


def check_results(site, futures):
    """The group has a start of its messages, and each future says the truth."""
    site.observer.publish("other", 0)
    stored = site.events("g")
    assert stored == list(range(len(stored)))
    for number, future in enumerate(futures):
        assert isinstance(future.exception(), AWAY)
        assert number not in stored or isinstance(future.exception(), OutcomeUnknown)


WAITS = {
    "flush": lambda queue, futures: queue.flush(),
    "close": lambda queue, futures: queue.close(),
    "result": lambda queue, futures: queue.wait_for(futures[-1]),
}


@pytest.mark.steady_clock
@pytest.mark.slow
@pytest.mark.parametrize("wait", WAITS)
def test_a_wait_ends_with_an_error(site, connect, wait):
    queue = connect(timeout=TIMEOUT, max_batch=3)
    with site.outage():
        futures = [queue.publish_soon("g", n) for n in range(10)]
        with pytest.raises(AWAY):
            WAITS[wait](queue, futures)
        wait_until("all results", lambda: all(future.done() for future in futures))
    if wait != "close":
        with contextlib.suppress(*AWAY):
            queue.flush()
        queue.publish("after", 1)
    check_results(site, futures)


@pytest.mark.steady_clock
@pytest.mark.slow
def test_waiting_for_many_futures_ends(site, connect, mode):
    queue = connect(timeout=TIMEOUT)
    with site.outage():
        futures = [queue.publish_soon("g", n) for n in range(3)]
        if mode == "threads":
            assert not concurrent.futures.wait(futures, 60).not_done
        else:
            assert not run_async(asyncio.wait(futures))[1]
    check_results(site, futures)


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_wait_that_has_ended_gives_nothing_up(site, connect, mode):
    queue = connect(timeout=TIMEOUT)
    with site.outage():
        future = queue.publish_soon("g", 1)
        if mode == "threads":
            with pytest.raises(TimeoutError):
                future.result(0.01)
        else:
            run_async(asyncio.wait([future], timeout=0.01))
        outlast()
    assert queue.wait_for(future) == 1


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_full_buffer_refuses_only_the_new_message(site, connect):
    queue = connect(timeout=TIMEOUT, max_in_flight=5)
    with site.outage():
        for n in range(5):
            queue.publish_soon("g", n)
        with pytest.raises(Unavailable):
            queue.publish_soon("g", 5)
    queue.publish_soon("g", 5)
    queue.flush()
    assert site.events("g") == list(range(6))


@pytest.mark.steady_clock
@pytest.mark.slow
def test_the_buffer_is_limited_in_bytes(site, connect):
    queue, taken = connect(timeout=TIMEOUT), []
    with site.outage():
        with contextlib.suppress(Unavailable):
            for _ in range(100):
                taken.append(queue.publish_soon("g", "x" * 900_000))
        assert 15 <= len(taken) <= 20
        with pytest.raises(AWAY):
            queue.flush()


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_plain_call_behind_waiting_messages_times_out(site, connect):
    queue, other = connect(timeout=TIMEOUT, callers=2, max_batch=2)
    with site.outage():
        for n in range(10):
            queue.publish_soon("g", n)
        for group in ("g", "h"):
            with pytest.raises(Unavailable):
                other.publish(group, "late")
    queue.flush()
    assert (site.events("g"), site.events("h")) == (list(range(10)), [])


@pytest.mark.slow
@pytest.mark.parametrize("backlog", [1, 12_000])
def test_plain_calls_behind_waiting_messages_outlast_a_short_outage(site, connect, backlog):
    producer, *callers = connect(callers=7)
    producer.publish_many([(group, group) for group in ("acked", "nacked", "claimed")])
    acked, nacked = producer.claim_many(visibility=600, limit=2)
    with site.outage():
        producer.submit(lambda: [producer.queue.publish_soon("g", n) for n in range(backlog)]).result(60)
        calls = [
            callers[0].start("publish", "g", "last"),
            callers[1].start("publish", "h", 1, delay=1, headers={"a": 1}),
            callers[2].start("publish_many", [("i", 1)], atomic=True),
            callers[3].start("ack", acked),
            callers[4].start("nack", nacked),
            callers[5].start("claim"),
        ]
        assert not concurrent.futures.wait(calls, 1).done
    assert [call.exception(60) for call in calls] == [None] * 6
    producer.flush()
    assert calls[-1].result() is not None and site.count() == backlog + 5


@pytest.mark.steady_clock
@pytest.mark.slow
@pytest.mark.not_on("hub on file", "dev server", "one node", reason="only a connection to a file waits for its lock")
@pytest.mark.parametrize("name", ["publish", "ack", "claim", "flush"])
def test_calls_that_share_the_wait_for_a_lock_keep_their_own_timeouts(site, connect, name):
    first, early, late = connect(callers=3, timeout=3)
    first.publish_many([("acked", 1), ("claimed", 1)])
    arguments = {"publish": ("early", 1), "ack": (first.claim(visibility=600),)}.get(name, ())
    with site.outage():
        blocking = first.start("publish", "first", 1)
        time.sleep(0.2)
        early.publish_soon("background", 1)
        timing_out = early.start(name, *arguments)
        time.sleep(2.3)
        waiting = late.start("publish", "late", 1)
        assert [type(call.exception(60)) for call in (blocking, timing_out)] == [Unavailable] * 2
    waiting.result(60)
    assert (site.events("first"), site.events("early"), site.events("late")) == ([], [], [1])


@pytest.mark.steady_clock
@pytest.mark.slow
@pytest.mark.not_on("hub on file", "dev server", "one node", reason="only a connection to a file waits for its lock")
def test_a_call_times_out_while_close_waits_for_a_lock(site, connect):
    closer, producer = connect(callers=2, timeout=3)
    with site.outage():
        closer.publish_soon("background", 1)
        time.sleep(0.3)
        publish = producer.start("publish", "g", 1)
        time.sleep(2.3)
        closing = closer.start("close")
        assert isinstance(publish.exception(60), Unavailable)
    closing.result(60)
    assert (site.events("g"), site.events("background")) == ([], [1])


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_claim_ahead_times_out_before_a_later_call(site, connect):
    claimer, producer = connect(callers=2, timeout=3, claim_ahead=4)
    producer.publish("g", 1)
    with site.outage():
        claim = claimer.start("claim")
        time.sleep(2.5)
        later = producer.start("publish", "late", 1)
        assert isinstance(claim.exception(60), AWAY)
    later.result(60)
    assert site.events("late") == [1]


@pytest.mark.steady_clock
@on_servers
@pytest.mark.slow
@pytest.mark.parametrize("ahead", [1, 4])
def test_a_claim_whose_ack_is_committed_is_not_unavailable(site, connect, ahead):
    queue = connect(timeout=2, claim_ahead=ahead)
    queue.publish("g", 1)
    claim = queue.start("claim", ack=queue.claim(), wait=60)
    wait_until("the ack", lambda: site.count() == 0)
    site.proxy.let_pass(lambda exchange: not is_write(exchange), count=5).wait(5)
    with site.outage():
        assert claim.result(60) is None


def test_each_caller_gets_the_error_of_its_own_messages(site, connect):
    site.refuse_poison()
    first, second, third = connect(callers=3)
    first.publish_soon("a", "poison")
    second.publish_soon("b", "poison")
    for caller in (third, first, second):
        with pytest.raises(StatementError, match="poisoned"):
            caller.flush()
    for caller in (third, first, second):
        caller.flush()


def test_the_error_of_a_flush_says_that_other_messages_may_be_stored(site, connect):
    site.refuse_poison()
    queue = connect()
    queue.wait_for(queue.publish_soon("a", 1))
    queue.publish_soon("b", "poison")
    with pytest.raises(StatementError, match="repeat only those that failed"):
        queue.flush()
    assert site.events("a") == [1]


def test_each_caller_gets_the_error_of_its_own_acks(site, connect):
    first, second = connect(callers=2, ack_soon=True)
    first.publish("g", 1)
    lease = first.claim()
    site.observer.release("g")
    first.ack(lease)
    for caller in (second, first):
        with pytest.raises(rqfast.LeaseLost):
            caller.flush()


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_flush_in_one_place_gives_up_the_messages_of_all(site, connect):
    producer, main = connect(timeout=TIMEOUT, callers=2)
    with site.outage():
        futures = [producer.publish_soon("g", n) for n in range(5)]
        with pytest.raises(AWAY) as caught:
            main.flush()
    assert "5 of 5" in caught.value.__notes__[0]
    check_results(site, futures)


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_producer_gives_up_only_its_own_messages(site, connect):
    patient, hasty = connect(timeout=TIMEOUT, callers=2)
    with site.outage():
        patient.publish_soon("kept", 1)
        hasty.publish_soon("g", 0)
        # `Unavailable` would be untrue of the message that still waits.
        with pytest.raises(OutcomeUnknown):
            hasty.flush()
    patient.flush()
    assert site.events("kept") == [1]


def fail_unseen(site, queue):
    """Let a message of group g fail, without looking at its error."""
    site.refuse_poison()
    future = queue.publish_soon("g", "poison")
    wait_until("its failure", future.done)
    return future


PUBLISHES = {
    "publish": lambda queue, event: queue.publish("g", event),
    "publish_soon": lambda queue, event: queue.wait_for(queue.publish_soon("g", event)),
    "publish_many": lambda queue, event: queue.publish_many([("g", event)]),
    "atomic": lambda queue, event: queue.publish_many([("g", event)], atomic=True),
    "resume": lambda queue, event: queue.publish_many([("g", event)], resume=str(event)),
}


@pytest.mark.parametrize("call", PUBLISHES)
def test_the_next_call_for_a_group_reports_its_failure(site, connect, call):
    queue, other = connect(callers=2)
    fail_unseen(site, queue)
    other.publish("h", 1)
    for number, caller in enumerate((other, queue)):
        with pytest.raises(RqfastError, match=r"an earlier message of group 'g' failed.*poisoned"):
            PUBLISHES[call](caller, "refused")
        PUBLISHES[call](caller, number)
    assert site.events("g") == [0, 1]
    with pytest.raises(StatementError, match="poisoned"):
        queue.flush()


@pytest.mark.steady_clock
@pytest.mark.slow
@pytest.mark.parametrize("call", PUBLISHES)
def test_a_producer_does_not_pass_a_message_that_another_flush_gave_up(site, connect, call):
    producer, other = connect(timeout=TIMEOUT, callers=2)
    with site.outage():
        futures = {event: producer.publish_soon("g", event) for event in "ab"}
        with pytest.raises(AWAY):
            other.flush()
    with pytest.raises(RqfastError, match="an earlier message of group 'g' failed"):
        PUBLISHES[call](producer, "refused")
    for n in range(2):
        PUBLISHES[call](producer, n)
    unknown = [event for event, future in futures.items() if isinstance(future.exception(), OutcomeUnknown)]
    assert site.events("g") in [[*unknown[:stored], 0, 1] for stored in range(3)]


@pytest.mark.parametrize("reads_futures", [False, True])
def test_a_flush_in_one_place_can_publish_the_failed_messages_again(site, connect, reads_futures):
    producer, main = connect(callers=2)
    future = fail_unseen(site, producer)
    with pytest.raises(StatementError):
        main.flush()
    if reads_futures:
        with pytest.raises(StatementError):
            main.wait_for(future)
    (producer if reads_futures else main).publish_soon("g", 1)
    main.flush()
    assert site.events("g") == [1]


def test_a_call_that_waits_behind_a_failing_message_reports_it_once(site, connect):
    site.refuse_poison()
    queue = connect(max_batch=1)
    with site.outage():
        queue.publish_soon("g", "poison")
        waiting = queue.start("publish", "g", "refused")
        time.sleep(0.1)
    with pytest.raises(StatementError, match="an earlier message"):
        waiting.result(60)
    queue.publish("g", 1)
    assert site.events("g") == [1]


@pytest.mark.parametrize("wait", ["flush", "result"])
def test_a_group_continues_when_the_program_has_seen_the_error(site, connect, wait):
    queue = connect()
    with pytest.raises(StatementError):
        WAITS[wait](queue, [fail_unseen(site, queue)])
    assert queue.wait_for(queue.publish_soon("g", 1)) > 0


def test_a_hook_does_not_count_as_the_program(site, connect):
    class Watching(rqfast.Hooks):
        def publishing(self, sending):
            return lambda sending: seen.append(sending.error)

    seen = []
    queue = connect(hooks=[Watching()])
    fail_unseen(site, queue)
    wait_until("the hook", lambda: seen)
    with pytest.raises(StatementError, match="an earlier message"):
        queue.publish_soon("g", 1)


def test_messages_that_wait_behind_a_refused_one_fail(site, connect):
    site.refuse_poison()
    queue = connect(max_batch=1)
    with site.outage():
        futures = [queue.publish_soon(*one) for one in (("g", 0), ("g", "poison"), ("h", 1), ("g", 2))]
    with pytest.raises(StatementError, match="poisoned") as caught:
        queue.flush()
    assert "2 of 4" in caught.value.__notes__[0]
    assert "nothing was applied" in str(futures[3].exception())
    assert (site.events("g"), site.events("h")) == ([0], [1])


@pytest.mark.steady_clock
@pytest.mark.slow
def test_continuing_at_the_index_keeps_the_order(site, connect):
    queue = connect(timeout=TIMEOUT, max_batch=20, max_in_flight=100)
    messages = [Message(f"g{n % 3}", n, dedup_id=str(n)) for n in range(600)]

    def rows():
        for message in messages:
            if message.event == 150:
                outage.enter_context(site.outage())
            yield message

    with contextlib.ExitStack() as outage, pytest.raises(PublishIncomplete) as caught:
        queue.publish_many(rows())
    error = caught.value
    assert isinstance(error.__cause__, AWAY) and len(error.seqs) == error.index <= 150
    queue.publish("other", 0)
    assert error.index <= site.count() - 1 <= error.index + error.unknown
    queue.publish_many(messages[error.index :])
    assert [site.events(f"g{n}") for n in range(3)] == [list(range(n, 600, 3)) for n in range(3)]


def test_publish_many_stores_nothing_behind_a_refused_row(site, connect):
    site.refuse_poison()
    with pytest.raises(PublishIncomplete, match="poisoned") as caught:
        connect(max_batch=10).publish_many([("g", "poison" if n == 25 else n) for n in range(100)])
    assert (caught.value.index, caught.value.unknown, site.events("g")) == (20, 0, list(range(20)))


@pytest.mark.steady_clock
@on_servers
def test_nothing_overtakes_a_request_whose_outcome_is_unknown(site, connect):
    queue = connect(timeout=TIMEOUT, max_batch=1)
    held = site.proxy.hold_request(contains("first"), count=None)
    futures = [queue.publish_soon("g", "first")]
    # Before the client knows of trouble, the second message could follow, and its outcome would be unknown too.
    held.wait(2)
    futures.append(queue.publish_soon("g", "second"))
    with pytest.raises(OutcomeUnknown):
        queue.flush()
    assert [type(future.exception()) for future in futures] == [OutcomeUnknown, Unavailable]
    queue.publish("g", "third")
    held.deliver()
    assert site.events("g") == ["third"]


@pytest.mark.steady_clock
@on_servers
def test_messages_are_sent_once_if_another_call_of_their_request_times_out(site, connect):
    queue, other = connect(callers=2, timeout=1)
    blocked = site.proxy.delay(match=contains("blocker"), count=None)
    queue.publish_soon("g", "blocker")
    blocked.wait()
    lost = site.proxy.cut_after(contains("shared"), count=None)
    site.proxy.cut_before(count=None)
    queue.publish_soon("g", "shared")
    plain = other.start("publish", "g", "plain")
    blocked.release()
    with pytest.raises(AWAY):
        plain.result(60)
    lost.wait()
    site.proxy.clear()
    queue.flush()
    assert site.events("g")[:2] == ["blocker", "shared"] and site.events("g")[2:] in ([], ["plain"])


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_blocked_loop_uses_up_no_timeout(site):
    async def script():
        async with rqfast.connect_async(site.url, **site.options(timeout=1)) as queue:
            for turns in range(4):
                await queue.publish("earlier", 0)
                call = queue.publish("g", turns, headers={"a": 1})
                for _ in range(turns):
                    await asyncio.sleep(0)
                time.sleep(1.3)  # noqa: ASYNC251
                await call

    asyncio.run(script())
    assert site.events("g") == [0, 1, 2, 3]


@pytest.mark.parametrize("turns", range(5))
def test_calls_continue_after_all_tasks_were_cancelled(site, turns):
    """`asyncio.run` does that at its end, and a `finally` may still publish."""

    async def script():
        async with rqfast.connect_async(site.url, **site.options()) as queue:
            first = queue.publish("g", "first")
            for _ in range(turns):
                await asyncio.sleep(0)
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
            [result] = await asyncio.gather(first, return_exceptions=True)
            return result, await queue.publish("g", "second")

    first, second = asyncio.run(script())
    stored = {message.event: message.seq for message in site.observer.peek("g")}
    assert stored["second"] == second
    assert isinstance(first, OutcomeUnknown) or stored.get("first") == (first if isinstance(first, int) else None)


@pytest.mark.steady_clock
@on_servers
def test_a_connection_that_opens_in_an_outage_keeps_its_messages(site):
    async def script():
        queue = rqfast.AsyncRqliteTransport(site.url, **site.options(timeout=TIMEOUT))
        with site.outage():
            await queue.publish_soon("g", 1)
            with pytest.raises(Unavailable):
                await queue.publish("h", 1)
            await asyncio.sleep(3 * TIMEOUT)
        async with asyncio.timeout(30):
            while not await asyncio.to_thread(site.count):  # noqa: ASYNC110
                await asyncio.sleep(0.05)
        await queue.close()

    asyncio.run(script())
    assert (site.events("g"), site.events("h")) == ([1], [])


def test_a_cancelled_future_of_a_thread_is_never_stored(site):
    with rqfast.connect(site.url, **site.options(max_batch=5)) as queue:
        futures = [queue.publish_soon("g", n) for n in range(300)]
        kept = [n for n, future in enumerate(futures) if not future.cancel()]
        assert not concurrent.futures.wait(futures, 60).not_done
    assert site.events("g") == kept


@pytest.mark.parametrize("kind", ["async", "wrapped"])
def test_a_wait_that_asyncio_cancels_leaves_no_gap(site, kind):
    async def script():
        options = site.options(max_batch=1)
        is_async = kind == "async"
        queue = await rqfast.connect_async(site.url, **options) if is_async else rqfast.connect(site.url, **options)
        with site.outage():
            futures = [queue.publish_soon("g", n) for n in range(3)]
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(await futures[1] if is_async else asyncio.wrap_future(futures[1]), 0.05)
        await (queue.close() if is_async else asyncio.to_thread(queue.close))

    asyncio.run(script())
    assert site.events("g") == [0, 1, 2]
