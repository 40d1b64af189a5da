"""Output of the commands stats, groups, peek and queues, as text and as JSON."""

from __future__ import annotations

import io
import re
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from rich.console import Console

import rqfast
from rqfast.cli.top.data import Snapshot, TopPoller
from rqfast.cli.top.screen import View, draw
from rqfast.verify.report import NodeState
from tests.cli.place import Place
from tests.support.cluster import Cluster, wait_until
from tests.support.command import call
from tests.support.devserver import DevServer
from tests.support.proxy import Proxy
from tests.support.views import Clock

RED = "\x1b[31mred"
SHOWN = "\\x1b[31mred"


@pytest.fixture
def filled(place: Place) -> Place:
    """A leased message, a paused group, and two delayed messages in a group whose name has a colour code."""
    with place.open() as transport:
        transport.publish("a", {"n": 1}, 2)
        transport.publish(RED, {"text": "\u009b1m[bold]\n"}, delay=600, headers={"trace": "7"})
        transport.publish(RED, 2, delay=600, rank=3)
        assert transport.claim("me", 600) is not None
        transport.pause("held")
    return place


def test_stats(filled: Place) -> None:
    shown = dict(line.split(maxsplit=1) for line in call("stats", *filled.options).ok.lines)
    assert shown["messages"] == "3 in 3 groups"
    assert shown["delayed"] == "2" and shown["ready"] == "0" and shown["paused"] == "1 group"
    assert shown["running"].startswith("1, oldest ")
    assert shown["waiting"] == "0"
    (found,) = call("stats", *filled.options, "--json").ok.json
    assert found.keys() == rqfast.Stats.__dataclass_fields__.keys()
    assert (found["messages"], found["running"], found["oldest_ready_age"]) == (3, 1, None)
    with filled.open() as transport:
        transport.pause()
    assert "paused       the whole queue" in call("stats", *filled.options).ok.lines


def test_the_lines_of_stats_add_up(place: Place) -> None:
    with place.open() as transport:
        transport.publish_many((f"g{n % 3}", n) for n in range(12))
        transport.publish("later", 1, delay=600)
        transport.pause("g1")
        assert transport.claim("me", 600) is not None
    rows = {line[:13].rstrip(): line[13:] for line in call("stats", *place.options).ok.lines}
    assert rows["waiting"] == "10 behind another message, or paused"
    parts = [rows[name].split()[0].rstrip(",") for name in ("ready", "running", "retrying", "delayed", "waiting")]
    assert list(map(int, parts)) == [1, 1, 0, 1, 10] and rows["messages"] == "13 in 4 groups"


def test_only_one_message_of_a_run_counts_as_running(place: Place) -> None:
    with place.open() as transport:
        transport.publish_many((f"g{n % 2}", n) for n in range(20))
        assert len(transport.claim_run("me", 600, limit=9)) == 9
        assert transport.claim("me", 600) is not None
    (found,) = call("stats", *place.options, "--json").ok.json
    assert (found["messages"], found["running"], found["ready"]) == (20, 2, 0)


def test_groups(filled: Place) -> None:
    ran = call("groups", *filled.options, "--order", "depth").ok
    assert ran.out.isprintable() or set(ran.out) - set(map(chr, range(32, 127))) == {"\n"}
    head, *rows = [line.split() for line in ran.lines]
    assert head[:3] == ["group", "state", "depth"]
    assert [row[:3] for row in rows] == [[SHOWN, "delayed", "2"], ["a", "running", "1"], ["held", "paused", "0"]]
    assert re.search(r" until [0-9: -]+ by me$", ran.lines[2])
    assert ran.lines[3].endswith(" until resumed")
    assert call("groups", *filled.options, "--state", "retrying").ok.out == "No retrying groups.\n"
    limited = call("groups", *filled.options, "--json", "--limit", "2").ok.json
    assert [group["group_id"] for group in limited] == ["a", RED]
    assert limited[0].keys() == rqfast.GroupInfo.__dataclass_fields__.keys()
    assert call("groups", *filled.options, "--limit", "1").ok.lines[-1] == "Showing the first 1. Use --limit for more."
    assert call("groups", *filled.options, "--order", "colour").status == 2


def test_a_paused_group_shows_what_still_runs(filled: Place) -> None:
    with filled.open() as transport:
        transport.pause("a")
        (line,) = [line for line in call("groups", *filled.options).ok.lines if line.startswith("a ")]
        assert re.search(r"^a +paused, running .* until [0-9: -]+ by me$", line)
        poller = TopPoller(transport, filled.url, filled.name, 1.0)
        assert re.search(r"paused, running .* by me\b", refreshed(poller))
        assert "paused, running" in shown(poller.data, poller.now(), width=40)


def test_peek_shows_payloads_only_when_asked(filled: Place) -> None:
    plain = call("peek", RED, *filled.options).ok
    assert [line.split()[1:3] for line in plain.lines[1:]] == [["0", "0"], ["0", "3"]]
    assert "bold" not in plain.out
    shown = call("peek", RED, *filled.options, "--payload").ok
    assert shown.lines[1].endswith('{"text":"\\x9b1m[bold]\\n"}')
    first, second = call("peek", RED, *filled.options, "--json").ok.json
    assert (first["header_names"], first["bytes"], second["rank"]) == (["trace"], 23, 3)
    assert "raw" not in first
    machine = call("peek", RED, *filled.options, "--json", "--payload", "--limit", "1").ok
    assert "\x9b" not in machine.out and machine.json[0]["raw"] == '{"text":"\u009b1m[bold]\\n"}'
    assert call("peek", "nobody\n", *filled.options).ok.out == "Group nobody\\n has no messages.\n"


def test_finished_steps(place: Place) -> None:
    with place.open() as queue:
        queue.publish("a", 1, key="k")
        lease = queue.claim("w")
        assert lease is not None
        assert "finished steps" not in call("peek", "a", *place.options).ok.out
        queue.save_step(lease, "charge", "ch_1")
        queue.save_step(lease, "ship", "p_1")
    for command in (("peek", "a"), ("find", "k")):
        shown = call(*command, *place.options).ok.out
        assert "finished steps" in shown and "charge, ship" in shown
        [message] = call(*command, *place.options, "--json").ok.json
        assert list(message["steps"]) == ["charge", "ship"] and "result" not in message["steps"]["ship"]
        [message] = call(*command, *place.options, "--json", "--payload").ok.json
        assert message["steps"]["ship"]["result"] == "p_1"


def test_queues(filled: Place) -> None:
    rows = {line.split()[0]: line.split()[1:] for line in call("queues", "--url", filled.url).ok.lines}
    assert rows["queue"][:2] == ["messages", "groups"]
    assert rows[filled.name][:4] == ["3", "3", "0", "1"]
    found = {one["queue"]: one for one in call("queues", "--url", filled.url, "--json").ok.json}
    assert found[filled.name]["messages"] == 3


def test_top_for_programs(filled: Place) -> None:
    first, second = call("top", *filled.options, "--json", "--times", "2", "--every", "0.1").ok.json
    assert (first["messages"], first["published_a_second"], first["error"]) == (3, None, None)
    assert (second["published_a_second"], second["done_a_second"]) == (0, 0)
    assert [node["leads"] for node in first["nodes"]] == ([True] if filled.url.startswith("http") else [])


@pytest.mark.slow
def test_top_tells_of_what_it_cannot_understand_and_goes_on() -> None:
    with DevServer() as server:
        address = urlsplit(server.url)
        with Proxy(address.hostname or "", address.port or 0) as proxy:
            rqfast.connect(proxy.url).close()
            proxy.answer(200, b'{"x":1}', lambda exchange: exchange.path.startswith("/nodes?ver=2&nonvoters"))
            first, second = call("top", "--url", proxy.url, "--json", "--times", "2", "--every", "0.1").ok.json
    assert "unexpected answer to /nodes" in first["error"] and second["error"] is None


def test_a_look_that_fails_in_any_way_is_trouble(filled: Place) -> None:
    with filled.open() as transport:
        poller = TopPoller(transport, filled.url, filled.name, 1.0)
        poller.order = ["oldest"]  # type: ignore[assignment]
        poller.poll()
        assert poller.data.error
        poller.order = "oldest"
        poller.poll()
        assert not poller.data.error and poller.data.stats is not None


def shown(seen: Snapshot, now: float, width: int = 100) -> str:
    """Return the screen of `rqfast top` at that time."""
    console = Console(width=width, height=30, record=True, file=io.StringIO())
    console.print(draw(seen, View("queue q on http://a:1"), width, 30, now))
    return console.export_text()


def refreshed(poller: TopPoller) -> str:
    """Update the data of `rqfast top` and return its screen."""
    poller.poll()
    return shown(poller.data, poller.now())


def test_a_loop_of_claims_is_not_reported_as_missing(place: Place) -> None:
    with place.open() as queue:
        queue.publish_many([("a", 1), ("b", 2)])
        queue.claim("loop", 600)
    for command in ("stats", "workers"):
        text = call(command, *place.options).ok.out
        assert "no worker serves" not in text.lower() and "that call claim themselves" in text


def test_top_warns_only_if_it_sees_no_work(tmp_path: Path) -> None:
    clock, url, warning = Clock(), str(tmp_path / "q.db"), "no worker"
    with rqfast.connect(url, clock=clock) as queue:
        queue.publish_many((f"g{n}", n) for n in range(5))
        poller = TopPoller(queue, url, None, 1.0, now=clock)
        assert warning not in refreshed(poller)
        clock.advance(60)
        assert warning in refreshed(poller)
        queue.ack(queue.claim())  # No update sees this lease.
        assert warning not in refreshed(poller)
        clock.advance(60)
        assert warning in refreshed(poller)
        lease = queue.claim("loop", 600)
        assert warning not in refreshed(poller)
        queue.nack(lease)
        clock.advance(1)
        assert warning not in refreshed(poller)


def test_top_tells_how_old_its_figures_are(filled: Place) -> None:
    now = 1000.0
    with filled.open() as transport:
        poller = TopPoller(transport, filled.url, filled.name, 1.0, now=lambda: now)
        poller.poll()
        poller.data.nodes = [
            NodeState("1", "http://a:1", leads=True, applied=77),
            NodeState("2", "http://a:2", applied=77),
        ]
        fresh = shown(poller.data, 1002.0)
        assert "every 1 s" in fresh and "as of" not in fresh
        assert "leader" in fresh and "follower" in fresh and "unknown" not in fresh
        # The next poll has started but does not finish.
        hung = shown(poller.data, 1014.0)
        assert "as of 14 s ago, every 1 s" in hung and hung.count("unknown") == 2
        assert "leader" not in hung and "follower" not in hung and "77" not in hung
        # The poll fails.
        now = 1001.0
        poller.order = ["oldest"]  # type: ignore[assignment]
        poller.poll()
        failed = shown(poller.data, 1001.5)
        assert "no answer for 1.5 s: " in failed and failed.count("unknown") == 2 and "leader" not in failed
        poller.order = "oldest"
        poller.poll()
        assert "as of" not in shown(poller.data, 1002.0)


@pytest.mark.slow
def test_top_shows_figures_though_the_nodes_do_not_tell_of_themselves() -> None:
    with DevServer() as server:
        address = urlsplit(server.url)
        with Proxy(address.hostname or "", address.port or 0) as proxy, rqfast.connect(proxy.url) as transport:
            poller = TopPoller(transport, proxy.url, None, 0.1)
            poller.poll()
            assert (poller.data.error, poller.data.nodes_error) == ("", "") and "leader" in shown(
                poller.data, poller.data.at
            )
            transport.publish("g", 1)
            proxy.stall(lambda exchange: exchange.path.startswith("/nodes?ver=2&nonvoters"))
            poller.poll()
            stats = poller.data.stats
            assert stats is not None and stats.messages == 1 and not poller.data.error
            screen = shown(poller.data, poller.data.at)
            assert "nodes: " in screen and "unknown" in screen and "leader" not in screen
            assert poller.data.every > 0.1
            poller.poll()
            assert "leader" in shown(poller.data, poller.data.at)


@pytest.mark.steady_clock
@pytest.mark.cluster
def test_top_shows_the_address_and_the_answer_of_each_node() -> None:
    with Cluster(3) as cluster, rqfast.connect(cluster.url, timeout=2) as transport:
        poller = TopPoller(transport, cluster.url, None, 1.0)
        poller.poll()
        survivor, (first, second) = cluster.leader(), cluster.followers()
        first.kill()
        # The leader reports a node that it has lost without its address.
        wait_until("the leader to notice", lambda: ": down (" in refreshed(poller))
        assert f" {first.url}: down (" in refreshed(poller)
        second.kill()
        screen = refreshed(poller)
    assert "no answer for " in screen and "unknown" not in screen
    for node in cluster.nodes:
        (line,) = [line for line in screen.partition("\nnode ")[2].splitlines() if node.url in line]
        assert ("no leader" if node is survivor else "connection refused") in line


def test_a_database_without_queues(folder: Path) -> None:
    (folder / "empty.db").touch()
    assert call("queues", "--url", "empty.db").ok.out == "This database has no queues.\n"
    none = call("stats", "--url", "empty.db", "--queue", "night")
    assert none.status == 1
    assert none.err == "rqfast: queue 'night' does not exist; this database has no queues; check --url and --queue\n"


@pytest.mark.parametrize(
    "arguments",
    [
        ("stats",), ("groups",), ("peek", "g"), ("top", "--json"), ("pause",), ("resume", "g"), ("release", "g"),
        ("delete", "1"), ("purge", "g", "--yes"), ("dead", "list"), ("dead", "show", "1"), ("dead", "redrive", "--all"),
        ("dead", "drop", "1", "--yes"), ("publish", "g", "1"), ("schema", "check"), ("verify",),
    ],
    ids=" ".join,
)  # fmt: skip
def test_a_queue_that_is_not_there_is_never_made(arguments: tuple[str, ...], folder: Path) -> None:
    with rqfast.connect("q.db", queue="orders"):
        pass
    no_file = call(*arguments, "--url", "nowhere.db")
    assert no_file.status == (2 if arguments == ("verify",) else 1) and no_file.out == ""
    assert "nowhere.db" in no_file.err and no_file.err.count("\n") == 1
    assert not (folder / "nowhere.db").exists()
    for queue, name in (("", "the default queue"), ("other", "queue 'other'")):
        missing = call(*arguments, "--url", "q.db", "--queue", queue)
        assert missing.status == no_file.status and missing.out == ""
        assert f"{name} is not in this database; queues that are: orders" in missing.err
        assert missing.err.count("\n") == 1
    assert call("queues", "--url", "q.db", "--json").ok.json[0]["queue"] == "orders"


def test_the_url_may_be_in_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    none = call("stats")
    assert (none.status, none.err) == (
        1, "rqfast: no database given: use --url or set RQFAST_URL\n",
    )  # fmt: skip
    with rqfast.connect("q.db") as transport:
        transport.publish("g", 1)
    monkeypatch.setenv("RQFAST_URL", "q.db")
    assert call("stats", "--json").ok.json[0]["messages"] == 1
    assert call("stats", "--url", "other.db").status == 1


def test_the_only_queue_needs_no_name(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RQFAST_URL", "q.db")
    with rqfast.connect("q.db", queue="orders") as transport:
        transport.publish("g", 1)
    assert call("stats", "--json").ok.json[0]["messages"] == 1
    assert call("pause").ok.out == "Paused queue orders. To resume: `rqfast resume --queue orders`\n"
    assert call("top", "--json", "--times", "1").ok.json[0]["queue_paused"]
    rqfast.connect("q.db", queue="mails").close()
    several = call("stats")
    assert several.status == 1 and "the default queue is not in this database; queues that are: " in several.err
    monkeypatch.setenv("RQFAST_QUEUE", "orders")
    assert call("stats", "--json").ok.json[0]["messages"] == 1
    assert call("stats", "--json", "--queue", "mails").ok.json[0]["messages"] == 0


def test_a_queue_in_memory_is_refused() -> None:
    ran = call("stats", "--url", ":memory:")
    assert ran.status == 1 and "cannot be used here" in ran.err


def test_a_message_that_is_not_found_may_have_been_handled(place: Place) -> None:
    with place.open() as transport:
        transport.publish("a", 1, key="old")
        transport.ack(transport.claim())
        assert "or handled. The history is off" in call("find", "old", *place.options).out
        transport.keep_history(60)
        assert "or handled before the history begins" in call("find", "old", *place.options).out


def test_limits(place: Place) -> None:
    assert call("limits", *place.options).out == "No limits.\n"
    assert call("limits", "set", "a", "--running", "1", "--rate", "5/60", *place.options).ok.out == (
        "Set the limit of a*.\n"
    )
    with place.open() as transport:
        transport.publish_many([("a1", 1), ("a2", 2)])
        assert len(transport.claim_many(limit=9)) == 1
    [limit] = call("limits", "--json", *place.options).ok.json
    assert (limit["prefix"], limit["running"], limit["running_now"], limit["waiting"]) == ("a", 1, 1, 1)
    assert "1 of 5 in 1 min" in call("limits", *place.options).out
    assert call("limits", "remove", "a", *place.options).ok.out == "Removed the limit of a*.\n"
    assert "has no limit for 'a'" in call("limits", "remove", "a", *place.options).err
    for wrong in (("set",), ("set", "a"), ("remove", "a", "--running", "1"), ("set", "a", "--rate", "5")):
        assert call("limits", *wrong, *place.options).status == 2
