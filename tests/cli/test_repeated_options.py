"""A command refuses input that it would ignore. Only for a setting does the last value win."""

from __future__ import annotations

from pathlib import Path

import pytest

import rqfast
from tests.support.command import call, commands, rqfast_command

# Each option with a value belongs to one of these. See src/rqfast/cli/common/repeats.py.
ONE_VALUE = """
    --dedup-field --dedup-id --faults --file --group --group-field --group-prefix --id --key --key-field --like --prefix
    --queue --reject --release-leases-of --report --resume --since --state --subscription --table --until
"""
SETTINGS = """
    --after --backlog --batch --before --bulk-producers --bytes --clock-skew --delay --delimiter --drain --encoding
    --every --expires --fork-every --format --groups --host --if-waiting --keep --kill-every --limit --listen
    --log-level --metrics-port --minutes --need-faults --need-kills --need-lost-replies --need-messages
    --need-taken-over --need-unknown --order --port --priority --processes --publishers --rank --rate --running
    --seconds --seed --size --skip --subscribers --timeout --times --url --visibility --wait --workers
"""
LISTS = "--header --name"
# What a command needs before it checks for repeated options.
REQUIRED = {"replay": ("--since", "1", "--until", "1"), "hub": ("--listen", "unix:hub.sock")}
JOBS = """
import rqfast

worker = rqfast.Worker()
worker.subscriber(group="g")(lambda event: None)
jobs = rqfast.Inbox.describe("jobs", id="id", locked_until="locked_until", payload="payload")
"""


def fill(*queues: str | None) -> None:
    for name in queues:
        with rqfast.connect("q.db", queue=name) as queue:
            queue.publish("g", 1)


def messages() -> dict[str, int]:
    return {row["queue"]: row["messages"] for row in call("queues", "--url", "q.db", "--json").ok.json}


def test_each_option_takes_one_value_or_is_a_setting() -> None:
    options = [one for command in commands().values() for one in command.params if one.param_type_name == "option"]
    assert {one.opts[0] for one in options if one.multiple} == set(LISTS.split())
    single = {one.opts[0] for one in options if not one.multiple and not one.is_flag}
    assert single == {*ONE_VALUE.split(), *SETTINGS.split()}


def test_each_command_refuses_a_second_value_before_it_starts(folder: Path) -> None:
    for name, command in commands().items():
        arguments = ["1" for one in command.params if one.param_type_name == "argument" and one.required]
        for option in {one.opts[0] for one in command.params}.intersection(ONE_VALUE.split()):
            first, second = ("ready", "paused") if option == "--state" else ("1", "2")
            ran = call(*name.split(), *arguments, *REQUIRED.get(name, ()), option, first, f"{option}={second}")
            assert (ran.status, ran.out) == (2, ""), (name, option, ran)
            assert ran.err.startswith(f"rqfast {name}: {option} takes one value, got 2 different ones; pass only one")
    assert not list(folder.iterdir())


@pytest.mark.parametrize("second", [("--queue", "b"), ("-q", "b"), ("-qb",), ("-yqb",), ("--queue=",), ("-qb", "-qa")])
def test_purge_of_two_queues_deletes_nothing(second: tuple[str, ...]) -> None:
    fill(None, "a", "b")
    ran = call("purge", "--url", "q.db", "--queue", "a", "--all", "--yes", *second)
    assert ran.status == 2 and ran.err.endswith("pass only one, or run the command once for each\n")
    assert messages() == {"": 1, "a": 1, "b": 1}


def test_the_same_value_a_variable_and_an_argument_are_no_second_value(monkeypatch: pytest.MonkeyPatch) -> None:
    fill("a", "b")
    monkeypatch.setenv("RQFAST_QUEUE", "b")
    assert call("purge", "--url", "q.db", "--queue", "a", "-qa", "--all", "--yes").ok
    assert call("publish", "--url", "q.db", "-qb", "--key", "--queue=a", "--", "--queue=a", "1").ok
    assert messages() == {"a": 0, "b": 2}


def test_the_last_value_of_a_setting_or_a_position_wins() -> None:
    fill(None)
    settings = ("--url", "other.db", "-u", "q.db", "--skip", "1", "--skip", "2", "--rate", "1/m", "--rate", "1000")
    ran = call("publish", *settings, "--group-field", "g", "--json", stdin=b'{"g": "g"}\n' * 3)
    assert ran.status == 0 and messages() == {"": 2}
    assert call("dead", "list", "--url", "q.db", "--after", "1", "--after", "2", "--limit", "1", "--limit", "2").ok


@pytest.mark.parametrize(
    "line",
    [
        "publish g 1 --group-field a --group-field b",
        "limits set g --rate 10/s --rate 100/m",
        "hub --listen unix:hub.sock --group a --group b",
    ],
)
def test_a_second_run_is_not_suggested_where_it_does_not_help(line: str) -> None:
    ran = call(*line.split())
    assert ran.status == 2 and ran.err.endswith("got 2 different ones; pass only one\n")


def test_a_header_takes_one_value_and_errors_show_no_values() -> None:
    fill(None)
    publish = ("publish", "--url", "q.db", "g", "1")
    ran = call(*publish, "--header", "a\x1b=secret", "--header", "b=1", "--header", "a\x1b=secret=2")
    assert ran.status == 2 and "--header 'a\\x1b' takes one value" in ran.err and "secret" not in ran.err
    ran = call(*publish, "--key", "secret", "--key", "secret 2")
    assert ran.status == 2 and "secret" not in ran.err
    assert call(*publish, "--header", "a=1", "--header", "b=2", "--header", "a=1").ok
    with rqfast.connect("q.db") as queue:
        assert [dict(message.headers) for message in queue.peek("g")] == [{}, {"a": "1", "b": "2"}]


def test_a_limit_does_not_narrow_the_deletion_of_the_history() -> None:
    fill(None)
    assert call("history", "--url", "q.db", "--keep", "7d").ok
    ran = call("history", "--url", "q.db", "--keep", "off", "--limit", "100", "--yes")
    assert (ran.status, ran.err) == (2, "rqfast history: --keep applies to the whole queue; omit --limit\n")
    assert call("stats", "--url", "q.db", "--json").json[0]["history_seconds"]


def test_an_inbox_is_not_checked_in_place_of_another_table(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fill(None)
    (folder / "own_table.py").write_text(JOBS)
    monkeypatch.syspath_prepend(folder)
    check = ("inbox", "check", "own_table:jobs", "--url", "q.db")
    ran = call(*check, "--table", "old_jobs")
    assert ran.status == 2 and "has the table 'jobs'; omit --table" in ran.err
    assert call(*check, "--table", "Jobs") == call(*check)


@pytest.mark.slow
def test_processes_serve_the_default_queue_if_the_option_names_it(folder: Path) -> None:
    fill(None, "mails")
    (folder / "jobs.py").write_text(JOBS)
    options = ("--url", "q.db", "--queue", "", "--processes", "2", "--burst")
    ran = rqfast_command(folder, "work", "jobs:worker", *options, RQFAST_QUEUE="mails")
    assert ran.returncode == 0 and messages() == {"": 0, "mails": 1}, ran
