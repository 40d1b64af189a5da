"""Each field of a message survives a lost reply. A field that a later version adds costs no request."""

import re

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


@pytest.mark.parametrize("name", ["granted", "taken", "told"])
def test_a_further_field_at_the_end_of_a_view_is_ignored(any_q, name):
    view = any_q.open(clock=(clock := Clock()))
    view.publish("a", "without a delay")
    view.ack(view.claim())
    table = any_q.table(name)
    [(text,)] = any_q.sql("SELECT sql FROM sqlite_master WHERE name=?", table.strip('"'))
    head, columns, select = re.fullmatch(r"(.*?)\((.*?)\) AS\b(.*)", text, re.DOTALL).groups()
    longer = columns.removesuffix("v") + "json_insert(v,'$[#]','new')"
    any_q.execute(f"DROP VIEW {table}; {head}({columns}) AS WITH old({columns}) AS ({select}) SELECT {longer} FROM old")
    expected = publish_all(view, clock, "a", delay=0)
    before = len(any_q.proxy.seen())
    leases = CLAIMS["one" if name == "granted" else "one of a group"](view)
    [request] = any_q.proxy.seen()[before:]
    assert b"new" in request.reply
    check_leases(leases, expected, clock)
