"""Says how to install a missing extra, or missing files of the package.

The advice names the packages themselves. That works whether rqfast came from a clone, a wheel or a git URL.
"""

from __future__ import annotations

from collections.abc import Sequence

_CLI = ("rich>=13.8,<16", "typer>=0.26.1,<1")
# A test compares these with pyproject.toml.
PACKAGES: dict[str, tuple[str, ...]] = {
    "arrow": ("pyarrow>=17",),
    "cli": _CLI,
    "otel": ("opentelemetry-api>=1.25,<2",),
    "prometheus": ("prometheus-client>=0.20,<1",),
    "schedules": ("cronsim>=2.6,<3",),
    "taskiq": ("cronsim>=2.6,<3", "taskiq>=0.13,<1"),
    "web": ("jinja2>=3.1.6,<4", "starlette>=0.47,<2", "uvicorn>=0.30,<1", *_CLI),
}


def missing_data(paths: Sequence[str]) -> str:
    """Return the error message for these files, whose paths start inside the package."""
    others = f" (and {len(paths) - 1} more)" if len(paths) > 1 else ""
    return (
        f"the package data rqfast/{paths[0]}{others} cannot be found. Install rqfast again. If you freeze or bundle "
        "your program, include the data files of rqfast. For PyInstaller, the option is --collect-data rqfast"
    )


def how_to_install(extra: str) -> str:
    """Return the end of an error message. Its quotes work in the shells of all platforms."""
    packages = " ".join(f'"{package}"' for package in PACKAGES[extra])
    return f"add the extra rqfast[{extra}] with: pip install {packages}"
