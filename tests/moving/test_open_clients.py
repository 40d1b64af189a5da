"""A client of the first release keeps working while a newer one upgrades the tables."""

from __future__ import annotations

import gzip
import json
import re
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

import rqfast
from tests.support.command import call

HERE = Path(__file__).parent
STATEMENTS = dict(re.findall(r"-- name: (\w+)\n(.+)", (HERE / "version-1.sql").read_text(encoding="utf-8")))
NOW = 1_700_000_000.0
LANE = "old"


class OldClient:
    """A connection that sends the requests of version 1."""

    def __init__(self, db: sqlite3.Connection) -> None:
        self.db = db
        self.number = 0
        self.run("lane_open", [LANE], NOW)

    def run(self, name: str, *values: object) -> list[Any]:
        parameters = [json.dumps(value) if isinstance(value, list) else value for value in values]
        return self.db.execute(STATEMENTS[name], parameters).fetchall()

    def begin(self, lane_step: str = "lane_step", turns: int = 0) -> None:
        self.number += 1
        self.db.execute("BEGIN IMMEDIATE")
        self.run(lane_step, LANE, self.number, NOW)
        self.run("clock_step", NOW, turns, 0)

    def commit(self) -> Any:
        """Return the positions of the acks that were refused."""
        [(outcome, _, _)] = self.run("outcome", LANE)
        self.db.execute("COMMIT")
        return json.loads(outcome)[2]

    def publish(self, group: str, event: object) -> None:
        self.begin("lane_step_publishing")
        self.run("publish_plain", [[group, json.dumps(event)]], LANE)
        self.run("publish_groups", [[group, 0]])
        self.commit()

    def claim(self) -> list[Any]:
        """Return the seq, the token and the group of the next message."""
        self.begin(turns=2)
        token = f"~w:{LANE}.{self.number}.0"
        self.run("wake_due", 100)
        self.run("claim_any", 1, 30.0)
        [(seq, group, *_)] = self.run("claim_heads", token, 30.0)
        self.commit()
        return [seq, token, group]

    def ack(self, lease: list[Any]) -> bool:
        self.begin()
        self.run("ack_verdict", [lease], LANE)
        self.run("ack_delete", [lease], LANE)
        self.run("groups_ready", [[lease[2]]])
        self.run("groups_drain")
        return not self.commit()


def test_clients_that_were_open_continue(tmp_path: Path) -> None:
    """In the stored file, group ada has the messages 1 and 2, and bob has 3 and 4. No other group is ready."""
    file = tmp_path / "q.db"
    file.write_bytes(gzip.decompress((HERE / "version-1.db.gz").read_bytes()))
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        old = OldClient(db)
        before = old.claim()
        with rqfast.connect(file, queue="orders", clock=lambda: NOW) as new:
            after = old.claim()
            assert (before[0], after[0]) == (1, 3)
            assert new.claim() is None, "the old client holds both groups"
            assert old.ack(before) and old.ack(after)
            assert not old.ack(before)

            old.publish("ada", {"n": 9})
            keyed = new.publish("bob", {"n": 10}, key="order-10")
            for event, seq in [({"n": 2}, 4), ({"n": 9}, keyed)]:
                lease = new.claim()
                assert lease is not None and lease.event == event
                held = old.claim()
                assert held[0] == seq and old.ack(held)
                new.ack(lease)
            assert new.peek("ada") == new.peek("bob") == []
    assert call("verify", "--url", str(file), "-q", "orders").status == 0
