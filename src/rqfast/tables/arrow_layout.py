"""Takes the arrays of pyarrow apart, and measures them without unpacking repeated values."""

from __future__ import annotations

from collections import Counter
from itertools import pairwise
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from .cutting import VALUE_BYTES

TEXTS = frozenset(kind.id for kind in (pa.string(), pa.large_string(), pa.string_view()))
BYTES = frozenset(kind.id for kind in (pa.binary(), pa.large_binary(), pa.binary_view(), pa.binary(1)))
VIEWS = frozenset(kind.id for kind in (pa.string_view(), pa.binary_view()))


def entries_of(array: Any) -> Any:
    """Return an array of maps as lists of structs with a key and a value."""
    kind = pa.list_(array.type.field(0))
    return pa.Array.from_buffers(kind, len(array), array.buffers()[:2], offset=array.offset, children=[array.values])


def runs_of(array: Any) -> tuple[Any, list[int]]:
    """Return the values of a run-end encoded array, and how often each repeats."""
    first, count = array.find_physical_offset(), array.find_physical_length()
    ends = [min(end - array.offset, len(array)) for end in array.run_ends.slice(first, count).to_pylist()]
    return array.values.slice(first, count), [end - start for start, end in pairwise([0, *ends])]


def members_of(array: Any) -> list[Any]:
    """Return each value of a union as an array of its own type."""
    if not len(array):
        return []
    # `type_codes` and `offsets` ignore where a slice begins.
    rows = slice(array.offset, array.offset + len(array))
    buffers = array.buffers()
    places = memoryview(buffers[2]).cast("i")[rows] if array.type.mode == "dense" else range(len(array))
    fields = {code: array.field(at) for at, code in enumerate(array.type.type_codes)}
    return [fields[code].slice(at, 1) for code, at in zip(memoryview(buffers[1])[rows], places, strict=True)]


def size_of(array: Any) -> int:
    """Return a lower bound for the JSON of an `Array` or a `ChunkedArray`."""
    kind = array.type
    if isinstance(array, pa.ChunkedArray):
        return sum(map(size_of, array.chunks))
    if not len(array):
        return 0
    if isinstance(array, pa.ExtensionArray):
        return size_of(array.storage)
    if pa.types.is_dictionary(kind):
        if _has_length(kind.value_type):
            return _total(_lengths(array.dictionary).take(array.indices))
        return _repeated(array.dictionary, Counter(array.indices.drop_null().to_pylist()))
    if pa.types.is_run_end_encoded(kind):
        values, repeats = runs_of(array)
        return _repeated(values, dict(enumerate(repeats)))
    if _has_length(kind):
        return _total(_lengths(array))
    return _nested(array) if kind.num_fields else VALUE_BYTES * len(array)


def _nested(array: Any) -> int:
    kind = array.type
    if pa.types.is_union(kind):
        return sum(map(size_of, members_of(array)))
    if pa.types.is_struct(kind):
        present = len(array) - array.null_count
        # A missing struct has no fields in JSON.
        fields = sum(max(0, size_of(field) - VALUE_BYTES * array.null_count) for field in array.flatten())
        inner: int = fields + present * sum(len(field.name) for field in kind)
    elif pa.types.is_map(kind):
        inner = sum(map(size_of, entries_of(array).flatten().flatten()))
    elif pa.types.is_list_view(kind) or pa.types.is_large_list_view(kind):
        # These lists can share their items, which `flatten` would copy.
        inner = sum(size_of(row.values) for row in array if row.is_valid)
    else:
        inner = size_of(array.flatten())
    return VALUE_BYTES * len(array) + inner


def _repeated(values: Any, repeats: dict[int, int]) -> int:
    if pa.types.is_primitive(values.type):
        return VALUE_BYTES * sum(repeats.values())
    if _has_length(values.type):
        lengths = _lengths(values).to_pylist()
        return sum(count * (VALUE_BYTES + (lengths[at] or 0)) for at, count in repeats.items())
    return sum(count * size_of(values.slice(at, 1)) for at, count in repeats.items())


def _has_length(kind: Any) -> bool:
    return kind.id in TEXTS or kind.id in BYTES


def _lengths(array: Any) -> Any:
    if array.type.id not in VIEWS:
        return pc.binary_length(array)
    # pyarrow has no function for views. Each has 16 bytes, and begins with its length.
    views = memoryview(array.buffers()[1] or b"")[16 * array.offset : 16 * (array.offset + len(array))]
    lengths = pa.py_buffer(views.cast("i")[::4].tobytes())
    return pa.Array.from_buffers(pa.int32(), len(array), [array.is_valid().buffers()[1], lengths])


def _total(lengths: Any) -> int:
    return VALUE_BYTES * len(lengths) + (pc.sum(lengths).as_py() or 0)
