"""Write the database in which rqfast 0.5.0 shares both kinds of tables. Run it with that release.

python -m tests.moving.write_shared tests/moving/shared-4.10.db.gz
"""

import gzip
import sqlite3
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import rqfast
from bench.reference import statements

NOW = 1_700_000_000.0


def write(path, prefix):
    """The old client publishes the even numbers, and rqfast the odd ones."""
    with closing(sqlite3.connect(path, isolation_level=None)) as db:

        def run(batch):
            for text, *values in batch:
                if prefix:
                    text = text.replace("messages", f"{prefix}_transport_messages")
                    text = text.replace('"groups"', f"{prefix}_transport_groups")
                db.execute(text, values)

        run(statements.TABLES)
        run(statements.publish("both", "0", 2))
        with rqfast.connect(path, prefix=prefix, clock=lambda: NOW) as queue:
            queue.publish("both", 1)
            run(statements.publish("both", "2", 0))
            queue.publish("delayed", 1, delay=100)
            queue.publish("paused", 1)
            queue.pause("paused")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "queue.db")
        for one in (None, "harel"):
            write(file, one)
        Path(sys.argv[1]).write_bytes(gzip.compress(file.read_bytes(), mtime=0))
