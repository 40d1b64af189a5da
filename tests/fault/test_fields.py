"""Each field of a message survives a lost reply."""

import pytest

from tests.support.fields import check_leases, publish_all
from tests.support.proxy import is_write
from tests.support.views import Clock

CLAIMS = {
    "one": lambda view: [view.claim()],
    "one of a group": lambda view: [view.claim(group_id="a")],
    "many": lambda view: view.claim_many(limit=2),
    "run": lambda view: view.claim_run(limit=2),
}


@pytest.mark.parametrize("form", CLAIMS)
def test_a_claim_that_is_read_again_returns_every_field(any_q, form):
    view = any_q.open(clock=(clock := Clock()))
    expected = publish_all(view, clock, {"many": "ab", "run": "aa"}.get(form, "a"))
    lost = any_q.proxy.cut_after(is_write)
    leases = CLAIMS[form](view)
    assert lost.hits
    check_leases(leases, expected, clock)
