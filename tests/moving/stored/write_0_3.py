"""Write what programs of 0.3.0 leave behind, for `test_left_by_0_3.py`. It was run once, with the commit aed4fd5."""

import gzip
import json
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import chdir, closing
from datetime import UTC, datetime
from pathlib import Path

import rqfast

FOLDER = Path(__file__).parent
WRITTEN_AT = 1_800_000_000.0
CRASHING_WORKER = f"""
import os, sys, rqfast
options = dict(queue="crashing", clock=lambda: {WRITTEN_AT})
with rqfast.connect(sys.argv[1], **options) as queue:
    queue.release("export")
worker = rqfast.Worker(sys.argv[1], **options)

@worker.subscriber(max_attempts=3, dead_letter=True, backoff=0)
def export(event, ctx: rqfast.Context):
    print(ctx.attempt, flush=True)
    return rqfast.Retry() if ctx.attempt == 1 else os._exit(0)

worker.run(burst=True)
"""
IMPORT = (
    "publish",
    "-q",
    "imported",
    "--create",
    "--file",
    "rows.jsonl",
    "--group-field",
    "shop",
    "--resume",
    "progress",
)


def python(*arguments):
    return subprocess.check_output([sys.executable, *arguments], text=True)


def write_rows(count):
    Path("rows.jsonl").write_text("".join(f'{{"shop":"a","n":{n}}}\n' for n in range(count)))


def serve_mail(url):
    """Return the events that the subscription "mail" gets."""
    handled, worker = [], rqfast.Worker(url, queue="paused")
    worker.subscriber(name="mail")(lambda event: handled.append(event))
    worker.run(burst=True)
    return handled


def write(url):
    with rqfast.connect(url, queue="crashing", clock=lambda: WRITTEN_AT) as queue:
        queue.publish("export", 1)
    assert [python("-c", CRASHING_WORKER, url).split() for _ in range(2)] == [["1", "2"], ["3"]]
    serve_mail(url)
    python("-m", "rqfast", "pause", "--subscription", "mail", "--url", url, "-q", "paused")
    python("-m", "rqfast", "publish", "invoice", "7", "--url", url, "-q", "paused")
    with rqfast.connect(url, queue="history", clock=lambda: WRITTEN_AT) as queue:
        queue.keep_history(86400)
        queue.publish("order", "paid")
        queue.ack(queue.claim())
        for year in (2101, 2102):
            assert queue.replay("order", since=datetime(2000, 1, 1, tzinfo=UTC), until=datetime(year, 1, 1, tzinfo=UTC))
            queue.ack(queue.claim())
        queue.publish("mail", "before", expires=600)
        queue.ack(queue.claim())
    # The progress file is that of four lines, as after a kill. The queue has nine.
    write_rows(4)
    python("-m", "rqfast", *IMPORT, "--url", url)
    progress = json.loads(Path("progress").read_text())
    del progress["source"], progress["target"]  # The test has other paths.
    write_rows(9)
    python("-m", "rqfast", *IMPORT, "--url", url)
    (FOLDER / "left-by-0.3.progress").write_text(json.dumps(progress))
    with closing(sqlite3.connect(url)) as db:
        db.execute("VACUUM INTO 'copy.db'")
    (FOLDER / "version-4.8-left.db.gz").write_bytes(gzip.compress(Path("copy.db").read_bytes(), mtime=0))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        write("queue.db")
