"""The clients of a soak fork, and the messages of their children are checked."""

from __future__ import annotations

from pathlib import Path

import pytest

from rqfast.soak.journal import DONE, RunFolder
from tests.soak.command import soak
from tests.support.processes import HAS_FORK

pytestmark = pytest.mark.slow


@pytest.mark.skipif(not HAS_FORK, reason="Windows has no fork")
def test_children_publish(tmp_path: Path) -> None:
    done = soak(tmp_path, "q.db", "--fork-every", "0.2", "--keep", "--need-taken-over", "0")
    assert (done.returncode, done.stderr) == (0, ""), done.stdout
    [folder] = (tmp_path / "tmp").iterdir()
    assert len({call.who for call in RunFolder(folder).calls() if "child" in call.who and call.result == DONE}) > 1
