"""Reads the frames of pandas. It does not need pyarrow."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd

from .._core import min_json_size
from . import pieces
from .cutting import VALUE_BYTES, Pieces, RawColumn, cut
from .indexes import LooseIndex
from .pieces import Column
from .versions import check_version


def read_frame(frame: Any) -> Pieces:
    """Yield the pieces of a `DataFrame`. An index with a name counts as a column."""
    if frame.columns.nlevels > 1:
        raise TypeError("each column must have one name, but the frame has several levels of them; flatten these first")
    index = frame.index
    # Row numbers are left out in any case, so they need no conversion.
    levels = [
        at
        for at, name in enumerate(index.names)
        if name is not None or index.get_level_values(at).dtype.kind not in "iu"
    ]
    names = [*(_name_of(index.names[at], frame) for at in levels), *frame.columns]
    arrays = [*(index.get_level_values(at).array for at in levels), *(series.array for _, series in frame.items())]
    if any(isinstance(array.dtype, pd.ArrowDtype) for array in arrays):
        check_version("pyarrow")
    columns = [RawColumn(name, array, _size_of, _column_of) for name, array in zip(names, arrays, strict=True)]
    return cut(columns, len(frame))


def _name_of(level: Any, frame: Any) -> Any:
    return LooseIndex(level) if level is None or level in frame.columns else level


def _size_of(array: Any) -> int:
    kind = array.dtype
    if isinstance(kind, pd.ArrowDtype):
        from .arrow_layout import size_of

        return size_of(array.__arrow_array__())
    if isinstance(kind, pd.CategoricalDtype):
        entries, codes = kind.categories.array, array.codes[array.codes >= 0]
        if not _is_arrow_text(entries):
            return _size_of(entries.take(codes))
        return VALUE_BYTES * len(array) + int(_lengths(entries)[codes].sum(dtype="int64"))
    if _is_arrow_text(array):
        return VALUE_BYTES * len(array) + int(np.nansum(_lengths(array), dtype="float64"))
    if kind.kind in "biufmM":
        return VALUE_BYTES * len(array)
    return min_json_size(np.asarray(array, dtype=object).tolist())


def _is_arrow_text(array: Any) -> bool:
    return isinstance(array, pd.arrays.ArrowExtensionArray) and array.dtype.type in (str, bytes)


def _lengths(texts: Any) -> Any:
    # pandas can keep its texts in any version of pyarrow, so this uses only an old function.
    import pyarrow.compute as pc

    return pc.binary_length(texts.__arrow_array__()).to_numpy()


def _column_of(array: Any) -> Column:
    kind = array.dtype
    if isinstance(kind, pd.ArrowDtype):
        from .arrow_columns import column_of

        return column_of(array.__arrow_array__())
    if isinstance(kind, pd.SparseDtype) and kind.kind == "M":
        return _column_of(pd.array(array.to_dense()))
    if isinstance(kind, pd.CategoricalDtype):
        known = _column_of(kind.categories.array.take(array.codes[array.codes >= 0]))
        if len(known.values) == len(array):
            return known
        rest = iter(known.values)
        return known._replace(values=[None if null else next(rest) for null in array.isna().tolist()])
    if kind.kind == "M":
        ticks = array.to_numpy(f"datetime64[{array.unit}]").view("int64").tolist()
        # pandas 2 has the zones of pytz, which know no summer time after 2037. Their name finds Python's own.
        column = pieces.timestamps(ticks, array.unit, getattr(array.tz, "zone", None) or array.tz)
    elif kind.type is np.float32:
        # As a float of Python, 0.1 would become 0.10000000149011612.
        column = pieces.short_floats(array.to_numpy("float32", na_value=np.nan).astype(str).astype(float).tolist(), 32)
    elif kind.type is np.float16:
        column = pieces.short_floats(np.asarray(array).tolist(), 16)
    else:
        column = Column(np.asarray(array, dtype=object).tolist())
    for at in np.flatnonzero(array.isna()).tolist():
        column.values[at] = None
    return column
