"""Build a request that publishes messages, and read its reply: with the core, and in pure Python. Neither does I/O.

Both use orjson and cached statements, check each message, and build the same bytes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import orjson

from rqfast import _core

from ..harness.workload import HOLDER
from .program import MAX_BYTES, MAX_ROWS, WINDOW, texts_of

LANE, NOW = "0123456789abcdef", 1_800_000_000.0
MAX_GROUP, MAX_EVENT = 1024, 16 << 20

Rows = list[tuple[str, Any]]
# Takes the body of a request, and returns that of its reply.
Send = Callable[[bytes], bytes]


class WithCore:
    """The core's way from arguments to seqs. Each request is the first one of its lane."""

    def __init__(self) -> None:
        self._texts = texts_of(None)
        self._batcher = _core.Batcher(MAX_ROWS, MAX_BYTES)

    def publish(self, rows: Rows, send: Send) -> list[int]:
        make, add, seqs = _core.make_simple_publish, self._batcher.add, _core.ResultSlot()
        calls = [make(group, event, 0, 0, 0, None, None, None, None) for group, event in rows]
        _core.collect_results(seqs, calls, NOW)
        for call in calls:
            add(call)
        batch = self._batcher.next_batch()
        program = _core.merge(self._texts, [batch.request(self._texts, LANE, 1, WINDOW, HOLDER)])
        results, error = _core.decode_reply(send(_core.encode_program(program.statements(NOW))))
        if error or _core.slot_errors(results):
            raise RuntimeError(error or results)
        batch.resolve(program.replies(_core.result_rows(results))[0], NOW, None, None)
        self._batcher.finish(batch)
        return seqs.result()


class InPython:
    """The same in Python. It keeps no state for each call, which the core needs for retries and timeouts."""

    def __init__(self, sample: bytes) -> None:
        """Take the texts of the statements from a request of the core."""
        self._texts = [orjson.Fragment(orjson.dumps(text)) for text, *_ in orjson.loads(sample)]

    def publish(self, rows: Rows, send: Send) -> list[int]:
        dumps, pairs, groups = orjson.dumps, [], {}
        for group, event in rows:
            if not isinstance(group, str) or not 0 < len(group.encode()) <= MAX_GROUP or "\0" in group:
                raise ValueError(f"group_id must have 1 to {MAX_GROUP} bytes and no NUL")
            data = dumps(event)
            if len(data) > MAX_EVENT:
                raise ValueError(f"event must have at most {MAX_EVENT} bytes")
            # The rows are a JSON object whose keys repeat, so a dict cannot hold them.
            pairs.append(dumps(group) + b":" + dumps(data.decode()))
            groups[group] = 0
        messages = (b"{" + b",".join(pairs) + b"}").decode()
        parameters = [LANE, 1, NOW], [NOW, 0, 0.0], [messages], [dumps(groups).decode()], [LANE]
        reply = orjson.loads(
            send(dumps([[text, *values] for text, values in zip(self._texts, parameters, strict=True)]))
        )
        if "error" in reply or any("error" in result for result in reply["results"]):
            raise RuntimeError(reply)
        base = orjson.loads(reply["results"][-1]["values"][0][0])[1]
        return list(range(base + 1, base + 1 + len(rows)))
