"""A program without the data files of rqfast gets an error that names them."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import rqfast
from rqfast.sql.loader import NEEDED_FILES
from tests.docs.pages import ROOT

PACKAGE = Path(rqfast.__file__).parent


def test_the_loader_lists_each_sql_file():
    assert set(NEEDED_FILES) == {file.relative_to(PACKAGE / "sql").as_posix() for file in PACKAGE.rglob("*.sql")}


def test_the_hook_lists_each_module_of_rqfast_that_the_core_imports():
    core = "".join(file.read_text(encoding="utf-8") for file in (ROOT / "src").rglob("*.p[xy][ix]"))
    imported = set(re.findall(r"^\s*(?:from|import) (rqfast\.[\w.]+)", core, re.MULTILINE))
    hook = (PACKAGE / "adapters/_pyinstaller/hook-rqfast.py").read_text(encoding="utf-8")
    assert imported and imported <= set(re.findall(r'"([\w.]+)"', hook))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("left_out", "program", "named"),
    [
        ("*.sql", "import rqfast", "sql/backup.sql (and "),
        ("lanes.sql", "import rqfast", "sql/queue/lanes.sql cannot"),
        ("templates", "import rqfast.web; rqfast.web.app('q.db', allow=bool)", "web/templates/"),
        ("*.gz", "import sys, rqfast.cli; sys.argv[1:] = ['demo']; sys.exit(rqfast.cli.main())", "soak/flights"),
    ],
    ids=["all SQL", "one file", "web page", "demo"],
)
def test_the_error_names_what_is_missing(tmp_path, left_out, program, named):
    shutil.copytree(PACKAGE, tmp_path / "rqfast", ignore=shutil.ignore_patterns(left_out))
    ran = subprocess.run([sys.executable, "-c", program], cwd=tmp_path, capture_output=True, text=True)
    assert ran.returncode and f"rqfast/{named}" in ran.stderr and "--collect-data rqfast" in ran.stderr, ran.stderr
