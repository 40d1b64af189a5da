"""A process whose producers share a connection while faults happen. It writes down all that they do and see.

Run as `python -m tests.producers.history URL QUEUE MODE SEED JOURNAL EPISODE`. It begins at that episode.
"""

import asyncio
import contextlib
import inspect
import itertools
import json
import logging
import os
import random
import re
import signal
import sys
import threading
import time

import rqfast
from tests.producers.site import Site
from tests.support.proxy import contains

TIMEOUT = 0.3
FAULT_SECONDS = 3 * TIMEOUT
# An episode without a fault comes last, so that the import can end.
FAULTS = ("outage", "lost replies", "stalled loop", "refusal", "interrupts", "kill")
ROWS_PER_EPISODE = 150


def episodes(seed):
    return [*random.Random(seed).sample(FAULTS, len(FAULTS)), "none"]


class Episode:
    """Five producers and one fault. They are coroutines, which never suspend in a thread."""

    def __init__(self, site, queue, journal, seed, number):
        self.site, self.queue, self.journal, self.number = site, queue, journal, number
        self.fault, self.seed = episodes(seed)[number], f"{seed} {number}"
        self.is_async = isinstance(queue, rqfast.AsyncRqliteTransport | rqfast.AsyncSqliteTransport)
        self.is_over = False
        self.last_flushes = 0

    def write(self, *record):
        os.write(self.journal, json.dumps(record).encode() + b"\n")

    async def sleep(self, seconds):
        await asyncio.sleep(seconds) if self.is_async else time.sleep(seconds)  # noqa: ASYNC251

    async def call(self, name, *args, **kwargs):
        result = getattr(self.queue, name)(*args, **kwargs)
        return await result if inspect.isawaitable(result) else result

    def messages(self, producer, choices):
        """Yield groups and events. Under the fault "refusal", the database refuses some."""
        for n in itertools.count():
            is_poison = self.fault == "refusal" and n % 40 == 5
            yield f"{producer}/{choices.randrange(2)}", f"{producer}/{n}" + "/poison" * is_poison

    # -- producers ------------------------------------------------------------------------------------------

    async def soon(self, place):
        """Publish in the background. The first such producer also flushes now and then, and gets errors of both."""
        producer, choices, futures = f"{self.number}soon{place}", random.Random(f"{self.seed} {place}"), {}
        for group, event in self.messages(producer, choices):
            if self.is_over:
                break
            self.write("call", producer, group, event)
            try:
                futures[event] = await self.call("publish_soon", group, event)
            except rqfast.RqfastError as error:
                self.write("raised", producer, [event], type(error).__name__)
            if place == 0 and choices.random() < (0.5 if self.fault == "refusal" else 0.05):
                await self.flush(producer)
            await self.sleep(choices.random() * 0.01)
        # One after the other, so that the first one can get the errors of the second.
        while self.last_flushes < place:
            await self.sleep(0.01)
        await self.flush(producer)
        self.last_flushes += 1
        for event, future in futures.items():
            error = future.exception()
            self.write("result", event, future.result() if error is None else type(error).__name__)

    async def flush(self, producer):
        self.write("flush", producer)
        try:
            await self.call("flush")
            self.write("flushed", producer, None)
        except rqfast.RqfastError as error:
            self.write("flushed", producer, type(error).__name__)

    async def single(self):
        producer, choices = f"{self.number}single", random.Random(self.seed)
        for group, event in self.messages(producer, choices):
            if self.is_over:
                break
            self.write("call", producer, group, event)
            try:
                self.write("result", event, await self.call("publish", group, event, headers={"a": 1}))
            except rqfast.RqfastError as error:
                self.write("raised", producer, [event], type(error).__name__)
            await self.sleep(0.01)

    async def many(self):
        producer, choices = f"{self.number}many", random.Random(self.seed)
        messages = self.messages(producer, choices)

        def rows(events):
            for group, event in itertools.islice(messages, choices.randrange(1, 60)):
                self.write("call", producer, group, event)
                events.append(event)
                yield group, event

        while not self.is_over:
            events = []
            try:
                self.write("rows", producer, events, len(await self.interrupted(choices, rows(events))), 0, False)
            except rqfast.PublishIncomplete as error:
                self.write("rows", producer, events, error.index, error.unknown, True)
            except (KeyboardInterrupt, TimeoutError) as error:
                notes = getattr(error.__cause__ or error, "__notes__", None)
                # Without a note, the interrupt came before the call began or after it had ended.
                counts = [*map(int, re.findall(r"\d+", notes[0])), 0] if notes else [0, len(events)]
                self.write("rows", producer, events, *counts[:2], True)
            await self.sleep(0.01)

    async def interrupted(self, choices, rows):
        if self.fault != "interrupts":
            return await self.call("publish_many", rows)
        seconds = choices.uniform(1e-4, 0.01)
        if self.is_async:
            async with asyncio.timeout(seconds):
                return await self.call("publish_many", rows)
        signal.signal(signal.SIGALRM, signal.default_int_handler)
        try:
            signal.setitimer(signal.ITIMER_REAL, seconds)
            return self.queue.publish_many(rows)
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)

    async def importing(self):
        """Import an input that grows with each episode, and call again after each error."""
        for more in range(30, ROWS_PER_EPISODE + 1, 30):
            while not await self.import_rows(ROWS_PER_EPISODE * self.number + more):
                await self.sleep(0.01)
            await self.sleep(0.05)

    async def import_rows(self, count):
        with contextlib.suppress(rqfast.PublishIncomplete):
            await self.call("publish_many", ((f"import/{n % 2}", n) for n in range(count)), resume="import")
            return True
        return False

    # -- faults ---------------------------------------------------------------------------------------------

    def make_fault(self, loop=None):
        choices = random.Random(self.seed)
        time.sleep(choices.uniform(0.05, 0.2))
        if self.fault == "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        if self.fault == "lost replies" and not self.site.is_file:
            # Begin with a request whose caller waits, so that a wrong error cannot go unseen.
            self.site.proxy.cut_after(contains("single"), count=None).wait(timeout=60)
            self.site.proxy.cut_after(count=None)
        if self.fault == "stalled loop" and loop is not None:
            for _ in range(2):
                loop.call_soon_threadsafe(time.sleep, FAULT_SECONDS / 2)
                time.sleep(FAULT_SECONDS / 2 + choices.uniform(0.02, 0.1))
        elif self.fault != "none":
            is_away = self.fault == "outage" or (self.fault == "lost replies" and self.site.is_file)
            with self.site.outage() if is_away else contextlib.nullcontext():
                # A client gives a silent hub a second before its own timeout begins.
                time.sleep(
                    TIMEOUT if self.fault == "refusal" else FAULT_SECONDS + is_away * 2 * ("RQFAST_HUB" in os.environ)
                )
        if not self.site.is_file:
            self.site.proxy.clear()
        time.sleep(0.1)
        self.is_over = True

    def producers(self):
        return self.many(), self.soon(0), self.soon(1), self.single(), self.importing()

    def run_threads(self):
        def run(producer):
            with contextlib.suppress(StopIteration):
                producer.send(None)

        main, *others = self.producers()
        threads = [threading.Thread(target=run, args=[one]) for one in others]
        threads.append(threading.Thread(target=self.make_fault))
        for thread in threads:
            thread.start()
        run(main)
        for thread in threads:
            thread.join()

    async def run_tasks(self):
        await asyncio.gather(asyncio.to_thread(self.make_fault, asyncio.get_running_loop()), *self.producers())


def main(url, queue_name, mode, seed, path, first):
    async def with_tasks():
        async with rqfast.connect_async(site.url, **options) as queue:
            for number in numbers:
                await Episode(site, queue, journal, seed, number).run_tasks()

    logging.disable(logging.WARNING)
    threading.excepthook = lambda failed: (sys.__excepthook__(*failed[:3]), os._exit(1))
    site, numbers = Site(url, queue_name), range(int(first), len(episodes(seed)))
    journal = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    options = site.options(TIMEOUT, max_batch=8, max_in_flight=40)
    with site.stack:
        if mode == "tasks":
            asyncio.run(with_tasks())
            return
        with rqfast.connect(site.url, **options) as queue:
            for number in numbers:
                Episode(site, queue, journal, seed, number).run_threads()


if __name__ == "__main__":
    main(*sys.argv[1:])
