"""No released name, argument, flag, route, JSON key or metric disappears. Never remove one from surface.txt."""

from pathlib import Path

import pytest

from tests.released.surface import NOT_INSTALLED, breaks, current, listed


@pytest.mark.slow
def test_everything_that_was_released_is_there(tmp_path: Path) -> None:
    promised = {subject: words for subject, words in listed().items() if not subject.startswith(NOT_INSTALLED)}
    assert {"rqfast", "command", "json", "metric", "route"} <= {subject.split()[0] for subject in promised}
    assert list(breaks(promised, current(tmp_path))) == []


@pytest.mark.parametrize(
    ("now", "is_break"),
    [
        ("1:a b=1 c=2", False),
        ("1:a=0 2:b=1", False),
        ("1:a", True),
        ("1:a b", True),
        ("1:a b=2", True),
        ("1:a b=1 c", True),
        ("1:b=1 2:a=0", True),
    ],
)
def test_only_additions_pass(now: str, is_break: bool) -> None:
    assert any(breaks({"f()": ["1:a", "b=1"]}, {"f()": now.split()})) == is_break
