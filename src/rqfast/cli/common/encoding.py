"""Makes the command's text independent of the locale and of Windows' code page."""

from __future__ import annotations

import io
import os
import sys
from pathlib import Path


def use_utf8() -> None:
    """Write UTF-8 with plain line feeds. If the locale cannot decode a setting, start again in UTF-8 mode."""
    settings = [*sys.orig_argv, *(value for name, value in os.environ.items() if name.startswith("RQFAST_"))]
    is_undecoded = any("\udc80" <= letter <= "\udcff" for setting in settings for letter in setting)
    if is_undecoded and sys.getfilesystemencoding() != "utf-8" and not sys.flags.utf8_mode and _can_start_again():
        # Decoding the arguments again is not enough, because file names with these letters could not be opened.
        os.execv(sys.executable, [sys.executable, "-X", "utf8", *sys.orig_argv[1:]])
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper):
            # Windows' old console needs its carriage returns.
            stream.reconfigure(encoding="utf-8", errors="backslashreplace", newline=None if stream.isatty() else "\n")


def _can_start_again() -> bool:
    """Return True if the program is only this command. A script that calls it may have buffered messages already."""
    if getattr(sys, "frozen", False):  # Such a program takes no options of Python.
        return False
    main = sys.modules["__main__"]
    name = getattr(getattr(main, "__spec__", None), "name", None) or Path(getattr(main, "__file__", "")).name
    return name in ("rqfast", "rqfast.__main__", "rqfast.cli.__main__")
