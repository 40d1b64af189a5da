"""Runs the query of a `LazyFrame` to its end before any row is published.

If a query fails, polars can deliver rows from behind the failure first, or end its batches without an error.
"""

from __future__ import annotations

from collections.abc import Iterator
from io import BytesIO
from tempfile import SpooledTemporaryFile
from typing import Any

import polars as pl

# A larger result waits in a temporary file.
MAX_MEMORY_BYTES = 16 << 20
BATCH_ROWS = 16_384


def run_query(query: Any) -> Iterator[Any]:
    """Yield the result as frames."""
    # `sink_batches` is new in polars 1.34. Python's objects cannot be written to a file.
    if not hasattr(query, "sink_batches") or pl.Object in query.collect_schema().dtypes():
        yield query.collect()
        return
    sizes: list[int] = []
    with SpooledTemporaryFile(MAX_MEMORY_BYTES) as file:

        def keep(frame: Any) -> None:
            sizes.append(file.write(frame.write_ipc_stream(None, compression="lz4").getvalue()))

        query.sink_batches(keep, chunk_size=BATCH_ROWS, lazy=False, engine="streaming")
        file.seek(0)
        for size in sizes:
            yield pl.read_ipc_stream(BytesIO(file.read(size)))
