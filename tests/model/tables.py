"""Compares the tables of the queue with the oracle between requests."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from math import inf

from rqfast._core import ClaimOptions
from rqfast.arguments.group_filter import GroupFilter
from rqfast.sql import Statements

from .clients import Client, Row
from .oracle import PARKED, Group, Message, Oracle
from .plans import EVERY, Only
from .stores import Store

TABLES = ("messages", "places", "notes", "groups", "state", "lane", "dedup", "dead", "schedules", "steps")


def only_of(only: Only) -> tuple[str, str] | None:
    """Return the claim filter as the core encodes it."""
    return GroupFilter(only.groups, only.prefix).encoded


class Tables:
    """The tables of one queue, and its oracle."""

    def __init__(self, store: Store, statements: Statements, tell: Callable[[str], None]) -> None:
        self.store = store
        self.statements = statements
        self.names = statements.names
        self.tell = tell
        self.oracle = Oracle()
        self.counts: Counter[str] = Counter()
        self.clients: dict[str, Client] = {}
        # Numbers written by user statements.
        self.written: list[int] = []

    def whole(self, columns: str, table: str, order: str) -> Row:
        """Return the statement that reads a whole table of the queue."""
        return [f'SELECT {columns} FROM "{self.names[table]}" ORDER BY {order}']

    def everything(self) -> list[list[Row]]:
        """Return all rows of all tables of the queue."""
        return self.store.read_all([self.whole("*", table, "1") for table in TABLES])

    def hints(self) -> dict[str, float]:
        """Return the `ready_at` of each group."""
        return {row[0]: row[1] for row in self.store.read(*self.whole("group_id,ready_at", "groups", "1"))}

    def look(self, min_priority: int, ahead: float = 0.0, only: Only = EVERY) -> None:
        """Check that a poll finds what a claim would get at that time, and that its next time is not too late."""
        at = self.oracle.time + ahead
        name, text, parameters = self.statements.look(ClaimOptions(min_priority, only_of(only)))
        row = self.store.read(text, at, *parameters)[0]
        may = [group for group in self.oracle.claimable(min_priority, at) if only.includes(group)]
        self._check_look(f"{name} {only}", row, may, self._held_back(self.hints(), only, at), at)

    def _held_back(self, hints: dict[str, float], only: Only, at: float) -> dict[str, float]:
        """Return the groups that are marked as not ready, and when each will be ready."""
        return {
            name: ready
            for name, ready in self.oracle.ready().items()
            if not self.oracle.groups[name].paused and hints[name] > at and only.includes(name)
        }

    def _check_look(self, name: str, row: Row, may: list[str], held_back: dict[str, float], at: float) -> None:
        assert bool(row[0]) == bool(may), f"{name} says {row[0]}, claimable are {may}"
        timer = inf if self.oracle.next_timer is None else self.oracle.next_timer
        assert (row[1] == 0) == (timer <= at), f"{name} says {row[1]} at {at}, the next timer is at {timer}"
        assert timer == inf or row[1] <= timer, f"{name} says {row[1]}, the next timer is at {timer}"
        for group, ready in held_back.items():
            if group not in may:
                assert row[1] is not None and row[1] <= ready, f"{name} says {row[1]}, {group!r} is ready at {ready}"

    def check(self) -> None:
        """Check everything that must hold between two requests."""
        at, queue = self.oracle.time, self.statements.queue
        looks = [("look_high" if least else "look", least) for least in range(5)]
        tables, expected = self._tables()
        found = self.store.read_all([*tables, *([queue[name], at, least] for name, least in looks)])
        self._compare_tables(found, expected)
        hints = {row[0]: row[-1] for row in found[1]}
        self._check_hints(hints)
        may, held_back = self.oracle.claimable(), self._held_back(hints, EVERY, at)
        for (name, least), rows in zip(looks, found[len(tables) :], strict=True):
            among = [group for group in may if self.oracle.groups[group].priority >= least]
            self._check_look(name, rows[0], among, held_back, at)

    def check_tables(self) -> None:
        """Check that the tables match the oracle."""
        tables, expected = self._tables()
        self._compare_tables(self.store.read_all(tables), expected)

    def check_hints(self) -> None:
        """Check that `ready_at` is never too late. It may be early."""
        self._check_hints(self.hints())

    def _tables(self) -> tuple[list[Row], list[list[Row]]]:
        """Return the reads and the expected rows. Those of the groups lack the last column."""
        oracle = self.oracle
        letters = "seq,group_id,event,rank,due,headers,published_at,attempts,priority,reason,error,died_at"
        lease = "token,lease_end,leased,newest NOTNULL"
        reads = [
            self._messages(),
            self.whole(f"group_id,priority,turn,paused,head,head_due,{lease},ready_at", "groups", "group_id"),
            self.whole("id,seq,until", "dedup", "id"),
            self.whole("lane,n,at", "lane", "lane"),
            self.whole("t,turn,paused,removing,next_timer", "state", "id"),
            self.whole(letters, "dead", "seq"),
            [f"SELECT n FROM {self.own} ORDER BY rowid"],
            self.whole("name,next_at,group_id,event,rule,last_at,paused", "schedules", "name"),
            self.whole("seq,name,result,done_at", "steps", "seq,name"),
            self._strays(),
        ]
        lanes = [[lane.name, lane.number, lane.at] for client in self.clients.values() for lane in client.lanes]
        lanes.sort()
        messages = oracle.by_group()
        expected: list[list[Row]] = [
            [_message_row(message, oracle.time) for _, message in sorted(oracle.messages.items())],
            [_group_row(name, one, messages.get(name, []), oracle.runs) for name, one in sorted(oracle.groups.items())],
            [[name, *known] for name, known in sorted(oracle.dedup.items())],
            lanes,
            [[oracle.time, oracle.turn, oracle.paused, 0, oracle.next_timer]],
            [[*list(vars(letter.message).values())[:8], *letter[1:]] for _, letter in sorted(oracle.dead.items())],
            [[number] for number in self.written],
            [[name, *vars(one).values()] for name, one in sorted(oracle.schedules.items())],
            [
                [seq, name, *step]
                for (seq, name), step in sorted(oracle.steps.items())
                if seq in oracle.messages or seq in oracle.dead
            ],
            [],
        ]
        return reads, expected

    def _messages(self) -> Row:
        """Return the read of all messages. A parking that has ended may stay in the notes, so it is left out."""
        parking = "iif(parked_until>=?,parked_until,NULL)"
        failed = f'EXISTS(SELECT 1 FROM "{self.names["notes"]}" n WHERE n.seq=q.seq AND failures>0)'
        columns = (
            f"seq,group_id,event,rank,due,headers,published_at,attempts,token,lease_end,{parking},error,key,expires"
        )
        return [f'SELECT {columns},{failed} FROM "{self.names["queued"]}" q ORDER BY seq', self.oracle.time]

    def _strays(self) -> Row:
        """Return the read of places and notes that belong to no message, and of messages without their place."""
        messages, places, notes = (f'"{self.names[table]}"' for table in ("messages", "places", "notes"))
        due = f"ifnull((SELECT due FROM {notes} n WHERE n.seq=m.seq),due)"
        right, found = f"SELECT group_id,rank,{due},seq,key FROM {messages} m", f"SELECT * FROM {places}"
        parts = {
            "place": f"{found} EXCEPT {right}",
            "message": f"{right} EXCEPT {found}",
            "note": f"SELECT seq,group_id FROM {notes} EXCEPT SELECT seq,group_id FROM {messages}",
        }
        return [" UNION ALL ".join(f"SELECT '{kind}',seq FROM ({query})" for kind, query in parts.items())]

    @property
    def own(self) -> str:
        """Return the name of a user table."""
        return f'"own_{self.names["messages"]}"'

    def _compare_tables(self, found: list[list[Row]], expected: list[list[Row]]) -> None:
        for place, rows in enumerate(expected):
            got = [row[:-1] for row in found[place]] if place == 1 else found[place]
            assert got == rows, f"in the tables: {got}, it is {rows}"

    def _check_hints(self, hints: dict[str, float]) -> None:
        for group, ready in self.oracle.ready().items():
            if not self.oracle.groups[group].paused:
                latest = max(ready, self.oracle.time)
                assert hints[group] <= latest, f"ready_at of {group!r} is {hints[group]}, it is ready at {latest}"


def _message_row(message: Message, time: float) -> Row:
    lease = [None, None] if message.holder in (None, PARKED) else [message.holder, message.held_until]
    parking = message.held_until if message.holder == PARKED and message.held_at(time) else None
    fields = list(vars(message).values())
    return [*fields[:8], *lease, parking, *fields[10:]]


def _group_row(name: str, group: Group, messages: list[Message], runs: set[str]) -> Row:
    """Return the row of a group with these messages. It has one lease, so it can have no second worker."""
    head = [messages[0].seq, messages[0].due] if messages else [None, None]
    leases = ([m.holder, m.held_until, m.seq, m.holder in runs] for m in messages if m.holder not in (None, PARKED))
    return [name, group.priority, group.turn, group.paused, *head, *next(leases, [None, None, None, False])]
