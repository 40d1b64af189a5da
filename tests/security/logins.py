"""A user with an awkward password, and the ways to log in."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any
from urllib.parse import quote

import pytest

import rqfast
from tests.support.time_limit import within

USER, PASSWORD = "us@er", "p@ss:w/rd%41?#,[]& ü"
IN_URL = f"{quote(USER, safe='')}:{quote(PASSWORD, safe='')}@"
SHORT: dict[str, Any] = {"connect_retries": 1, "retry_delay": 0.2}


async def opened(url: str, **options: Any) -> None:
    async with rqfast.connect_async(url, **options):
        pass


WAYS: dict[str, Callable[..., object]] = {
    "sync": lambda url, **options: rqfast.connect(url, **options).close(),
    "async": lambda url, **options: asyncio.run(opened(url, **options)),
}
each_way = pytest.mark.parametrize("way", [pytest.param(WAYS[name], id=name) for name in WAYS])


def at_once(kind: type[BaseException], step: Callable[[], object], match: str) -> BaseException:
    """Check that the error comes long before the 30 s timeout for finding a leader."""
    with within(15), pytest.raises(kind, match=match) as caught:
        step()
    return caught.value
