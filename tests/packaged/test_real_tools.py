"""Programs that PyInstaller, shiv and pex have built run without an installed rqfast."""

import os
import shutil
import subprocess
import sys
import venv

import pytest

import rqfast

WHEEL = os.environ.get("RQFAST_WHEEL")
SECONDS = 900

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(SECONDS),
    pytest.mark.skipif(not WHEEL, reason="needs the wheel and the tools of `make test-packaged`"),
]

# It imports as little as possible itself, so that the hooks must find the rest.
PROGRAM = """
import sys, rqfast

worker, seen = rqfast.Worker(sys.argv[1], queue="frozen"), []
worker.subscriber(name="ship", max_attempts=2, dead_letter=True)(lambda order: seen.append(len(order["note"])))
with rqfast.connect(sys.argv[1], queue="frozen", compress=True) as queue:
    queue.publish_many([{"customer": {"id": 7}, "note": "x" * size} for size in (1, 50_000)], group="customer.id")
worker.run(burst=True)
print(seen)
"""
JOBS = """
import rqfast.backends.hub.connection

rqfast.backends.hub.connection.MAX_SILENCE = 60  # As in `use_hub`.
worker = rqfast.Worker()

@worker.subscriber(max_attempts=5, dead_letter=True)
def ship(order: int): ...
"""
COMMAND = "import sys, jobs, rqfast.cli\nsys.exit(rqfast.cli.main())"


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("SHIV_ROOT", "PEX_ROOT", "PYINSTALLER_CONFIG_DIR"):
        monkeypatch.setenv(name, str(tmp_path / name))
    (tmp_path / "source").mkdir()
    (tmp_path / "source/jobs.py").write_text(JOBS)
    return tmp_path


def run(*command):
    ran = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS)
    assert ran.returncode == 0, ran.stdout + ran.stderr
    return ran


def freeze(folder, script, *options):
    (folder / "source/app.py").write_text(script)
    run(sys.executable, "-m", "PyInstaller", *options, "source/app.py")
    shutil.rmtree("source")


def check_processes(*program):
    with rqfast.connect("q.db") as queue:
        queue.publish_many((f"customer-{n}", n) for n in range(20))
        log = run(*program, "work", "jobs:worker", "--url", "q.db", "--burst", "--processes", "2").stderr
        assert queue.stats().messages == 0
    assert "the hub listens" in log and log.count("has finished") == 2, log
    # The process that finishes first can rightly warn of the messages that the other one holds.
    assert log.count("WARNING") == log.count("the burst has left"), log


def test_a_frozen_program_uses_a_file_and_a_server(folder, dev_server):
    # aiohttp's yarl imports pydantic if it is installed, which leads PyInstaller on to numpy.
    freeze(folder, PROGRAM, "--exclude-module=pydantic")
    for url in ("q.db", dev_server.url):
        assert run("dist/app/app", url).stdout == "[1, 50000]\n"
    assert not {"numpy", "pandas", "polars", "pyarrow"} & set(os.listdir("dist/app/_internal"))


def test_a_frozen_program_publishes_a_frame(folder):
    frame = "pyarrow.table({'customer': [7, 8]})"
    freeze(
        folder, f"import pyarrow, rqfast\nprint(len(rqfast.connect('q.db').publish_many({frame}, group='customer')))"
    )
    assert run("dist/app/app").stdout == "2\n"


def test_a_frozen_command_line(folder):
    freeze(folder, COMMAND, "--onefile", *(f"--exclude-module={name}" for name in ("numpy", "pandas", "pyarrow")))
    check_processes("dist/app")
    assert "Found no problem" in run("dist/app", "verify", "q.db").stdout
    run("dist/app", "demo")


@pytest.mark.parametrize("tool", ["shiv", "pex"])
def test_an_archive(tool):
    run(sys.executable, "-m", "pip", "wheel", "--wheel-dir", "wheelhouse", f"{WHEEL}[cli]")
    own = {
        "shiv": ("--site-packages", "source", "--no-index", "--find-links", "wheelhouse"),
        "pex": ("--sources-directory", "source", "--pre-resolved-dists", "wheelhouse"),
    }
    run(sys.executable, "-m", tool, *own[tool], "-c", "rqfast", "-o", "app.pyz", "rqfast[cli]")
    shutil.rmtree("source")
    venv.create("bare", symlinks=True)
    check_processes("bare/bin/python", "app.pyz")
