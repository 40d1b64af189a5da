"""The commands show subscriptions and their pauses, also without a worker."""

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.command import call
from tests.support.reports import report, reporting
from tests.web.incident import dead_letter

BILLING = {"billing": {"prefix": "billing/"}}


@pytest.fixture
def queue(place):
    with place.open() as queue:
        yield queue


@pytest.fixture
def run(place):
    return lambda *words: call(*words, *place.options).ok


def listed(run, *fields):
    return {one["name"]: tuple(one[field] for field in fields) for one in run("subscriptions", "--json").json}


def test_each_kind_of_selection_is_counted_after_its_worker_has_stopped(place, queue, run):
    assert run("subscriptions").out == "No worker has reported a subscription.\n"
    others = {
        "all (every group)": {},
        "list": {"groups": ["a", "b", "it's", "d", "billing/1"]},
        "urgent": {"min_priority": 3},
        "only urgent": {"prefix": "a", "min_priority": 3},
        "idle": {"group": "billing/"},
    }
    report(place.url, queue, BILLING | others)
    dead_letter(queue, ["billing/9", "a"])
    queue.publish_many([("billing/1", 1), ("billing/1", 2), ("billing/2", 3, 3), ("billing0", 4), ("ab", 5, 4)])
    assert listed(run, "workers", "groups", "backlog", "dead") == {
        "all (every group)": (0, 4, 5, 2),
        "billing": (0, 2, 3, 1),
        "idle": (0, 0, 0, 0),
        "list": (0, 1, 2, 1),
        "only urgent": (0, 1, 1, 1),
        "urgent": (0, 2, 2, 2),
    }
    assert run("subscriptions").lines[2].split()[:6] == ["billing", "no", "worker", "0", "2", "3"]
    assert queue.workers() == [] and queue.stats().workers == 0


@pytest.mark.slow
def test_priorities_among_many_groups(place, queue, run):
    report(place.url, queue, {"urgent": {"prefix": "g", "min_priority": 3}})
    queue.publish_many((f"g{n}", n, n % 5) for n in range(50_000))
    queue.publish_many([("g4", 1, 4), ("h", 1, 4)])
    assert listed(run, "groups", "backlog") == {"urgent": (20_000, 20_001)}


def test_a_deploy_counts_both_selections_once_and_then_only_the_new_one(place, queue, run):
    queue.pause()
    queue.publish_many((group, 1) for group in ("billing/1", "billing/2", "new"))
    new = {"billing": {"groups": ["billing/1", "new"]}}
    with reporting(place.url, queue, new, name="new"), reporting(place.url, queue, new, name="twin"):
        with reporting(place.url, queue, BILLING, name="old"):
            assert listed(run, "workers", "backlog") == {"billing": (3, 3)}
        assert listed(run, "workers", "backlog") == {"billing": (2, 2)}
    assert "The whole queue is paused" in run("subscriptions").out


def test_an_inbox_has_no_numbers(place, queue, run):
    inbox = rqfast.Inbox.describe(place.name, id="id", fifo_group="g", locked_until="until", payload="body")
    rqfast.Database(queue).execute(f"CREATE TABLE {place.name}(id INTEGER PRIMARY KEY, g TEXT, until REAL, body TEXT)")
    report(place.url, queue, {"rows": {"source": inbox}} | BILLING)
    rqfast.Database(queue).execute(f"DROP TABLE {place.name}")
    queue.publish_many([("billing/1", 1), ("other", 1)])
    assert listed(run, "backlog") == {"billing": (1,), "rows": (None,)}


@pytest.mark.slow
@pytest.mark.parametrize("name", ["billing", "X'61'", "-7\n\u202e"])
def test_workers_obey_the_commands(place, queue, run, name):
    run("pause", "--subscription", name)
    queue.publish_many([("billing/1", 1), ("search", 1)])
    with reporting(place.url, queue, {name: {"prefix": "billing/"}, "search": {"group": "search"}}) as worker:
        wait_until(lambda: "the other subscription", lambda: not queue.peek("search"))
        assert listed(run, "paused", "backlog")[name] == (True, 1)
        assert run("resume", "--subscription", name).out.startswith("Resumed subscription")
        wait_until(lambda: "the message", lambda: not queue.stats().messages)
        worker.pause(name)
        assert listed(run, "paused")[name] == (True,)
        worker.resume(name)


def test_the_commands_name_a_pause(place, queue, run):
    report(place.url, queue, BILLING)
    queue.publish_many([("billing/1", 1), ("other", 1)])
    run("pause", "--subscription", "billing")
    resumes = ("resume", "resume billing/1", "resume billing/", "resume billing", "resume --subscription biling")
    for command in ("stats", "workers", "groups", "groups --state paused", *resumes):
        text = run(*command.split()).out
        assert "Subscription billing (groups 'billing/'..) is paused" in text and "Nothing to do" not in text, command
    assert run("resume", "other").out.startswith("Nothing to do")
    assert "no live worker" in run("resume", "--subscription", "billing").out
    assert "ubscription" not in run("stats").out


def test_a_pause_names_the_subscriptions_that_still_take_its_messages(place, queue, run):
    with reporting(place.url, queue, BILLING | {"audit": {}, "search": {"prefix": "search/"}}):
        lines = run("pause", "--subscription", "billing").lines
    run("resume", "--subscription", "billing")
    assert lines[1:] == ["Subscription 'audit' still serves some of its groups."]


def test_top_names_a_pause(place, queue, run):
    from rqfast.cli.top.data import TopPoller
    from rqfast.cli.top.screen import View, draw

    report(place.url, queue, BILLING)
    run("pause", "--subscription", "billing")
    poller = TopPoller(queue, place.url, place.name, 1)
    poller.poll()
    run("resume", "--subscription", "billing")
    assert "paused subscriptions: billing" in str(draw(poller.data, View(""), 80, 24, poller.now()).renderables[1])


def test_mistakes_are_named(place, queue, run):
    report(place.url, queue, BILLING)
    assert "Did you mean 'billing'?" in run("pause", "--subscription", "biling").out
    assert listed(run, "paused", "backlog") == {"biling": (True, None), "billing": (False, 0)}
    run("resume", "--subscription", "biling")
    for meant in ("billing", "billing/"):
        assert "--subscription billing" in run("pause", meant).out
    assert call("pause", "g", "--subscription", "billing", *place.options).status == 2
    assert "subscription must have 1 to" in call("pause", "--subscription", "", *place.options).err
    assert listed(run, "paused") == {"billing": (False,)} and not queue.stats().queue_paused


def test_the_groups_of_a_paused_subscription_are_paused(place, queue, run):
    report(place.url, queue, BILLING | {"audit": {"group": "billing/2"}})
    queue.publish_many([("billing/1", 1), ("billing/2", 1)])
    assert "ready for subscription 'audit', which has no live worker" in run("pause", "--subscription", "billing").out
    assert "1 group, 1 subscription" in run("stats").out
    assert [one["group_id"] for one in run("groups", "--state", "paused", "--json").json] == ["billing/1"]
    assert "itself was not paused" in run("resume", "billing/1").out
    run("resume", "--subscription", "billing")
