"""Tables are cut by their unpacked size, and a row over the limit is refused before it is converted."""

import json
import sqlite3
from contextlib import closing
from io import BytesIO

import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest

import rqfast
from tests.tables.stored import refusal, stored

LIMIT = 16 << 20


def table(array):
    return pa.table({"g": ["a"] * len(array), "v": array})


def parquet(array, **options):
    file = BytesIO()
    pq.write_table(table(array), file, store_schema=False, **options)
    return pq.ParquetFile(file)


def pandas_frame(kind):
    return lambda texts: pd.DataFrame({"g": "a", "v": pd.Series(texts, dtype=kind)})


def polars_frame(kind):
    return lambda texts: pl.DataFrame({"g": "a", "v": pl.Series(texts, dtype=kind)})


FORMS = {
    "arrow": table,
    "views": lambda texts: table(pa.array(texts, pa.string_view())),
    "dictionary": lambda texts: table(pa.array(texts).dictionary_encode()),
    "runs": lambda texts: table(pc.run_end_encode(pa.array(texts))),
    "parquet": parquet,
    "plain parquet": lambda texts: parquet(texts, use_dictionary=False),
    "delta parquet": lambda texts: parquet(texts, use_dictionary=False, column_encoding="DELTA_BYTE_ARRAY"),
    "pandas": pandas_frame(object),
    "pandas-text": pandas_frame("string[pyarrow]"),
    "pandas-arrow": pandas_frame(pd.ArrowDtype(pa.string())),
    "pandas-category": pandas_frame("category"),
    "polars": polars_frame(pl.String),
    "polars-category": polars_frame(pl.Categorical),
    "lazy": lambda texts: polars_frame(pl.String)(texts).lazy(),
}
each_form = pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)


def check_refused(source):
    text = refusal(source, stored_before=1, group="g")
    assert "row 1: event must have at most 16,777,216 bytes" in text and "in the field 'v'" in text


@each_form
def test_rows_of_uneven_sizes_keep_their_order(form):
    texts = [*map(str, range(2030)), *["x" * 100_000, None, "y" * 100_000, ""] * 20, "end"]
    assert [json.loads(raw)["v"] for _, raw in stored(form(texts), group="g")] == texts


@each_form
def test_a_row_over_the_limit(form):
    check_refused(form([None, "x" * (LIMIT + 1), "z"]))


def test_a_row_that_repeats_a_text_until_it_is_over_the_limit():
    text = "x" * 100_000
    items = pa.StructArray.from_arrays([pa.DictionaryArray.from_arrays([0] * 201, [text])], ["text"])
    lists = pa.ListArray.from_arrays([0, 1, 201], items)
    check_refused(table(lists))
    check_refused(parquet(lists))
    check_refused(pl.DataFrame({"g": "a", "v": [[{"text": text}], [{"text": text}] * 200]}))
    check_refused(pd.DataFrame({"g": "a", "v": [[], [{"text": text}] * 200]}))
    check_refused(table(pa.MapArray.from_arrays([0, 1, 201], list(range(201)), items)))


def test_row_groups_with_and_without_long_texts_in_lists():
    lists = [["a"]] * 300 + [["x" * 200_000, "b"]] + [["b", None]] * 299 + [["y" * 200_000]] + [["c", "d"]] * 300
    assert [json.loads(raw)["v"] for _, raw in stored(parquet(lists, row_group_size=300), group="g")] == lists


def test_a_row_of_a_cursor_over_the_limit():
    with closing(sqlite3.connect(":memory:")) as connection:
        check_refused(connection.execute("SELECT 'a' g, '' v UNION ALL SELECT 'a', ?", ["x" * LIMIT]))


def test_a_row_at_the_limit_is_stored():
    items = [None, {"": [1]}, {"": []}] * 10
    rest = LIMIT - len(json.dumps({"g": "a", "v": "", "items": items}, separators=(",", ":")))
    [(_, raw)] = stored(pa.table({"g": ["a"], "v": ["x" * rest], "items": [items]}), group="g")
    assert len(raw) == LIMIT


def test_the_option_encode_can_shorten_a_row():
    with rqfast.connect(":memory:", encode=lambda event: str(len(event["v"]))) as queue:
        queue.publish_many(table(["x" * (LIMIT + 1)]), group="g")
        assert queue.claim().event == LIMIT + 1
