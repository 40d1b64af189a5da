"""Reads the frames of pandas. It does not need pyarrow."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import numpy as np
import pandas as pd

from . import pieces
from .pieces import PIECE_ROWS, Column, Piece


def read_frame(frame: Any) -> Iterator[Piece]:
    """Yield the pieces of a `DataFrame`. An index with a name counts as a column."""
    if frame.columns.nlevels > 1:
        raise TypeError("each column must have one name, but the frame has several levels of them; flatten these first")
    index = frame.index
    levels = [at for at, name in enumerate(index.names) if name is not None and name not in frame.columns]
    names = [*(index.names[at] for at in levels), *frame.columns]
    arrays = [*(index.get_level_values(at).array for at in levels), *(series.array for _, series in frame.items())]
    for start in range(0, len(frame), PIECE_ROWS):
        end = min(start + PIECE_ROWS, len(frame))
        yield Piece.of(names, [_column_of(array[start:end]) for array in arrays], end - start)


def _column_of(array: Any) -> Column:
    kind = array.dtype
    if isinstance(kind, pd.ArrowDtype):
        from .arrow_columns import column_of

        return column_of(array.__arrow_array__())
    if isinstance(kind, pd.CategoricalDtype) and len(kind.categories):
        column = _column_of(kind.categories.array.take(array.codes))
    elif kind.kind == "M":
        ticks = array.to_numpy(f"datetime64[{array.unit}]").view("int64").tolist()
        # pandas 2 has the zones of pytz, which know no summer time after 2037. Their name finds Python's own.
        column = pieces.timestamps(ticks, array.unit, getattr(array.tz, "zone", None) or array.tz)
    elif kind.type is np.float32:
        # As a float of Python, 0.1 would become 0.10000000149011612.
        column = Column(array.to_numpy("float32", na_value=np.nan).astype(str).astype(float).tolist())
    else:
        column = Column(np.asarray(array, dtype=object).tolist())
    for at in np.flatnonzero(array.isna()).tolist():
        column.values[at] = None
    return column
