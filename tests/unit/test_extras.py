"""The advice about a missing extra installs the packages of that extra, and needs no clone."""

import shlex
import tomllib
from pathlib import Path

import pytest

from rqfast.texts.extras import PACKAGES, how_to_install


@pytest.mark.parametrize("extra", PACKAGES)
def test_the_advice_names_the_packages_of_the_extra(extra):
    project = tomllib.loads((Path(__file__).parents[2] / "pyproject.toml").read_text(encoding="utf-8"))["project"]
    # Missing time zones have an error of their own.
    declared = {one.partition(";")[0] for one in project["optional-dependencies"][extra] if "tzdata" not in one}
    assert set(shlex.split(how_to_install(extra).partition("pip install ")[2])) == declared
