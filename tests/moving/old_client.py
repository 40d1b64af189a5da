"""A program for 0.5.0 that stays connected. It runs each line of its input, and prints "ok" or the kind of error."""

import sys
import threading

import rqfast

url, name, hub = sys.argv[1], sys.argv[2] or None, sys.argv[3] or False
queue = rqfast.connect(url, queue=name, hub=hub)
database = rqfast.Database(queue)
database.execute("CREATE TABLE IF NOT EXISTS own(n)")
queue.publish_many((f"g{n % 4}", n) for n in range(12))
lease, other = queue.claim(visibility=3600), queue.claim(visibility=3600)
# Lone calls take another way once they have been repeated.
for _ in range(20):
    queue.nack(queue.claim())

started, may_end = threading.Event(), threading.Event()


def handle(event):
    started.set()
    may_end.wait()


def work():
    try:
        worker.run()
    except rqfast.RqfastError as error:
        stopped_by.append(error)


def finish_the_handler():
    may_end.set()
    working.join()
    raise stopped_by[0]


queue.publish("slow", 0)
worker, stopped_by = rqfast.Worker(url, queue=name, hub=hub, name="billing", visibility=3600), []
worker.subscriber(group="slow")(handle)
working = threading.Thread(target=work, daemon=True)
working.start()
started.wait()
while not queue.workers():
    may_end.wait(0.01)
print(rqfast.__version__, rqfast.__file__, flush=True)
for line in sys.stdin:
    try:
        exec(line)
        print("ok", flush=True)
    except rqfast.RqfastError as error:
        print(type(error).__name__, flush=True)
