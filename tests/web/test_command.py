"""`rqfast web` refuses to serve a page that others can reach without a password."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.command import call


@pytest.mark.parametrize(
    ("options", "auth", "text"),
    [
        (("--host", "0.0.0.0"), "", "others can reach 0.0.0.0, so set RQFAST_WEB_AUTH=user:password"),
        ((), "ann", "RQFAST_WEB_AUTH must be user:password"),
        ((), "ann:", "RQFAST_WEB_AUTH must be user:password"),
    ],
)
def test_the_password(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, options: tuple[str, ...], auth: str, text: str
) -> None:
    monkeypatch.setenv("RQFAST_WEB_AUTH", auth)
    result = call("web", str(tmp_path / "shop.db"), *options)
    assert result.status != 0 and text in result.err
