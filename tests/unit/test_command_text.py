"""The command keeps users' text as it is, whatever the system, the locale or the code page."""

import json
import os
import subprocess

import pytest

import rqfast
from tests.support.command import COMMAND, SECONDS, environment

NAME = "Łukasz 日本 🙂"
LOCALES = {
    "code page 1252": {"PYTHONIOENCODING": "cp1252"},
    "ASCII": {"PYTHONIOENCODING": "", "LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"},
}
# On other systems, this makes typer take its path for Windows.
AS_ON_WINDOWS = """
import ntpath, os, sys, types, typer.core
if os.name != "nt":
    typer.core.os = types.SimpleNamespace(**vars(os) | {"name": "nt"})
    os.path.expandvars = ntpath.expandvars
from rqfast.cli import main
sys.exit(main())
"""


def run(folder, *arguments, variables, command=COMMAND, stdin=b"", status=0):
    done = subprocess.run(
        [*command, *arguments],
        cwd=folder,
        env=environment(folder) | variables,
        input=stdin,
        capture_output=True,
        timeout=SECONDS,
    )
    assert done.returncode == status, done.stderr
    return (done.stdout + done.stderr).decode()


@pytest.mark.slow
def test_arguments_are_stored_as_they_are(tmp_path):
    sent = {"report-?": "pay $$5, 100%% sure, %CUSTOMER% $CUSTOMER", "~": "*"}
    (tmp_path / "report-1").touch()
    with rqfast.connect(tmp_path / "q.db") as queue:
        for group, text in sent.items():
            arguments = "publish", group, json.dumps(text), "--url", "q.db"
            run(tmp_path, *arguments, variables={"CUSTOMER": "Ann"}, command=(COMMAND[0], "-c", AS_ON_WINDOWS))
        assert {lease.group_id: lease.event for lease in queue.claim_many(limit=5)} == sent


@pytest.mark.slow
@pytest.mark.parametrize("locale", LOCALES)
def test_arguments_files_and_output_are_utf8(tmp_path, locale):
    def command(*arguments, **options):
        return run(tmp_path, *arguments, "--url", "Łódź.db", variables=LOCALES[locale], **options)

    with rqfast.connect(tmp_path / "Łódź.db") as queue:
        command("publish", NAME, f'"{NAME}"')
        (tmp_path / "żółć.csv").write_bytes(f"who,city\n{NAME},Łódź\n".encode())
        command("publish", "--file", "żółć.csv", "--group-field", "who")
        assert [message.event for message in queue.peek(NAME)] == [NAME, {"who": NAME, "city": "Łódź"}]
    table = command("groups")
    assert NAME in table and "\r" not in table
    assert json.loads(command("groups", "--json"))["group_id"] == NAME
    assert "brak ż.csv" in command("publish", "--file", "brak ż.csv", "--group-field", "who", status=1)


@pytest.mark.parametrize("locale", LOCALES)
def test_a_path_from_the_environment_is_utf8(tmp_path, locale):
    with rqfast.connect(tmp_path / "Łódź.db") as queue:
        queue.publish("g", 1)
    assert "Łódź.db" in run(tmp_path, "schema", "show", variables=LOCALES[locale] | {"RQFAST_URL": "Łódź.db"})


def test_a_reader_that_has_gone_ends_the_command_quietly(tmp_path):
    with rqfast.connect(tmp_path / "q.db") as queue:
        queue.publish("g", 1)
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "wb") as pipe:
        done = subprocess.run(
            [*COMMAND, "groups", "--url", "q.db"],
            cwd=tmp_path,
            env=environment(tmp_path),
            stdout=pipe,
            stderr=subprocess.PIPE,
            timeout=SECONDS,
        )
    assert (done.returncode, done.stderr) == (141, b"")
