"""Output and exit status of the command `rqfast`."""

from __future__ import annotations

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import pytest

import rqfast
from rqfast.cli.commands import NAMES
from rqfast.cli.common.console import redact_url
from rqfast.cli.common.exit_codes import epilog
from tests.security.strangers import Answer, Stranger
from tests.support.command import COMMAND, SECONDS, call, commands, environment
from tests.support.ports import NOWHERE

SMALL = 200


@pytest.fixture
def rows(tmp_path: Path) -> str:
    """A small file with 200 rows in 10 groups. One group has a colour code in its name."""
    path = tmp_path / "rows.jsonl"
    names = ["\x1b[31mred", *(f"[b]g{n}" for n in range(9))]
    path.write_text("".join(json.dumps({"k": names[n % 10], "n": n}) + "\n" for n in range(SMALL)))
    return str(path)


def test_version() -> None:
    assert call("--version").ok.out == f"rqfast {rqfast.__version__}\n"


def test_help_names_each_command_once() -> None:
    shown = call("--help").ok.lines
    for name in NAMES:
        assert len([line for line in shown if line.startswith(f"  {name} ")]) == 1, name
    plain = call()
    assert (plain.status, plain.err) == (2, "") and plain.lines == shown


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["sing"], "rqfast: No such command 'sing'; see rqfast --help"),
        (["stat"], "rqfast: No such command 'stat'"),
        (["groups", "--state", "x"], "rqfast groups: Invalid value for '--state': 'x' is not one of 'ready', "),
        (["stats", "--sing"], "rqfast stats: No such option: --sing"),
        (["peek"], "rqfast peek: Missing argument 'GROUP'; see rqfast peek --help"),
        (
            ["demo", "--workers", "1"],
            "rqfast demo: Invalid value for '--workers': ",
        ),
        (["dead", "show", "x"], "rqfast dead show: Invalid value for 'ID': must be a whole number; see rqfast dead "),
        (["top"], "rqfast top: top needs a terminal; use --json, or `rqfast stats` for a single look"),
    ],
)
def test_a_usage_error_is_one_line_and_exit_code_2(arguments: list[str], told: str) -> None:
    ran = call(*arguments)
    assert (ran.status, ran.out) == (2, "")
    assert ran.err.startswith(told) and ran.err.count("\n") == 1 and "?;" not in ran.err


def test_each_command_has_the_common_options_and_names_its_special_exit_codes() -> None:
    for name, command in commands().items():
        shown = call(*name.split(), "--help").ok.out
        assert f"Usage: rqfast {name} " in shown
        words = " ".join(shown.split())
        assert words.endswith(epilog(name) or ""), name
        options = {option for parameter in command.params for option in parameter.opts}
        assert "--debug" in options, name
        assert ("--json" in options) == (name not in ("demo", "dev", "soak", "web")), name
        assert ("--url" in options) == (name != "dev"), name


def test_the_help_of_publish_lists_each_option_once_in_a_short_section():
    shown = call("publish", "--help").ok.out
    sections = {
        heading: re.findall(r"^  (?:-\w, )?(--[\w-]+)", text, re.MULTILINE)
        for heading, text in re.findall(r"^(\w.*):\n((?:  .*\n)+)", shown, re.MULTILINE)
    }
    options = [one.opts[0] for one in commands()["publish"].params if one.param_type_name == "option"]
    assert sorted(name for names in sections.values() for name in names) == sorted([*options, "--help"])
    assert sections["Other options"] == ["--json", "--debug", "--help"]
    assert sections["Database"] == ["--url", "--queue", "--create"] and sections["Arguments"] == []
    assert max(map(len, sections.values())) <= 8


@pytest.mark.slow
def test_no_node_is_3(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("rqfast.cli.common.database.CONNECT_RETRIES", 2)
    ran = call("stats", "--url", NOWHERE.replace("//", "//user:secret@"))
    assert (ran.status, ran.out) == (3, ""), ran
    assert "(connection refused)" in ran.err and "ssl:" not in ran.err
    assert "no leader answered" in ran.err and ran.err.count("\n") == 1 and "secret" not in ran.err


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="of a shell of its own")
@pytest.mark.parametrize("arguments", ["groups", "dead list --json"])
def test_a_pipe_that_is_closed_is_no_fault(arguments: str, tmp_path: Path) -> None:
    with rqfast.connect("q.db") as transport:
        transport.publish_many((f"{'g' * 500}{n}", n) for n in range(600))
        transport.dead_letter_many(transport.claim_many(limit=300), "r" * 500)
    command = f"{shlex.join(COMMAND)} {arguments} --url q.db --limit 9999 | head -n 1; echo ${{PIPESTATUS[0]}}"
    done = subprocess.run(
        ["bash", "-c", command], env=environment(tmp_path), capture_output=True, text=True, timeout=SECONDS
    )
    assert done.stderr == ""
    assert done.stdout.splitlines()[1:] == ["141"]


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="needs a POSIX shell")
@pytest.mark.parametrize("closed", [">&-", "2>&-", ">&- 2>&-"])
def test_the_exit_code_is_true_without_stdout_or_stderr(closed: str, tmp_path: Path) -> None:
    def run(arguments: str) -> tuple[int, bool]:
        command = ["bash", "-c", f"{shlex.join(COMMAND)} {arguments} {closed}"]
        done = subprocess.run(command, env=environment(tmp_path), capture_output=True, text=True, timeout=SECONDS)
        return done.returncode, "Traceback" in done.stderr

    assert run("publish --url q.db --create g 1") == (0, False)
    assert run("publish --url q.db --no-such-option") == (2, False)
    with rqfast.connect("q.db") as transport:
        assert [message.event for message in transport.peek("g")] == [1]


def test_completion(monkeypatch: pytest.MonkeyPatch) -> None:
    for line, wanted in (("rqfast pur", "purge"), ("rqfast groups --ord", "--order"), ("rqfast dead re", "redrive")):
        for name, value in {"_RQFAST_COMPLETE": "complete_bash", "COMP_WORDS": line, "COMP_CWORD": ""}.items():
            monkeypatch.setenv(name, value or str(len(line.split()) - 1))
        monkeypatch.setattr(sys, "argv", ["rqfast"])
        assert call().out.split() == [wanted]
    # The script of --show-completion. That option detects the running shell, and here there is none.
    for shell in ("bash", "zsh", "fish"):
        monkeypatch.setenv("_RQFAST_COMPLETE", f"source_{shell}")
        assert "rqfast" in call().ok.out
    monkeypatch.delenv("_RQFAST_COMPLETE")
    assert "--install-completion" in call("--help").out


@pytest.mark.slow
def test_without_the_extra_one_line_says_how_to_get_it(tmp_path: Path) -> None:
    code = """
import sys, rqfast.cli
for missing in ("rich", "typer"):
    sys.modules[missing] = None
    print(rqfast.cli.main())
"""
    done = subprocess.run(
        [sys.executable, "-c", code], env=environment(tmp_path), capture_output=True, text=True, timeout=SECONDS
    )
    assert (done.returncode, done.stdout) == (0, "2\n2\n")
    advice = 'add the extra rqfast[cli] with: pip install "rich>=13.8,<16" "typer>=0.26.1,<1"'
    assert done.stderr == f"rqfast: the command line needs typer and rich; {advice}\n" * 2


@pytest.mark.slow
@pytest.mark.parametrize("arguments", [["--version"], ["no-such-command"]])
def test_the_package_runs_as_the_command(tmp_path: Path, arguments: list[str]) -> None:
    line, expected = [sys.executable, "-m", "rqfast", *arguments], call(*arguments)
    done = subprocess.run(line, env=environment(tmp_path), capture_output=True, text=True, timeout=SECONDS)
    assert (done.returncode, done.stdout, done.stderr) == (expected.status, expected.out, expected.err)


@pytest.mark.slow
def test_the_library_does_not_import_the_command_line() -> None:
    code = (
        "import sys, rqfast; sys.exit('typer' in sys.modules or 'rich' in sys.modules or 'rqfast.cli' in sys.modules)"
    )
    source = str(Path(rqfast.__file__).parent.parent)
    done = subprocess.run([sys.executable, "-c", code], env=os.environ | {"PYTHONPATH": source}, timeout=SECONDS)
    assert done.returncode == 0


@pytest.fixture
def temporary(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder for temporary files."""
    folder = tmp_path / "tmp"
    folder.mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(folder))
    return folder


@pytest.mark.slow
def test_the_demo_shows_bars_on_a_terminal_and_cleans_up(temporary: Path, rows: str) -> None:
    shown = call("demo", "--file", rows, "--group-field", "k", "--workers", "2", on_terminal=True).ok.out
    assert f"{SMALL} published, {SMALL} acknowledged, 1 killed" in shown and "\x1b[2K" in shown and "Passed in" in shown
    assert "\x1b[31mred" not in shown
    assert "in a temporary SQLite file" in " ".join(shown.split())
    assert list(temporary.iterdir()) == []


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (["--file", "nowhere.jsonl"], "nowhere.jsonl"),
        (["--group-field", "sing"], "no group in field 'sing'; the fields are date, delay, distance, origin"),
        (["--url", "ftp://x"], "unsupported URL scheme ftp://; use http://, https:// or a file"),
        (["--queue", "Not A Name"], "got 'Not A Name'"),
        (["--url", "q.db", "--queue", "mine"], "queue 'mine' already exists"),
    ],
)
def test_an_error_is_one_line_on_stderr(temporary: Path, arguments: list[str], told: str) -> None:
    rqfast.connect("q.db", queue="mine").close()
    ran = call("demo", *arguments)
    assert ran.status == 1
    assert ran.err.startswith("rqfast: ") and told in ran.err and ran.err.count("\n") == 1
    assert list(temporary.iterdir()) == []


def test_no_answer_of_a_node_colours_a_terminal_with_debug_either() -> None:
    with Stranger(lambda path: Answer(401, b"\x1b[31mred")) as node:
        shown = call("--debug", "stats", "--url", node.url).err
    assert "Traceback" in shown and "\\x1b[31mred" in shown and "\x1b" not in shown


def test_debug_shows_the_traceback_before_and_after_the_command() -> None:
    for arguments in (["--debug", "stats", "--url", "ftp://x"], ["stats", "--url", "ftp://x", "--debug"]):
        ran = call(*arguments)
        assert ran.status == 1
        assert ran.err.startswith("Traceback") and "ConfigError" in ran.err
        assert ran.err.splitlines()[-1].startswith("rqfast: ")


def test_a_password_in_the_url_is_not_shown() -> None:
    assert redact_url("http://u:p@h:4001,g:4001") == "http://h:4001,g:4001"
    assert redact_url("http://u:p@ss@h:4001") == "http://h:4001"
    assert redact_url("http://u:p/w@h:4001") == "http://h:4001"
    assert redact_url("queue@home.db") == "queue@home.db"
    assert redact_url("sqlite:///queue@home.db") == "sqlite:///queue@home.db"


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="sends SIGINT")
@pytest.mark.parametrize("when", ["Publishing 20,000", "Draining"])
def test_ctrl_c_stops_the_workers_and_cleans_up(tmp_path: Path, when: str, rows: str) -> None:
    few = ["--file", rows, "--group-field", "k", "--workers", "2"]
    process = subprocess.Popen(
        [*COMMAND, "demo", *(few if when == "Draining" else [])],
        env=environment(tmp_path) | {"PYTHONUNBUFFERED": "1"},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        encoding="utf-8",
        start_new_session=True,
    )
    assert process.stdout is not None
    for line in process.stdout:
        if when in line:
            break
    os.killpg(process.pid, signal.SIGINT)  # Ctrl-C on a terminal also reaches the workers
    out, err = process.communicate(timeout=SECONDS)
    assert (process.returncode, err) == (130, "")
    assert out.splitlines()[-1] == "Interrupted. All processes were stopped."
    assert list((tmp_path / "tmp").iterdir()) == []
    end = time.monotonic() + SECONDS
    while group_runs(process.pid):  # multiprocessing's helper ends a little after its parent
        assert time.monotonic() < end, f"waited {SECONDS:g} s for the last process to end"
        time.sleep(0.02)


def group_runs(group: int) -> bool:
    """Return True if a process of this group still runs."""
    try:
        os.killpg(group, 0)
    except ProcessLookupError:
        return False
    return True


def test_a_soak_of_one_each_says_so(folder: Path) -> None:
    from rqfast.cli.soak import introduction
    from rqfast.soak.plan import Plan

    told = introduction(Plan("q.db", "soak", folder, publishers=1, workers=1, subscribers=1, groups=1))
    assert "1 publisher, 1 worker, 1 subscriber and 1 group in" in told
