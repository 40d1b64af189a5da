"""`rqfast publish --compress`, and the commands that show payloads."""

from __future__ import annotations

import json

import pytest

import rqfast
from tests.support.command import call
from tests.support.large_events import ZSTD, order

pytest.importorskip(ZSTD)


def test_commands_show_and_export_compressed_payloads(place):
    text = json.dumps(order(1))
    assert call("publish", "g", text, "--key", "k", "--compress", *place.options).ok
    line = json.dumps({"group_id": "g", "event": order(2)}).encode()
    assert call("publish", "--compress", *place.options, stdin=line).ok
    for command in (["peek", "g"], ["find", "k"]):
        assert call(*command, "--payload", "--json", *place.options).ok.json[0]["raw"] == text
    with place.open() as queue:
        forms = rqfast.Database(queue).query(f"SELECT substr(event,1,5) FROM rqfast_5_{place.name}_messages")
        assert [form for (form,) in forms] == ["zstd:"] * 2
        for _ in range(2):
            queue.dead_letter(queue.claim(), "no")
    assert [one["event"] for one in call("dead", "list", "--export", *place.options).ok.json] == [order(1), order(2)]
