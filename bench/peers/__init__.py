"""Compare rqfast with other queues on the same work and machine: `python -m bench.peers`.

Each peer is a module here. `pip install '.[peers]'` installs them all, and a missing one is skipped with a note.
Each is used through its public API, in its fastest way and with the same durability: a confirmed message is on disk
(SQLite in WAL mode with synchronous=FULL, PostgreSQL with fsync and synchronous_commit, rqlited with its defaults,
Redis with appendfsync always, NATS with sync_interval always).
A run fails if it loses a message or breaks an order that the peer promises.
"""
