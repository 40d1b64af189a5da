"""The commands name the limit that delays a group, and `limits remove` takes that name."""

from __future__ import annotations

from pathlib import Path

import pytest

import rqfast
from tests.support.command import call


@pytest.mark.parametrize("prefix", ["a/", "", "a*"])
def test_a_limit_is_named_and_removed_by_that_name(tmp_path: Path, prefix: str) -> None:
    url = ("--url", str(tmp_path / "q.db"))
    with rqfast.connect(url[1]) as queue:
        queue.limit(prefix, 1)
        queue.publish(f"{prefix}1", 1)
        queue.publish(f"{prefix}2", 2, key="second")
        queue.claim("w", 600)
        for command in (("groups", "--state", "delayed"), ("find", "second")):
            assert f"by the limit {prefix}*" in call(*command, *url).ok.out
            [row] = call(*command, "--json", *url).ok.json
            assert (row["state"], row["limited_by"]) == ("delayed", prefix)
        assert call("limits", "remove", f"{prefix}*", *url).out == f"Removed the limit of {prefix}*.\n"
        assert queue.limits() == []


def test_the_exact_prefix_is_removed_first(tmp_path: Path) -> None:
    with rqfast.connect(tmp_path / "q.db") as queue:
        queue.limit("a*", 1)
        queue.limit("a", 1)
        call("limits", "remove", "a*", "--url", str(tmp_path / "q.db"))
        assert [limit.prefix for limit in queue.limits()] == ["a"]
