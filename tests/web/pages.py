"""The pages to open, and text that they must escape."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeAlias

if TYPE_CHECKING:
    from starlette.testclient import TestClient

# Markup that would run a script if a page did not escape it.
HOSTILE = "a/b\"'><script>alert(1)</script>&?#%2F \n é"
Open: TypeAlias = Callable[..., "TestClient"]


PATHS = ("/", "/groups", "/group?name=retrying", "/message?find=order-0", "/dead", "/schedules", "/limits", "/workers")
