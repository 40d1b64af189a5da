"""Advice for a JSON object that holds many records. The command does not guess, because it may also be one payload."""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator
from itertools import islice
from typing import Any

from ...common.text import quote

# Each advice ends like this.
PUBLISH_OUTPUT = ", and publish the output"
OLD_JQ = "(jq before 1.7 rounds long numbers)"
BY_ID = "to_entries[] | {%s: .key} + .value"
BY_COLUMN = "(first(.[]) | keys_unsorted[]) as $row | map_values(.[$row])"
PANDAS = 'export it from pandas with to_json(orient="records")'
ANY_SHAPE = (
    f"if this object holds many records, {PANDAS}, or extract them, as with jq -c '.data[]' from a list in the "
    f"field data, or with jq -c '{BY_ID % 'id'}' if they are keyed by ids {OLD_JQ}{PUBLISH_OUTPUT}"
)
ID = re.compile(r"^\d|\d.*\d|-\d|@")
# This many values of an object show its shape.
SAMPLE = 100
MAX_DEPTH = 3

# Returns whether an object has the fields that a record needs.
IsRecord = Callable[[Any], bool]


def has_ids(value: dict[str, Any]) -> bool:
    """Return whether the names of an object look like ids. They are data then, and do not belong in an error."""
    return bool(value) and all(ID.search(name) for name in islice(value, SAMPLE))


def table_advice(value: Any, is_record: IsRecord) -> str | None:
    """Return advice if the whole object is a table, by rows or by columns."""
    if type(value) is not dict or not value:
        return None
    if value.keys() - {"index"} == {"columns", "data"}:
        return f"this object looks like a whole table; {PANDAS}{PUBLISH_OUTPUT}"
    if len(value) > 1 and _is_by_column(value, is_record):
        return f"if this object is a table by columns, {PANDAS}, or convert it with {_jq(BY_COLUMN)}"
    if found := _keyed(value, is_record):
        return f"this object looks keyed by ids; if each value is a record, extract them with {_jq(found[0])}"
    return None


def wrapper_advice(value: Any, is_record: IsRecord) -> str | None:
    """Return advice if a field of the object may hold the records."""
    found = list(islice(_inner(value, is_record, ""), SAMPLE))
    if not found:
        return None
    place, program, _ = next((one for one in found if is_record(one[2])), found[0])
    return f"if the records are {place} inside an object, extract them with {_jq(program)}"


def _jq(program: str) -> str:
    return f"jq -c {quote(program)} {OLD_JQ}{PUBLISH_OUTPUT}"


def _is_by_column(value: dict[str, Any], is_record: IsRecord) -> bool:
    columns = list(islice(value.values(), SAMPLE))
    first = columns[0]
    if type(first) is dict:
        is_even = all(type(one) is dict and one.keys() == first.keys() for one in columns)
        return is_even and not is_record(first) and (is_record(value) or (has_ids(first) and not has_ids(value)))
    return is_record(value) and all(type(one) is list and len(one) == len(first) for one in columns)


def _keyed(value: dict[str, Any], is_record: IsRecord) -> tuple[str, Any] | None:
    """Return the program of jq that extracts the records of an object keyed by ids, and the first record."""
    values = list(islice(value.values(), SAMPLE))
    are_lists = all(type(one) is list for one in values)
    records = [one[0] for one in values if one] if are_lists else [one for one in values if one is not None]
    if not records or any(type(one) is not dict for one in records):
        return ("to_entries[] | {id: .key, value}", {}) if has_ids(value) else None
    first = records[0]
    is_alike = all(map(is_record, records)) or all(one.keys() == first.keys() for one in records)
    if not has_ids(value) and not (len(records) > 1 and is_alike):
        return None
    if "group_id" in first and "event" in first:  # A whole message takes no further field.
        return ".[]" + "[]" * are_lists, first
    name = "id"
    while name in first:
        name += "_"
    return BY_ID % name + "[]" * are_lists, first


def _inner(value: Any, is_record: IsRecord, path: str, depth: int = 1) -> Iterator[tuple[str, str, Any]]:
    """Yield the form, the program of jq and the first record of each field that may hold records."""
    if type(value) is not dict or depth > MAX_DEPTH:
        return
    for name, inner in islice(value.items(), SAMPLE):
        at = f"{path}.{name if name.isascii() and name.isidentifier() else json.dumps(name)}"
        if type(inner) is list and inner and type(inner[0]) is dict:
            yield "in a list", f"{at}[]", inner[0]
        elif type(inner) is dict and (found := _keyed(inner, is_record)):
            if found[1]:
                yield "keyed by ids", f"{at} | {found[0]}", found[1]
        else:
            yield from _inner(inner, is_record, at, depth + 1)
