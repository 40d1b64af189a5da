"""The oldest versions of the table libraries that rqfast reads."""

from __future__ import annotations

import re
from importlib import import_module

from ..errors import ConfigError

# A test compares these with pyproject.toml and the docs.
OLDEST = {"pandas": "2.0", "polars": "1.10", "pyarrow": "17", "duckdb": "1.1.1"}


def check_version(library: str) -> None:
    """Raise `ConfigError` if the installed library is too old."""
    found, oldest = import_module(library).__version__, OLDEST[library]
    if _numbers(found) < _numbers(oldest):
        raise ConfigError(
            f'{library} must have version {oldest} or newer, got {found}; run: pip install "{library}>={oldest}"'
        )


def _numbers(version: str) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", version)]
