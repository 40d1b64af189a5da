"""Workers that report their subscriptions."""

import threading
from contextlib import contextmanager

import rqfast
from tests.support.cluster import wait_until


@contextmanager
def reporting(url, queue, subscriptions, **options):
    """Run a worker, and wait for its report. `subscriptions` has the options of each name."""
    worker = rqfast.Worker(url, queue=queue._options.queue, **options)
    for name, selection in subscriptions.items():
        worker.subscriber(name=name, **selection)(repr)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        wait_until(lambda: "the report", lambda: worker.worker_id in [one.worker_id for one in queue.workers()])
        yield worker
    finally:
        worker.stop()
        thread.join()


def report(url, queue, subscriptions, **options):
    """Start a worker, and stop it after its report."""
    with reporting(url, queue, subscriptions, **options):
        pass
