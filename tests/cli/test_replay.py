"""`rqfast replay`, and the filters of `history` and `groups` that find its messages."""

from __future__ import annotations

import signal
import subprocess
from datetime import UTC, datetime, timedelta, timezone

import pytest

import rqfast
from rqfast.devserver import DevServer
from tests.support.command import COMMAND, call, environment, rqfast_command
from tests.support.proxy import Proxy, contains
from tests.support.views import Clock

START = datetime.now(UTC).replace(microsecond=0) - timedelta(hours=30)


def hour(n):
    return f"{START + timedelta(hours=n):%Y-%m-%d %H:%M:%S}"


@pytest.fixture
def command(place):
    """Runs commands on a queue that has handled a message of each group 30, 20 and 10 hours ago."""
    clock = Clock(START.timestamp() + 0.5)
    assert call("queues", "drop", place.name, "--yes", "--url", place.url).ok
    with rqfast.connect(place.url, queue=place.name, clock=clock) as queue:
        queue.keep_history(timedelta(days=7))
        for n in range(3):
            queue.publish_many((group, n) for group in ("billing/7", "billing/8", "search/7"))
            queue.ack_many(queue.claim_many(limit=3))
            clock.advance(36_000)
    return lambda *words, **options: call(*words, *place.options, **options)


def groups_of(ran):
    return sorted(one["group_id"] for one in ran.ok.json)


def test_history_takes_a_prefix_and_a_period(command):
    in_tokyo = (START + timedelta(hours=10)).astimezone(timezone(timedelta(hours=9))).isoformat()
    for words, expected in [
        (["--prefix", "search/"], ["search/7"] * 3),
        (["--prefix", "billing/", "--since", hour(10), "--until", in_tokyo], ["billing/7", "billing/8"]),
        (["billing/7", "--since", "25h"], ["billing/7"] * 2),
        (["billing/7", "--until", f"{hour(9)} UTC"], ["billing/7"]),
        (["--prefix", "%"], []),
    ]:
        assert groups_of(command("history", "--json", *words)) == expected


def test_replay_shows_the_number_and_asks(command):
    words = ["replay", "--prefix", "billing/", "--since", hour(5), "--until", hour(25)]
    assert "use --yes" in command(*words).err
    refused = command(*words, stdin=b"n\n", on_terminal=True)
    assert refused.status == 1 and "Replay 4 messages of the groups with the prefix billing/" in refused.err
    assert groups_of(command("groups", "--json")) == []
    assert "Moved 4 messages" in command(*words, stdin=b"y\n", on_terminal=True).out
    assert command(*words).ok.out.startswith("Nothing to replay.")
    assert command("replay", "search/7", *words[3:], "--yes", "--json").ok.json[0]["replayed"] == 2
    assert groups_of(command("groups", "--json", "--prefix", "billing/")) == ["billing/7", "billing/8"]
    assert command("groups", "--prefix", "mail/").ok.lines == ["No groups with this prefix."]


def test_a_time_that_the_history_shows_includes_its_messages(command):
    period = ["--since", hour(10), "--until", hour(10), "--yes"]
    assert "use --prefix" in command("replay", "billing/", *period).out
    assert "no wildcard" in command("replay", "--prefix", "billing/*", *period).out
    assert command("replay", "--prefix", "billing/", *period).out.startswith("Moved 2 messages")


def give_up(event):
    return rqfast.Dead("no address")


def serve(place, **subscriptions):
    """Run a worker whose handlers give up each message."""
    worker = rqfast.Worker(place.url, queue=place.name)
    for name, options in subscriptions.items():
        worker.subscriber(name=name, **options)(give_up)
    worker.run(burst=True)


@pytest.mark.parametrize(
    ("options", "groups"),
    [
        ({"prefix": "billing/"}, ["billing/7", "billing/8"]),
        ({"groups": ["search/7", "a", "b", "billing/", "billing/7"]}, ["billing/7", "search/7"]),
        ({}, ["billing/7", "billing/8", "search/7"]),
        ({"min_priority": 1}, []),
    ],
)
def test_replay_takes_the_groups_of_a_subscription(command, place, options, groups):
    serve(place, bill=options)
    words = ["replay", "--since", hour(1), "--until", hour(25), "--yes", "--json", "--subscription"]
    wrong = command(*words, "bil")
    assert wrong.status == 2 and "Did you mean 'bill'?" in wrong.err
    assert command(*words, "bill").ok.json[0]["replayed"] == 2 * len(groups)
    assert groups_of(command("groups", "--json")) == groups


def test_replay_warns_of_a_subscription_with_the_same_groups(command, place, folder):
    serve(place, bill={"prefix": "billing/"}, large={"group": "billing/7"}, index={"prefix": "search/"})
    words = ["replay", "--subscription", "bill", "--since", hour(1), "--until", hour(25), "--yes"]
    errors = rqfast_command(folder, *words, *place.options).stderr
    assert "'large' shares some of these groups" in errors and "'index'" not in errors


def test_replay_counts_expired_messages(command, place):
    with rqfast.connect(place.url, queue=place.name, clock=Clock(START.timestamp() + 25 * 3600)) as queue:
        queue.publish_many([rqfast.Message("mail", 1, expires=60), ("mail", 2)])
        queue.ack_many(queue.claim_run(limit=2))
    words = ["replay", "mail", "--since", hour(1), "--until", hour(99)]
    ran = command(*words, stdin=b"y\n", on_terminal=True)
    assert "Replay 1 message of" in ran.err and "without 1 expired message?" in ran.err
    assert "Moved 1 message" in ran.out and "Left out 1 expired message." in ran.out
    assert command(*words).ok.lines == ["Nothing to replay. Left out 1 expired message."]
    assert command(*words, "--json").ok.json == [{"replayed": 0, "expired": 1, "queue": place.name}]


def test_find_and_history_show_where_a_dead_letter_went(command, place):
    assert command("publish", "mail", "1", "--key", "code").ok
    serve(place, mail={"group": "mail", "max_attempts": 1, "dead_letter": "failed"})
    assert "no address" in command("find", "code").out
    for words in (["find", "code"], ["history", "mail"]):
        assert "dead, moved to failed" in command(*words).out
        row = command(*words, "--json").ok.json[-1]
        assert (row["state"], row["reason"], row["moved_to"]) == ("dead", "no address", "failed")


@pytest.fixture
def dev_server():
    with DevServer() as server:
        yield server


@pytest.mark.slow
def test_after_ctrl_c_the_count_includes_the_step_in_flight(dev_server, folder):
    port = int(dev_server.url.rpartition(":")[2])
    with rqfast.connect(dev_server.url, queue="interrupted") as queue, Proxy("127.0.0.1", port) as proxy:
        queue.keep_history(3600)
        queue.publish_many((f"g{n}", n) for n in range(2500))
        while leases := queue.claim_many(limit=1000):
            queue.ack_many(leases)
        step = proxy.delay(0.2, contains("rest of a replay"))
        proxy.stall(step.match, delivered=False, count=None)  # The command cannot finish before the signal.
        words = ["replay", "--since", hour(0), "--until", hour(99), "--yes", "--url", proxy.url, "-q", "interrupted"]
        variables = environment(folder) | {"RQFAST_DISCOVER": "0"}
        with subprocess.Popen([*COMMAND, *words], env=variables, stderr=subprocess.PIPE, text=True) as process:
            first = proxy.wait_seen(step.match, timeout=60)[0]
            process.send_signal(signal.SIGINT)
            errors = process.communicate()[1]
        proxy.wait_for(lambda: first.status is not None, "the end of the step")
        assert f"interrupted; {2500 - queue.stats().messages:,} messages are left" in errors


def test_replay_warns_once_about_a_short_history_and_needs_one(command, place, folder):
    words = ["replay", "--since", hour(-1), "--until", hour(1), "--yes"]
    ran = rqfast_command(folder, *words, *place.options)
    assert ran.stdout.startswith("Moved 3 messages")
    assert ran.stderr.count(f"the history begins at {hour(0)} UTC") == 1
    assert command("history", "--keep", "off", "--yes").ok
    assert "keep_history" in command(*words).err


@pytest.mark.parametrize(
    ("words", "text"),
    [
        (["replay", "--since", "2027-01-01"], "--until"),
        # A repetition would mean another period.
        (["replay", "--since", "2h", "--until", "2027-01-01"], "--since must be a date and time"),
        (["replay", "--since", "2027-01-02", "--until", "2027-01-01"], "--since must be before --until"),
        (["replay", "a", "--prefix", "a", "--since", "2027-01-01", "--until", "2027-01-02"], "not both"),
        (["replay", "a", "--subscription", "a", "--since", "2027-01-01", "--until", "2027-01-02"], "not both"),
        (["replay", "--prefix", "", "--since", "2027-01-01", "--until", "2027-01-02"], "--prefix is empty"),
        (["history", "--since", "1798011200"], "or an age such as 2h"),
        (["history", "--until", "99999999w"], "--until must be"),
        (["history", "a", "--prefix", "a"], "not both"),
        (["history", "--keep", "off", "--prefix", "a"], "omit --prefix"),
    ],
)
def test_wrong_options_are_refused(folder, words, text):
    ran = call(*words, "--url", "q.db")
    assert ran.status == 2 and text in ran.err
