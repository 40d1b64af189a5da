"""Large events, and their stored forms as docs/reference/producers.md describes them."""

from __future__ import annotations

import base64
import random
from itertools import cycle, islice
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


def incompressible(size: int) -> str:
    """Return a text of about this many bytes. Since v10.5.3, rqlite compresses its log, but saves only 4% of these."""
    dice = random.Random(size)
    # Together, these letters of one, two and three bytes use most values of a byte equally often.
    ranges = [range(0x28, 0x5C)] * 26 + [range(0x5D, 0x7F)] * 17
    ranges += [range(0xA0, 0x800)] * 14 + [range(0x800, 0xD800)] * 8
    # Their widths repeat. Random widths would slow down each decoder of UTF-8, in the client and in the server.
    return "".join(chr(dice.choice(one)) for one in islice(cycle(ranges), size)).encode()[:size].decode(errors="ignore")


def packed(data: bytes, size: int | None = None) -> str:
    """Return the stored form of these bytes, which states this size."""
    frame = pytest.importorskip(ZSTD).compress(data)
    return f"zstd:{len(data) if size is None else size}:{base64.b64encode(frame).decode()}"
