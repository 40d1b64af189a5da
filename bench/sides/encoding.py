"""The work of a client without its I/O: with the core, and in plain Python with orjson.

Both sides check the same values, build the same bytes and read the same reply, which a database has given before the
rounds. Only the core also keeps the state of each call, which order, retries and timeouts need.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from operator import attrgetter
from typing import Any
from urllib.request import ProxyHandler, Request, build_opener

import orjson
from orjson import dumps, loads

import rqfast
from rqfast import _core
from rqfast.devserver import DevServer
from rqfast.sql import Statements

from ..harness.workload import HOLDER, VISIBILITY, Work
from .program import MAX_BYTES, MAX_ROWS, WINDOW, texts_of

LANE = "0123456789abcdef"
MESSAGES = Statements(None).names["messages"]
MAX_GROUP, MAX_EVENT = 1024, 16 << 20
NUMBERS = (float, int)
LEASE_FIELDS = attrgetter(
    "seq", "group_id", "raw", "rank", "key", "attempts", "priority", "fence", "token", "published_at", "expires_at"
)

Rows = list[tuple[str, Any]]
# Takes the body of a request, and returns that of its reply.
Send = Callable[[bytes], bytes]
# The timed work, and the check of its result.
Timed = tuple[Callable[[], Any], Callable[[Any], None]]


class CoreClient:
    """The core, called as `publish_many` and a worker call it. Each request is the first one of its lane."""

    def __init__(self) -> None:
        self._now = time.time()
        self._texts = texts_of(None)
        self._streams = _core.Streams(MAX_ROWS, MAX_BYTES)
        self._batcher = _core.Batcher(MAX_ROWS, MAX_BYTES, overlaps=True, streams=self._streams)

    def publish(self, rows: Rows, send: Send) -> Sequence[int]:
        arrived: deque[Any] = deque()
        stream = _core.RowStream(_core.Stream(self._streams, VISIBILITY), None, None, MAX_ROWS, MAX_BYTES)
        stream.begin()
        stream.fill(iter(rows))
        stream.hand_over(arrived.append)
        self._batcher.take_in(arrived)
        self._exchange(send)
        self._streams.advance()
        stream.end()
        return stream.seqs.to_array()

    def claim(self, count: int, send: Send) -> list[Any]:
        call = _core.Claim(HOLDER, VISIBILITY, _core.ClaimOptions(), count, True)
        call.future = leases = _core.ResultSlot()
        call.is_workers = True
        self._batcher.add(call)
        self._exchange(send)
        return leases.result()

    def ack(self, leases: list[Any], send: Send) -> list[Any]:
        calls, errors = _core.acks_of(leases), _core.ResultSlot()
        _core.collect_results(errors, calls, self._now)
        self._batcher.take_in(deque([calls]))
        self._exchange(send)
        return errors.result()

    def _exchange(self, send: Send) -> None:
        batch = self._batcher.next_batch()
        program = _core.merge(self._texts, [batch.request(self._texts, LANE, 1, WINDOW, HOLDER)])
        results, error = _core.decode_reply(send(_core.encode_program(program.statements(self._now))))
        if error or _core.slot_errors(results):
            raise RuntimeError(error or results)
        batch.resolve(program.replies(_core.result_rows(results))[0], self._now, _core.load_json, time.time)
        self._batcher.finish(batch)


class Exchange:
    """A request and its reply. Only the first call reaches the database."""

    def __init__(self, url: str) -> None:
        self._url = url
        self.request = self.reply = self.last = b""

    def __call__(self, body: bytes) -> bytes:
        if not self.request:
            self._post(dumps([[Statements(None).queue["lane_open"], dumps([LANE]).decode(), time.time()]]))
            self.request, self.reply = body, self._post(body)
        self.last = body
        return self.reply

    def check(self) -> None:
        assert self.last == self.request, "the request differs from the one that the database has answered"

    def query(self, text: str) -> list[Any]:
        [result] = loads(self._post(dumps([text])))["results"]
        assert "error" not in result, result
        return result.get("values", [])

    def _post(self, body: bytes) -> bytes:
        request = Request(f"{self._url}/db/request?transaction", body, {"Content-Type": "application/json"})
        with build_opener(ProxyHandler({})).open(request) as reply:
            return reply.read()


class Template:
    """The statements of a request of the core, with gaps for the parameters that depend on the messages.

    Each parameter is already a JSON string, so it is encoded once however many statements take it.
    """

    def __init__(self, request: bytes, parameters: list[bytes]) -> None:
        self._statements = [[orjson.Fragment(dumps(text)), *values] for text, *values in loads(request)]
        # Each JSON parameter must be among those given, so that plain Python takes none of them ready-made.
        self._gaps = [
            (statement, position, parameters.index(dumps(value)))
            for statement in self._statements
            for position, value in enumerate(statement)
            if isinstance(value, str) and value.startswith(("[", "{"))
        ]
        assert len({index for _, _, index in self._gaps}) == len(parameters), "the core does not send a parameter"

    def exchange(self, parameters: list[bytes], send: Send) -> tuple[list[Any], list[Any], float]:
        """Return the results of the statements, the row of the lane, and the time of the queue."""
        for statement, position, index in self._gaps:
            statement[position] = orjson.Fragment(parameters[index])
        reply = loads(send(dumps(self._statements)))
        if "error" in reply or any("error" in result for result in reply["results"]):
            raise RuntimeError(reply)
        lane, now, _ = reply["results"][-1]["values"][0]
        return reply["results"], loads(lane), now


class PlainLease:
    """A claimed message. As in the core, its event and headers stay text until they are read."""

    __slots__ = (
        "attempts", "expires", "expires_at", "fence", "group_id", "headers", "key", "priority", "published_at", "rank",
        "raw", "seq", "token",
    )  # fmt: skip


def parameter_of(value: Any, option: int = 0) -> bytes:
    return dumps(dumps(value, option=option).decode())


def publish_parameters(rows: Rows) -> list[bytes]:
    groups = {group: 0 for group, _ in rows}
    keys = {}
    for group in groups:
        if type(group) is not str or not 0 < len(name := group.encode()) <= MAX_GROUP or "\0" in group:
            raise ValueError(f"group_id must have 1 to {MAX_GROUP} bytes and no NUL")
        keys[group] = b"\0,\0%b\0:\0" % name
    if _core.MAX_CACHED_GROUPS < len(groups) <= len(rows) // 2:
        raise ValueError("the core would sort these messages by group; use fewer groups, or one for each message")
    # The keys of this JSON object repeat, so a dict cannot hold it. Escaping the whole text at once is also faster than
    # orjson. Until then, NUL stands for the quotes around groups and events.
    text = bytearray()
    for group, event in rows:
        data = dumps(event)
        if len(data) > MAX_EVENT:
            raise ValueError(f"event must have at most {MAX_EVENT} bytes")
        text += keys[group]
        text += data
    del text[:2]
    if b"\\" in text:
        text = text.replace(b"\\", b"\\" * 4)
    text = text.replace(b'"', rb"\\\"").replace(b"\0", rb"\"")
    if not all(map(str.isprintable, groups)):
        for code in range(1, 32):
            text = text.replace(bytes([code]), b"\\" + dumps(chr(code))[1:-1])
    return [b"".join((b'"{', text, rb'\"}"')), parameter_of(groups)]


def plain_leases(rows: list[Any], token: str, expires_at: float) -> list[Any]:
    leases = []
    for small, raw, published_at in rows:
        seq, group, rank, headers, key, attempts, expires, priority, turn = loads(small)
        if not (
            type(seq) is type(rank) is type(attempts) is int
            and type(group) is type(raw) is str
            # orjson returns no integer below -2**63.
            and seq < 1 << 63
            and rank < 1 << 63
            and -(1 << 31) <= attempts < 1 << 31
            and (headers is None or type(headers) is str)
            and (key is None or type(key) is str)
            and (published_at is None or type(published_at) in NUMBERS)
            and (expires is None or type(expires) in NUMBERS)
            and (priority is None or (type(priority) is int and 0 <= priority < 1000))
            and (turn is None or (type(turn) is int and turn < 1 << 63))
        ):
            raise ValueError("a claimed row has an invalid field")
        # An __init__ would cost a call for each lease.
        lease: Any = PlainLease()
        lease.seq, lease.group_id, lease.raw = seq, group, raw
        lease.rank, lease.headers, lease.key = rank, headers, key
        lease.attempts, lease.priority, lease.fence = attempts, priority or 0, turn or 0
        lease.published_at, lease.expires = published_at, expires
        lease.token, lease.expires_at = token, expires_at
        leases.append(lease)
    leases.sort(key=attrgetter("seq"))
    return leases


def ack_parameters(leases: list[Any]) -> list[bytes]:
    seqs = [lease.seq for lease in leases]
    if len(set(seqs)) < len(seqs):
        raise ValueError("a request must settle each message only once")
    tokens: dict[str, dict[int, str]] = {}
    groups, token = {}, None
    for lease in leases:
        if lease.token is not token:
            token = lease.token
            of_token = tokens.setdefault(token, {})
        of_token[lease.seq] = group = lease.group_id
        groups[group] = 0
    return [parameter_of(seqs), parameter_of(tokens, orjson.OPT_NON_STR_KEYS), parameter_of(groups)]


@contextmanager
def new_queue() -> Iterator[tuple[rqfast.Transport[Any], Exchange]]:
    with DevServer() as server, rqfast.connect(server.url) as queue:
        yield queue, Exchange(server.url)


def heads_of(work: Work) -> Rows:
    """Return the messages in a group each, because a claim takes one message of a group."""
    return list(Work(work.messages, work.messages).rows())


def publish_row(side: str, work: Work) -> Timed:
    """Turn messages into a request, and its reply into their seqs."""
    rows, core = list(work.rows()), CoreClient()
    with new_queue() as (_, send):
        core.publish(rows, send)
        stored = send.query(f"SELECT seq, group_id, event FROM {MESSAGES} ORDER BY seq")
    assert [(group, loads(event)) for _, group, event in stored] == rows
    template = Template(send.request, publish_parameters(rows))

    def in_python() -> Sequence[int]:
        _, (_, base, *_), _ = template.exchange(publish_parameters(rows), send)
        return list(range(base + 1, base + 1 + len(rows)))

    def check(seqs: Sequence[int]) -> None:
        send.check()
        assert list(seqs) == [seq for seq, _, _ in stored]

    return {"core": lambda: core.publish(rows, send), "python": in_python}[side], check


def leases_row(side: str, work: Work) -> Timed:
    """Turn the reply to a claim into leases."""
    rows, core = heads_of(work), CoreClient()
    with new_queue() as (queue, send):
        seqs = queue.publish_many(rows)
        claimed = core.claim(len(rows), send)
    assert [(lease.seq, (lease.group_id, lease.event)) for lease in claimed] == list(zip(seqs, rows, strict=True))
    template = Template(send.request, [])
    slot = [bool(result.get("values")) for result in loads(send.reply)["results"]].index(True)

    def in_python() -> list[Any]:
        results, _, now = template.exchange([], send)
        return plain_leases(results[slot]["values"], claimed[0].token, now + VISIBILITY)

    def check(leases: list[Any]) -> None:
        send.check()
        assert list(map(LEASE_FIELDS, leases)) == list(map(LEASE_FIELDS, claimed))

    return {"core": lambda: core.claim(len(rows), send), "python": in_python}[side], check


def ack_row(side: str, work: Work) -> Timed:
    """Turn leases into a request, and its reply into None or an error for each."""
    core, leases = CoreClient(), []
    with new_queue() as (queue, send):
        queue.publish_many(heads_of(work))
        while claimed := queue.claim_many(HOLDER, VISIBILITY, 1000):
            leases += claimed
        core.ack(leases, send)
        assert not send.query(f"SELECT seq FROM {MESSAGES}")
    plain: list[Any] = [PlainLease() for _ in leases]
    for copy, lease in zip(plain, leases, strict=True):
        copy.seq, copy.group_id, copy.token = lease.seq, lease.group_id, lease.token
    template = Template(send.request, ack_parameters(plain))

    def in_python() -> list[Any]:
        _, (_, _, lost, _), _ = template.exchange(ack_parameters(plain), send)
        errors: list[Any] = [None] * len(plain)
        for position in lost:
            errors[position] = rqfast.LeaseLost(plain[position].seq, plain[position].group_id, "ack")
        return errors

    def check(errors: list[Any]) -> None:
        send.check()
        assert errors == [None] * work.messages

    return {"core": lambda: core.ack(leases, send), "python": in_python}[side], check


# Each takes the side, "core" or "python".
ROWS: dict[str, Callable[[str, Work], Timed]] = {"publish": publish_row, "leases": leases_row, "ack": ack_row}
