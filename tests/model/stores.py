"""Databases for the queue of a world: in memory, in a file that several processes write, or on a rqlite server.

All of them raise `sqlite3.IntegrityError` for statements that SQLite refuses.
"""

from __future__ import annotations

import http.client
import json
import pickle
import sqlite3
import subprocess
import sys
from collections.abc import Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

Row = list[Any]
Slots = list[list[Row]]
Program = Sequence[Sequence[Any]]

WRITER = Path(__file__).with_name("writer.py")


class Store:
    """A database in memory."""

    # What rqlite says about each statement of the last transaction.
    results: Sequence[dict[str, Any]] = ()

    def __init__(self) -> None:
        self.db = sqlite3.connect(":memory:", isolation_level=None, cached_statements=256)

    def close(self) -> None:
        """Close the database."""
        self.db.close()

    def transaction(self, program: Program, lane: str = "") -> Slots:
        """Run the statements in one transaction, in the process that owns the lane. Return the rows of each."""
        slots, self.results = [], []
        self.db.execute("BEGIN IMMEDIATE")
        try:
            for text, *parameters in program:
                cursor = self.db.execute(text, parameters)
                slots.append([list(row) for row in cursor])
                self.results.append({"last_insert_id": cursor.lastrowid})
        except BaseException:
            self.db.execute("ROLLBACK")
            raise
        self.db.execute("COMMIT")
        return slots

    def race(self, programs: Sequence[tuple[str, Program]]) -> list[tuple[int, Slots | None]]:
        """Run the programs of several lanes, each in its own transaction.

        Return the index and the rows of each program, in the order in which they were applied. Refused programs come
        last, with None.
        """
        applied: list[tuple[int, Slots | None]] = []
        refused: list[tuple[int, Slots | None]] = []
        for place in reversed(range(len(programs))):
            try:
                applied.append((place, self.transaction(programs[place][1])))
            except sqlite3.IntegrityError:
                refused.append((place, None))
        return applied + refused

    def crash(self, program: Program, after: int, lane: str = "") -> None:
        """Run this many statements in a process that dies before the commit."""
        self.db.execute("BEGIN IMMEDIATE")
        # A transaction may be refused earlier.
        with suppress(sqlite3.IntegrityError):
            for text, *parameters in program[:after]:
                self.db.execute(text, parameters).fetchall()
        self.db.execute("ROLLBACK")

    def read(self, text: str, *parameters: Any) -> list[Row]:
        """Return the rows of one read."""
        return [list(row) for row in self.db.execute(text, parameters)]

    def read_all(self, statements: Program) -> Slots:
        """Return the rows of several reads."""
        return [self.read(*statement) for statement in statements]


class FileStore(Store):
    """A file. Each lane has its own process, which can be killed.

    Programs of different lanes run at the same time. An extra table records the order in which they were applied.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._writers: dict[str, Writer] = {}
        self.db = sqlite3.connect(path, isolation_level=None, cached_statements=256)
        self.db.execute("PRAGMA journal_mode=WAL").fetchall()
        self.db.execute("CREATE TABLE applied(n INT)")
        self.db.execute("INSERT INTO applied VALUES(0)")

    def close(self) -> None:
        for writer in self._writers.values():
            writer.close()
        self.db.close()

    def transaction(self, program: Program, lane: str = "") -> Slots:
        answer = self._together([(lane, program)])[0]
        if isinstance(answer, sqlite3.Error):
            raise answer
        slots: Slots = answer[1]
        return slots

    def race(self, programs: Sequence[tuple[str, Program]]) -> list[tuple[int, Slots | None]]:
        answers = self._together(programs)
        refused = [place for place, answer in enumerate(answers) if isinstance(answer, sqlite3.IntegrityError)]
        applied = sorted((answer[0], place) for place, answer in enumerate(answers) if place not in refused)
        return [(place, answers[place][1]) for _, place in applied] + [(place, None) for place in refused]

    def _together(self, programs: Sequence[tuple[str, Program]]) -> list[Any]:
        """Run programs at the same time. Return their results or errors."""
        for lane, program in programs:
            self._writer(lane).send((program, None))
        return [self._writer(lane).receive() for lane, _ in programs]

    def crash(self, program: Program, after: int, lane: str = "") -> None:
        writer = self._writers.pop(lane, None) or Writer(self._path)
        with closing(writer):
            writer.send((program, after))
            writer.wait()

    def _writer(self, lane: str) -> Writer:
        if lane not in self._writers:
            self._writers[lane] = Writer(self._path)
        return self._writers[lane]


class Writer:
    """A process that writes to a file, see writer.py."""

    def __init__(self, path: Path) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-S", str(WRITER), str(path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )

    def send(self, message: object) -> None:
        """Send a program."""
        assert self._process.stdin is not None
        pickle.dump(message, self._process.stdin)
        self._process.stdin.flush()

    def receive(self) -> Any:
        """Return the result or the exception."""
        assert self._process.stdout is not None
        return pickle.load(self._process.stdout)

    def wait(self) -> None:
        """Wait until the process has killed itself."""
        assert self._process.wait(60) != 0, "the writer was to crash, and ended"

    def close(self) -> None:
        """Kill the process."""
        self._process.kill()
        self._process.wait(60)
        assert self._process.stdin is not None and self._process.stdout is not None
        self._process.stdin.close()
        self._process.stdout.close()


class ServerStore(Store):
    """A server. Transactions use the same requests as the transports."""

    def __init__(self, url: str) -> None:
        at = urlsplit(url)
        assert at.hostname is not None
        self._connection = http.client.HTTPConnection(at.hostname, at.port, timeout=60)

    def close(self) -> None:
        self._connection.close()

    def transaction(self, program: Program, lane: str = "") -> Slots:
        self.results = self._post("/db/execute?transaction", program)
        return _rows(self.results)

    def crash(self, program: Program, after: int, lane: str = "") -> None:
        """Make the last statement fail, because a server finishes every transaction that it can."""
        wrong = [*program[:after], ["INSERT INTO no_such_table VALUES(1)"]]
        with pytest.raises(sqlite3.IntegrityError):
            self._post("/db/execute?transaction", wrong)

    def read(self, text: str, *parameters: Any) -> list[Row]:
        return self.read_all([[text, *parameters]])[0]

    def read_all(self, statements: Program) -> Slots:
        return _rows(self._post("/db/query?level=linearizable", statements))

    def _post(self, path: str, statements: Program) -> list[dict[str, Any]]:
        body = json.dumps(statements).encode()
        self._connection.request("POST", path, body, {"Content-Type": "application/json"})
        answer = self._connection.getresponse()
        text = answer.read()
        assert answer.status == 200, f"{answer.status} {text!r}"
        reply = json.loads(text)
        assert "error" not in reply, reply
        results: list[dict[str, Any]] = reply["results"]
        for slot in results:
            if "error" in slot:
                raise sqlite3.IntegrityError(slot["error"])
        return results


def _rows(results: list[dict[str, Any]]) -> Slots:
    return [slot.get("values") or [] for slot in results]
