"""Large events, and their stored forms as docs/reference/producers.md describes them."""

from __future__ import annotations

import base64
import random
from typing import Any

import pytest

ZSTD = "compression.zstd"
# The first lines of a program that runs as if zstd were not installed.
WITHOUT_ZSTD = f"import sys; sys.modules[{ZSTD!r}] = None\n"


def order(number: int, lines: int = 60) -> dict[str, Any]:
    """Return an event of about 4 KB, with characters that JSON escapes."""
    dice = random.Random(number)
    items = [{"article": dice.getrandbits(40), "note": 'a "größer" \\ \0 😀', "units": 2} for _ in range(lines)]
    return {"number": number, "big": 1 << 70, "lines": items}


def packed(data: bytes, size: int | None = None) -> str:
    """Return the stored form of these bytes, which states this size."""
    frame = pytest.importorskip(ZSTD).compress(data)
    return f"zstd:{len(data) if size is None else size}:{base64.b64encode(frame).decode()}"
