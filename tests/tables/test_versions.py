"""The code, the extras and the docs name the same oldest version of each table library."""

import os
import re
import subprocess
import sys
import tomllib
from importlib.metadata import version
from pathlib import Path

import pytest

from rqfast.tables.versions import OLDEST

ROOT = Path(__file__).parents[2]


@pytest.mark.parametrize(("library", "oldest"), OLDEST.items())
def test_each_place_names_the_same_version(library, oldest):
    extras = tomllib.loads((ROOT / "pyproject.toml").read_text(encoding="utf-8"))["project"]["optional-dependencies"]
    # The tests begin with the oldest version that has wheels for this Python.
    [tested] = [one.removeprefix(f"{library}>=") for one in extras["test"] if one.startswith(library)]
    for name, extra in extras.items():
        wanted = f"{library}>={tested if name in ('test', 'bench') else oldest}"
        assert {one for one in extra if one.startswith(library)} <= {wanted}
    assert f"| {library} | {oldest} | {tested} |" in (ROOT / "docs" / "installing.md").read_text(encoding="utf-8")
    if os.environ.get("RQFAST_OLDEST"):
        assert re.fullmatch(rf"{re.escape(tested)}(\.0)*", version(library))


OLDER = """
import duckdb, pandas, polars, pyarrow, rqfast
for library, version, table in [
    (pandas, "1.5.3", pandas.DataFrame({"g": [1]})),
    (polars, "1.9.0", polars.LazyFrame({"g": [1]})),
    (pyarrow, "9.0.0", pyarrow.table({"g": [1]})),
    (duckdb, "1.1.0", duckdb.sql("SELECT 1 AS g")),
]:
    library.__version__ = version
    with rqfast.connect(":memory:") as queue:
        try:
            queue.publish_many(table, group="g")
        except rqfast.ConfigError as error:
            print(error)
"""


@pytest.mark.slow
def test_an_older_version_is_refused():
    ran = subprocess.run([sys.executable, "-c", OLDER], capture_output=True, text=True)
    assert ran.stdout.splitlines() == [
        f'{library} must have version {oldest} or newer, got {found}; run: pip install "{library}>={oldest}"'
        for (library, oldest), found in zip(OLDEST.items(), ["1.5.3", "1.9.0", "9.0.0", "1.1.0"], strict=True)
    ], ran.stderr
