"""The command `rqfast`, which needs the extra `cli`.

`app.py` assembles the commands. Each command is in the module or package of the same name. What several commands
share is in `common/`.
"""

from __future__ import annotations

import json
import os
import sys

from ..texts.extras import how_to_install

NEEDS = ("typer", "rich")
# A supervisor passes it to its processes. See `common/supervised.py`.
LINK_VARIABLE = "RQFAST_SUPERVISOR"


def main() -> int:
    """Run the command line and return its exit code."""
    if getattr(sys, "frozen", False):
        from multiprocessing import freeze_support

        freeze_support()  # The processes of `rqfast demo` and `rqfast soak` start this program again.
    if link := os.environ.get(LINK_VARIABLE):
        sys.argv[1:] = json.loads(link).get("arguments", sys.argv[1:])
    try:
        from .app import run
    except KeyboardInterrupt:
        return 130
    except ModuleNotFoundError as error:
        if (error.name or "").partition(".")[0] not in NEEDS:
            raise
        sys.stderr.write(f"rqfast: the command line needs typer and rich; {how_to_install('cli')}\n")
        return 2
    return run()
