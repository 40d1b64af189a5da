"""An index of pandas is stored, refused, or left out if that loses nothing."""

import json
from io import BytesIO

import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.tables.stored import refusal, stored

FRAME = pd.DataFrame({"g": ["a", "b", "c"], "n": [5, 3, 9], "at": ["2026-03-01", "2026-03-02", None]})
ROWS = [
    {"g": "a", "n": 5, "at": "2026-03-01"},
    {"g": "b", "n": 3, "at": "2026-03-02"},
    {"g": "c", "n": 9, "at": None},
]
TIMES = pd.date_range("2031-01-01 09:30", periods=3)
TEXTS = pd.Index(["private-1", "private-2", "private-3"])


def parquet(frame):
    file = BytesIO()
    frame.to_parquet(file)
    return pq.ParquetFile(file)


FORMS = {
    "pandas": lambda frame: frame,
    "arrow": pa.Table.from_pandas,
    "stream": lambda frame: pa.Table.from_pandas(frame).to_reader(),
    "parquet": parquet,
}


@pytest.fixture(params=FORMS)
def form(request):
    return FORMS[request.param]


def events(source):
    return [json.loads(raw) for _, raw in stored(source, group="g")]


UNNAMED = {
    "times": TIMES,
    "times in a zone": TIMES.tz_localize("Europe/Berlin"),
    "dates": pd.Index(TIMES.date),
    "periods": TIMES.to_period("D"),
    "texts": TEXTS,
    "categories": pd.CategoricalIndex(TEXTS),
    "floats": pd.Index([0.5, 1.5, 2.5]),
    "one level": pd.MultiIndex.from_arrays([[1, 2, 4], TEXTS], names=["id", None]),
}


@pytest.mark.parametrize("index", UNNAMED)
def test_an_index_with_data_needs_a_name(form, index):
    text = refusal(form(FRAME.set_axis(UNNAMED[index])), group="g")
    assert "index has no name" in text and "rename_axis()" in text and "reset_index(drop=True)" in text
    assert "private" not in text and "2031" not in text


def test_polars_does_not_lose_the_saved_index():
    assert "index has no name" in refusal(pl.from_arrow(pa.Table.from_pandas(FRAME.set_axis(TIMES))), group="g")


@pytest.mark.parametrize("index", [TIMES, TEXTS, pd.Index([7, 8, 1])], ids=["times", "texts", "integers"])
def test_an_index_that_a_column_hides_is_refused(form, index):
    text = refusal(form(FRAME.set_axis(index.rename("n"))), group="g")
    assert "index 'n' has the name of a column with other values" in text


def test_the_advice_works(form):
    frame = FRAME.set_axis(TIMES)
    assert events(form(frame.rename_axis("time")))[0] == {"time": "2031-01-01T09:30:00"} | ROWS[0]
    assert events(form(frame.reset_index(drop=True))) == ROWS


WITHOUT_DATA = {
    "row numbers": FRAME.set_axis([8, 0, 3]),
    "levels of row numbers": FRAME.set_axis(pd.MultiIndex.from_arrays([[0, 0, 1], [4, 2, 4]])),
    "a kept column": FRAME.set_index("g", drop=False),
    "a copy without a name": FRAME.set_axis(list(FRAME["g"])),
    "parsed times": FRAME.set_axis(pd.to_datetime(FRAME["at"])),
}


@pytest.mark.parametrize("frame", WITHOUT_DATA)
def test_an_index_without_data_of_its_own_is_left_out(form, frame):
    assert events(form(WITHOUT_DATA[frame])) == ROWS
