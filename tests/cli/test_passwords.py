"""No error repeats the password of an argument that is out of place."""

import sys

import pytest

import rqfast
from tests.support.command import call, commands
from tests.support.ports import NOWHERE

HOST = NOWHERE.removeprefix("http://")
# Each part of a password has this word.
WORD = "s3cret"
URL = f"http://app:{WORD}@{HOST}"
ODD = [
    "'",
    '"',
    "'\"",
    "\\",
    " ",
    "  ",
    "\n",
    "\t",
    "\x1b",
    "\udcff",
    "ä",
    "@",
    ":",
    "/",
    "//",
    "://",
    "=",
    ",",
    "%40",
    "#",
]
URLS = [
    URL,
    *(f"http://app:{WORD}{odd}{WORD}@{HOST}" for odd in ODD),
    *(f"app:{odd}{WORD}{odd}{WORD}{odd}@{HOST}" for odd in ODD),
    f"http://:{WORD}@{HOST}",
    f"http://ann@shop.example:{WORD}@{HOST}",
    f"http://shop\\ann:{WORD}@{HOST}",
    f"http:/app:{WORD}@{HOST}",
    f"postgresql://app:{WORD}@{HOST}/shop",
    f"http://app:{WORD}",
    f"http://app:{WORD}\\ {WORD}",
    f"{HOST}?password={WORD}",
]
MISTAKES = [
    ["{}"],
    ["dead", "{}"],
    ["stats", "{}"],
    ["stats", "{}", "{}"],
    ["stats", "--", "{}"],
    ["stats", "--ur={}"],
    ["stats", "--url{}"],
    ["stats", "-x{}"],
    ["stats", "--json={}"],
    ["-u{}", "stats"],
    ["--url", "{}", "stats"],
    ["stats", "--queue", "{}", "--queue", "{}2"],
    ["stats", "--url", "queue.db", "--queue", "{}"],
    ["groups", "--limit", "{}"],
    ["groups", "--state", "{}"],
    ["verify", "--wait={}"],
    ["delete", "{}"],
    ["work", "{}"],
    ["work", "{}", "--debug"],
    ["work", "json:{}"],
    ["publish", "--url", "queue.db", "--file", "{}"],
    ["publish", "--url", "queue.db", "--file", "{}", "--debug"],
    ["publish", "--url", "queue.db", "g", "1", "--header", "{}"],
    ["publish", "--url", "queue.db", "g", "1", "--header", "{}=1", "--header", "{}=2"],
    ["restore", "{}", "--url", "queue.db", "--yes"],
    ["limits", "--url", "queue.db", "--rate", "{}"],
]


@pytest.fixture(autouse=True)
def queue_file(folder, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    rqfast.connect("queue.db").close()


@pytest.mark.slow
@pytest.mark.parametrize("mistake", MISTAKES, ids=" ".join)
def test_a_url_in_the_wrong_place(mistake):
    for url in URLS:
        ran = call(*(word.replace("{}", url) for word in mistake))
        assert WORD not in ran.out + ran.err, (url, ran)
        assert ran.status != 0 or "--header" in mistake


@pytest.mark.slow
@pytest.mark.parametrize("name", commands())
def test_each_command_and_each_option_with_a_type(name):
    attempts = [[URL] * 4]
    for parameter in commands()[name].params:
        if parameter.param_type_name == "option" and not parameter.is_flag and "--url" not in parameter.opts:
            # The extra arguments keep most commands from running if the value is valid.
            attempts.append([parameter.opts[0], URL, *"1234"])
    for arguments in attempts:
        ran = call(*name.split(), *arguments)
        assert ran.status != 0 and WORD not in ran.out + ran.err, (arguments, ran)


@pytest.mark.parametrize("name", commands())
def test_help_does_not_show_the_variable(name, monkeypatch):
    monkeypatch.setenv("RQFAST_URL", URL)
    assert WORD not in call(*name.split(), "--help").ok.out


def test_a_url_in_the_wrong_variable(monkeypatch):
    monkeypatch.setenv("RQFAST_QUEUE", URL)
    ran = call("stats", "--url", "queue.db")
    assert ran.status == 1 and WORD not in ran.err


def test_the_rest_of_the_error_stays_also_on_a_narrow_terminal(monkeypatch):
    monkeypatch.setenv("COLUMNS", "20")
    # This password is also a word of the error.
    ran = call("stats", f"http://app:extra@{HOST}", on_terminal=True)
    assert ran.status == 2 and "unexpected extra argument" in ran.err and f"(http://app:***@{HOST})" in ran.err


@pytest.mark.parametrize(
    "word",
    [NOWHERE, f"{NOWHERE},{HOST}/", "http://[::1]:4001", "sqlite:///a@b.db", "ann@shop", "C:\\a@b"],
    ids=lambda word: word.replace(HOST, "HOST"),
)
def test_an_argument_without_a_password_is_shown_whole(word):
    assert f"({word})" in call("stats", word).err


@pytest.mark.parametrize(
    "payload", ['{"to":"ann@shop.example"}', '{"link":"http://shop.example","to":"ann@shop.example"}', "[:-@]"]
)
def test_a_payload_with_an_at_sign_hides_nothing_else(payload):
    assert NOWHERE in call("stats", payload, NOWHERE).err


@pytest.mark.parametrize("arguments", [["--verbosity", URL], [f"--no-color={URL}"], [URL]])
def test_the_command_of_django(arguments, monkeypatch, capsys):
    pytest.importorskip("django")
    from rqfast.adapters.django.management.commands.rqfast_worker import Command

    monkeypatch.setattr(sys, "argv", ["manage.py", "rqfast_worker", *arguments])
    with pytest.raises(SystemExit, match="2"):
        Command().run_from_argv(sys.argv)
    errors = capsys.readouterr().err
    assert "app:***@" in errors and WORD not in errors
