"""Each field of a message comes back from each form of claim and from each read."""

import copy
import dataclasses
import inspect
import pickle
from datetime import UTC, datetime

import pytest

import rqfast
from rqfast.dispatch.claims.prefixes import MIN_GROUPS
from tests.support.fields import KEPT, PUBLISHED, check_fields, check_leases, fields_of, publish_all

# A new field of these values must be published by `tests/support/fields.py`, unless the queue sets it itself.
SET_BY_THE_QUEUE = {
    rqfast.Lease: "seq token attempts fence published_at raw expires_at worker_id",
    rqfast.StoredMessage: "seq attempts published_at raw due_at expires_at error steps",
    rqfast.DeadLetter: "reason died_at traceback",
    rqfast.FoundMessage: "state worker_id reason claimed_at done_at limited_by sleeping traceback moved_to",
}
CLAIMS = {
    "one": lambda view: [view.claim() for _ in range(3)],
    "one of a priority": lambda view: [view.claim(min_priority=1) for _ in range(3)],
    "one of a group": lambda view: [view.claim(group_id=f"eu/{n}") for n in range(3)],
    "one of a prefix": lambda view: [view.claim(prefix="eu/") for _ in range(3)],
    "many": lambda view: view.claim_many(limit=3),
    "runs of one": lambda view: [lease for _ in range(3) for lease in view.claim_run()],
}
GROUPS = ["eu/0", "eu/1", "eu/2"]


def public_fields(kind):
    return {name for name, value in inspect.getmembers(kind, inspect.isdatadescriptor) if not name.startswith("_")}


def test_the_published_message_has_every_field():
    for publish in (rqfast.Transport.publish, rqfast.AsyncTransport.publish):
        arguments = set(inspect.signature(publish).parameters)
        assert arguments - {"self", "group_id", "with_statements", "connection"} == set(PUBLISHED)
    defaults = {field.name: field.default for field in dataclasses.fields(rqfast.Message)}
    assert set(defaults) - {"group_id", "queue"} == set(PUBLISHED)
    assert all(value != defaults[name] for name, value in PUBLISHED.items())


@pytest.mark.parametrize("kind", SET_BY_THE_QUEUE)
def test_each_field_of_a_result_is_published_or_set_by_the_queue(kind):
    own = {name for base in kind.__mro__ for name in SET_BY_THE_QUEUE.get(base, "").split()}
    assert public_fields(kind) - own == {"group_id", *KEPT}


@pytest.mark.parametrize("claim", CLAIMS.values(), ids=CLAIMS)
def test_a_claim_returns_every_field(q, clock, claim):
    view = q.open(clock=clock)
    expected = publish_all(view, clock, GROUPS, delay=0)
    check_leases(claim(view), expected, clock)


def test_a_run_returns_every_field_of_its_later_messages(q, clock):
    view = q.open(clock=clock)
    expected = publish_all(view, clock, ["a"] * 3)
    check_leases(view.claim_run(limit=3), expected, clock)


def test_a_claim_with_an_ack_returns_every_field(q, clock):
    view = q.open(clock=clock)
    expected = publish_all(view, clock, GROUPS, delay=0)
    leases = [view.claim()]
    for _ in range(2):
        leases.append(view.claim(ack=leases[-1]))
    check_leases(leases, expected, clock)


def test_a_claim_by_the_index_of_a_prefix_returns_every_field(q, clock):
    view = q.open(clock=clock)
    expected = publish_all(view, clock, GROUPS)
    view.publish_many([(f"eu/later {n}", n) for n in range(MIN_GROUPS)])
    check_leases([view.claim(prefix="eu/") for _ in GROUPS], expected, clock)


def test_a_claim_under_a_limit_returns_every_field(q, clock):
    view = q.open(clock=clock)
    view.limit("eu/", 10)
    expected = publish_all(view, clock, GROUPS)
    check_leases([view.claim() for _ in GROUPS], expected, clock)


@pytest.mark.parametrize("fields", [fields_of(0), fields_of(1)], ids=["dedup_id", "if_waiting"])
@pytest.mark.parametrize("how", ["publish", "publish_many", "publish_soon", "ack"])
def test_each_way_to_publish_stores_every_field(q, clock, how, fields):
    view = q.open(clock=clock)
    if how == "publish":
        view.publish("a", **fields)
    elif how == "publish_many":
        view.publish_many([rqfast.Message("a", **fields)])
    elif how == "publish_soon":
        view.publish_soon("a", **fields)
        view.flush()
    else:
        view.publish("first", 0)
        view.ack(view.claim(), publish=[rqfast.Message("a", **fields)])
    [stored] = view.peek("a")
    check_fields([stored], {stored.seq: {name: fields[name] for name in KEPT}})
    due_at = clock.now + PUBLISHED["delay"]
    assert (stored.due_at, stored.expires_at) == (due_at, due_at + PUBLISHED["expires"])


def test_a_message_keeps_every_field_in_the_dead_letters_and_the_history(q, clock):
    view = q.open(clock=clock)
    view.keep_history(3600)
    expected, key = publish_all(view, clock, ["a"]), fields_of(0)["key"]
    check_fields(view.find(key), expected)
    view.dead_letter(view.claim(), "declined")
    check_fields(view.dead_letters(), expected)
    check_fields(view.find(key), expected)
    assert view.redrive() == 1
    lease = view.claim()
    check_fields([lease], {lease.seq: {name: value for name, value in expected[lease.seq].items() if name in KEPT}})
    view.ack(lease)
    expected = {lease.seq: expected[lease.seq] | {"published_at": lease.published_at}}
    check_fields([one for one in view.history("a") if one.state == "done"], expected)
    since, until = (datetime.fromtimestamp(clock.now + seconds, UTC) for seconds in (-60, 60))
    assert view.replay(since=since, until=until) == 1
    check_fields([view.claim()], expected)


@pytest.mark.parametrize("clone", [copy.copy, copy.deepcopy, lambda value: pickle.loads(pickle.dumps(value))])
def test_a_copy_has_every_field(embedded_q, clock, clone):
    view = embedded_q.open(clock=clock)
    expected = publish_all(view, clock, ["a"])
    check_fields(map(clone, view.peek("a")), expected)
    check_fields([clone(view.claim())], expected)
