"""The page shows compressed events, also damaged ones."""

from __future__ import annotations

import pytest

import rqfast
from tests.support.large_events import ZSTD, order

pytest.importorskip(ZSTD)


@pytest.mark.parametrize(("length", "shown"), [(9999, "größer"), (99, "zstd:")], ids=["intact", "damaged"])
def test_the_page_shows_a_compressed_event(browse, url, length, shown):
    with rqfast.connect(url, compress=True) as queue:
        seq = queue.publish("large", order(1))
        rqfast.Database(queue).execute(f"UPDATE rqfast_5_messages SET event=substr(event,1,{length}) WHERE seq={seq}")
    page = browse(payload=True).get(f"/message?find={seq}")
    assert page.status_code == 200 and shown in page.text
