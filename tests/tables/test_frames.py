"""The same table gives the same events from pandas, polars, Arrow and Parquet, and from `publish` of its rows."""

import json
import random
import subprocess
import sys
import warnings
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from io import BytesIO
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import rqfast
from tests.tables.stored import refusal, stored


class Stream:
    """A table of a library that rqfast does not know."""

    def __init__(self, table):
        self.__arrow_c_stream__ = table.__arrow_c_stream__

    def __arrow_c_stream__(self, requested_schema=None): ...


def parquet(table):
    file = BytesIO()
    pq.write_table(table, file, row_group_size=3000)
    return pq.ParquetFile(file)


def pandas_frame(table):
    return table.to_pandas(integer_object_nulls=True)


def polars_frame(table):
    try:
        return pl.from_arrow(table)
    except pl.exceptions.ComputeError:  # Older versions cannot import a slice of fixed-size lists.
        return pl.from_arrow(table.take(list(range(len(table)))))


def pandas_arrow_frame(table):
    try:
        return table.to_pandas(types_mapper=pd.ArrowDtype)
    except NotImplementedError:
        assert pd.__version__.startswith("2.0.")
        pytest.skip("this version of pandas has no such column")


FORMS = {
    "arrow": lambda table: table,
    "chunks": lambda table: pa.concat_tables([table.slice(0, 1), table.slice(1, 0), table.slice(1)]),
    "batches": lambda table: iter(table.to_batches(700)),
    "stream": Stream,
    "parquet": parquet,
    "polars": polars_frame,
    "lazy": lambda table: polars_frame(table).lazy(),
    "pandas": pandas_frame,
    "pandas-arrow": pandas_arrow_frame,
}
each_form = pytest.mark.parametrize("form", FORMS.values(), ids=FORMS)

NOON = datetime(2026, 7, 1, 12)
POINT = pa.struct([("x", pa.float32()), ("on", pa.date32())])
# The type, the values, and their JSON.
COLUMNS = {
    "int": (pa.int64(), [2**63 - 1, -7], "[9223372036854775807,-7]"),
    "uint": (pa.uint64(), [2**64 - 1, 0], "[18446744073709551615,0]"),
    "float": (pa.float64(), [0.1, 7.0, float("nan")], "[0.1,7.0,null]"),
    "float32": (pa.float32(), [0.1, 16.3, float("nan")], "[0.1,16.3,null]"),
    "bool": (pa.bool_(), [True, False], "[true,false]"),
    "text": (pa.string(), ['a,"]\\', "\nŁ😀", ""], '["a,\\"]\\\\","\\nŁ😀",""]'),
    "category": (pa.dictionary(pa.int8(), pa.string()), ["b", "a", "b"], '["b","a","b"]'),
    "nothing": (pa.null(), [None], "[null]"),
    "decimal": (pa.decimal128(30, 2), [Decimal("12345678901234567890.10"), 0], '["12345678901234567890.10","0.00"]'),
    "tiny": (pa.decimal128(20, 10), [Decimal("-1.5"), Decimal("1e-8")], '["-1.5000000000","1.00E-8"]'),
    "date": (pa.date32(), [date(1, 1, 1), date(2024, 2, 29), date.max], '["0001-01-01","2024-02-29","9999-12-31"]'),
    "time": (pa.time64("us"), [time(8), time(1, 2, 3, 75000)], '["08:00:00","01:02:03.075000"]'),
    "ms": (pa.timestamp("ms"), [NOON, -1], '["2026-07-01T12:00:00","1969-12-31T23:59:59.999000"]'),
    "ns": (pa.timestamp("ns"), [1, 1000], '["1970-01-01T00:00:00.000000001","1970-01-01T00:00:00.000001"]'),
    "utc": (pa.timestamp("us", "UTC"), [NOON], '["2026-07-01T12:00:00+00:00"]'),
    "zone": (
        pa.timestamp("us", "America/St_Johns"),
        [NOON, NOON.replace(month=1), NOON.replace(year=2150)],
        '["2026-07-01T09:30:00-02:30","2026-01-01T08:30:00-03:30","2150-07-01T09:30:00-02:30"]',
    ),
    "list": (pa.list_(pa.float32()), [[0.1, None], [], [2]], "[[0.1,null],[],[2.0]]"),
    "times": (
        pa.list_(pa.timestamp("ns")),
        [[1, None, 10**9]],
        '[["1970-01-01T00:00:00.000000001",null,"1970-01-01T00:00:01"]]',
    ),
    "pair": (pa.list_(pa.string(), 2), [["a", "b"], ["c", None]], '[["a","b"],["c",null]]'),
    "struct": (POINT, [{"x": 0.5, "on": date(2026, 1, 2)}, {}], '[{"x":0.5,"on":"2026-01-02"},{"x":null,"on":null}]'),
    "structs": (pa.list_(POINT), [[{"x": 1.5}, None], []], '[[{"x":1.5,"on":null},null],[]]'),
}


def cells(source):
    return [raw.removeprefix('{"g":"a","v":').removesuffix("}") for _, raw in stored(source, group="g")]


@each_form
@pytest.mark.parametrize("name", COLUMNS)
def test_each_type_has_one_form(name, form):
    kind, values, expected = COLUMNS[name]
    if name == "pair" and form is parquet and int(pa.__version__.split(".")[0]) < 27:
        pytest.skip("older versions of pyarrow cannot read a missing fixed-size list from Parquet")
    # The slice starts in the middle of its buffers.
    table = pa.table({"g": ["a"] * (len(values) + 2), "v": pa.array([values[-1], None, *values], kind)}).slice(1)
    assert f"[{','.join(cells(form(table)))}]" == "[null," + expected[1:]


@pytest.mark.slow
@each_form
def test_a_large_table_equals_its_rows(form):
    dice = random.Random(1)
    zone = ZoneInfo("Europe/Berlin")

    def moment():
        return datetime(1850, 1, 1) + timedelta(
            dice.randrange(130_000), dice.randrange(86400), dice.choice([0, 7, 50_000])
        )

    rows = [
        {
            "customer": dice.randrange(50),
            "at": dice.choice([None, moment()]),
            "local": moment().replace(tzinfo=UTC).astimezone(zone),
            "day": date.fromordinal(dice.randint(1, date.max.toordinal())),
            "amount": dice.choice([None, dice.random() * 10 ** dice.randint(-20, 20)]),
            "note": "".join(dice.choices('ab,"\\]}\né', k=dice.randrange(5))),
        }
        for _ in range(5000)
    ]
    expected = stored([(str(row["customer"]), row) for row in rows])
    assert stored(form(pa.Table.from_pylist(rows)), group="customer") == expected
    texts = [[None if row[name] is None else row[name].isoformat() for name in ("at", "local", "day")] for row in rows]
    assert [list(json.loads(raw).values())[1:4] for _, raw in expected] == texts


def test_types_that_only_some_libraries_have():
    def table(array):
        return pa.table({"g": ["a"] * len(array), "v": array})

    tags = table(pa.array([[(1, 0.1)], None, []], pa.map_(pa.int8(), pa.float32())))
    assert cells(tags) == cells(parquet(tags)) == ['{"1":0.1}', "null", "{}"]
    if hasattr(pl, "Map"):
        assert cells(pl.from_arrow(tags)) == cells(tags)
    assert cells(table(pa.array([NOON], pa.timestamp("s", "-01:30")))) == ['"2026-07-01T10:30:00-01:30"']
    assert cells(table(pa.array([NOON.date()], pa.date64()))) == ['"2026-07-01"']
    assert cells(table(pa.array([time(1, 2)], pa.time32("s")))) == ['"01:02:00"']
    assert cells(table(pa.RunEndEncodedArray.from_arrays([2], pa.array([0.1], pa.float32())))) == ["0.1", "0.1"]
    categories = pl.DataFrame({"g": "a", "v": pl.Series(["x", "y", None], dtype=pl.Categorical)})
    assert cells(Stream(categories)) == ['"x"', '"y"', "null"] and cells(Stream(categories[1:2])) == ['"y"']
    if hasattr(pl, "Int128"):
        assert cells(pl.DataFrame({"g": "a", "v": pl.Series([2**100], dtype=pl.Int128)})) == [str(2**100)]


@pytest.mark.parametrize(
    ("values", "kind", "expected"),
    [
        ([2**62 + 1, None], "Int64", "4611686018427387905"),
        ([0.1, None], "Float32", "0.1"),
        ([True, None], "boolean", "true"),
        (["a", None], "string", '"a"'),
        ([NOON, None], "category", '"2026-07-01T12:00:00"'),
        ([3, None], "category", "3"),
        ([10**30, pd.NA], object, str(10**30)),
        ([pd.Timestamp(NOON), pd.NaT], object, '"2026-07-01T12:00:00"'),
        ([UUID(int=1), np.nan], object, f'"{UUID(int=1)}"'),
        ([1.5, np.nan], "Sparse[float]", "1.5"),
    ],
)
def test_the_types_of_pandas(values, kind, expected):
    frame = pd.DataFrame({"g": "a", "v": pd.Series(values, dtype=kind)})
    before = repr(frame)
    assert cells(frame) == [expected, "null"]
    assert repr(frame) == before


@pytest.mark.parametrize("form", [lambda frame: frame, pa.Table.from_pandas, lambda frame: parquet(pa.table(frame))])
def test_only_an_index_with_a_name_is_a_field(form):
    frame = pd.DataFrame({"g": ["a", "b", "c", "d"], "n": [1, 2, 3, 4]}).iloc[[2, 0, 3]]
    expected = [{"g": "c", "n": 3}, {"g": "a", "n": 1}, {"g": "d", "n": 4}]
    for one in (frame, frame.set_index("g")):
        assert [json.loads(raw) for _, raw in stored(form(one), group="g")] == expected


def test_an_index_that_pandas_saves_as_a_range():
    frame = pd.DataFrame({"g": "a"}, index=pd.RangeIndex(10, 10_010, 2, name="id"))
    table = pa.Table.from_pandas(frame)
    assert stored(table, group="g") == stored(parquet(table), group="g") == stored(frame, group="g")
    assert stored(table[1:2], group="g") == [("a", '{"g":"a"}')]


def test_periods_and_arrays_of_pandas():
    frame = pd.DataFrame({"g": "a", "v": pd.period_range("2026-01", periods=1, freq="M")})
    for source in (frame, parquet(pa.table(frame))):
        assert "Period in the field 'v'" in refusal(source, group="g")
    assert cells([{"g": "a", "v": pd.array(["x", None], "string")}]) == ['["x",null]']


def test_names_of_columns():
    assert stored(pd.DataFrame([["a", 1]]), group="0") == [("a", '{"0":"a","1":1}')]
    assert "'n' occurs twice" in refusal(pd.DataFrame([["a", 1, 2]], columns=["g", "n", "n"]), group="g")
    assert "flatten" in refusal(pd.DataFrame({("g", "x"): ["a"]}), group="g")
    assert "row 0: group= names the field 'G', but the row has 'g', 'n'" in refusal(
        pl.DataFrame({"g": ["a"], "n": [1]}), group="G"
    )


def test_an_id_from_a_column_with_a_gap():
    frame = pd.DataFrame({"id": [7, 8, None], "n": [1, 2, 3]})
    assert "row 2: in the field 'id', group must be text, a whole number or a UUID, got a missing" in refusal(
        frame, stored_before=2, group="id"
    )
    frame = frame.dropna()
    for source in (frame, pl.from_pandas(frame), pa.table(frame), frame.to_dict("records"), frame.itertuples()):
        assert [group for group, _ in stored(source, group="id")] == ["7", "8"]
    assert [group for group, _ in stored(frame, group=lambda row: f"customer-{row['id']}")] == [
        "customer-7",
        "customer-8",
    ]


@each_form
def test_a_function_gets_the_same_row_from_each_library(form):
    row = {"n": 7, "at": NOON.replace(tzinfo=UTC), "day": NOON.date(), "price": Decimal("1.10"), "x": 0.5, "t": time(1)}
    seen = []
    stored(form(pa.Table.from_pylist([row, {}])), group=lambda one: seen.append(one) or "a")
    assert repr(seen) == repr([row, dict.fromkeys(row)])


@each_form
def test_keys_and_deduplication_ids(form):
    table = pa.table({"g": [Decimal("7.00")] * 3, "order": [1.0, None, 3.0], "once": ["x", "y", "x"]})
    with rqfast.connect(":memory:") as queue:
        ids = queue.publish_many(form(table), group="g", key="order", dedup_id="once")
        assert [one.key for one in queue.peek("7")] == ["1", None] and ids[0] == ids[2]


@each_form
@pytest.mark.parametrize(
    ("value", "cause"),
    [
        (b"private", "bytes in the field 'v'"),
        (timedelta(1), "imedelta in the field 'v'"),
        ({"files": [b"private"]}, "bytes in the field 'v.files[0]'"),
        (float("-inf"), "an infinite number in the field 'v'"),
        ([1.0, float("inf")], "an infinite number in the field 'v[1]'"),
    ],
)
def test_a_value_without_a_json_form(form, value, cause):
    table = pa.table({"g": ["a"] * 2500, "v": [None] * 2400 + [value] * 100})
    text = refusal(form(table), stored_before=2400, group="g")
    assert "row 2400: event cannot be stored as JSON" in text and cause in text and "private" not in text


@pytest.mark.parametrize("kind", [pa.timestamp("s"), pa.timestamp("us", "Asia/Tokyo")])
def test_a_date_beyond_the_year_9999(kind):
    table = pa.table({"g": ["a"], "v": pa.array([2**63 - 1], kind)})
    assert "DateOutOfRange in the field 'v'" in refusal(table, group="g")


@each_form
def test_the_option_encode_gets_plain_values(form):
    table = pa.table({"g": ["a"], "at": [NOON], "x": [float("nan")], "photo": [b"\x01"]})
    with rqfast.connect(":memory:", encode=lambda event: json.dumps(event, default=bytes.hex)) as queue:
        queue.publish_many(form(table), group="g")
        assert queue.claim().raw == '{"g": "a", "at": "2026-07-01T12:00:00", "x": null, "photo": "01"}'


def test_an_import_continues_with_another_library():
    table = pa.table({"g": [n % 7 for n in range(5000)], "at": [NOON + timedelta(n) for n in range(5000)]})
    with rqfast.connect(":memory:", compress=True) as queue:
        for number, form in enumerate(FORMS.values(), 1):
            assert len(queue.publish_many(form(table[: 500 * number]), group="g", resume="orders")) == 500
        assert queue.stats().messages == 500 * len(FORMS)


@each_form
def test_an_empty_table(form):
    assert stored(form(pa.table({"g": ["a"]}).slice(1)), group="g") == []


def test_a_frame_that_arrives_in_chunks(tmp_path):
    (tmp_path / "f.csv").write_text("g,n\n" + "a,1\n" * 5 + ",2\n")
    with pd.read_csv(tmp_path / "f.csv", chunksize=2) as chunks:
        assert "row 5: " in refusal(chunks, stored_before=5, group="g")


def test_a_stream_is_read_while_its_rows_are_stored():
    batch, read, ahead = pa.record_batch({"g": ["a"] * 1000}), [], []
    reader = pa.RecordBatchReader.from_batches(batch.schema, (read.append(1) or batch for _ in range(30)))
    with rqfast.connect(":memory:", max_in_flight=2000, max_batch=1000) as queue:
        queue.publish_many(reader, group="g", progress=lambda done: ahead.append(1000 * len(read) - done))
    assert len(read) == 30 and max(ahead) <= 3000


@pytest.mark.parametrize("make", [pa.table, pl.DataFrame, pd.DataFrame])
def test_a_group_comes_from_the_value_and_not_from_its_text_in_the_event(make):
    assert stored(make({"id": [Decimal("7.00")]}), group="id") == [("7", '{"id":"7.00"}')]
    assert "a whole number or a UUID, got date" in refusal(make({"id": [date(2026, 3, 1)]}), group="id")


def test_a_frame_without_a_group():
    assert "for the rows of a table, pass group=" in refusal(pd.DataFrame({"id": [1]}))


# Newer versions of numpy deprecate a time without a unit, but programs still pass it.
with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
    NO_TIME = np.datetime64("NaT")


@pytest.mark.parametrize(
    ("value", "expected"),
    [
        (pd.Timestamp("2026-07-01 12:00:00.000000001", tz="UTC"), '"2026-07-01T12:00:00.000000001+00:00"'),
        (np.datetime64("2026-07-01T12:00:00.5", "ns"), '"2026-07-01T12:00:00.500000"'),
        (np.datetime64("2026-07-01"), '"2026-07-01"'),
        (
            type("Later", (datetime,), {})(2026, 7, 1, tzinfo=timezone(timedelta(hours=2))),
            '"2026-07-01T00:00:00+02:00"',
        ),
        ([pd.NaT, pd.NA, NO_TIME, np.timedelta64("NaT", "s")], str([None] * 4)),
    ],
)
def test_publish_takes_the_values_of_frames(value, expected):
    with rqfast.connect(":memory:") as queue:
        queue.publish("a", value)
        assert queue.claim().raw == expected.replace("None", "null").replace(" ", "")


ALONE = """
import datetime, sys
sys.modules["pyarrow"] = None
import rqfast
with rqfast.connect(":memory:") as queue:
    queue.publish_many([{{"g": 1}}], group="g")
    assert not {{"numpy", "pandas", "polars", "pydantic", "msgspec", "sqlalchemy"}} & set(sys.modules)
    import {library}
    queue.publish_many({library}.DataFrame({{"g": ["a"], "at": [datetime.datetime(2026, 7, 1)]}}), group="g")
    print(queue.peek("a")[0].raw)
"""


@pytest.mark.slow
@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_no_other_library_is_needed_or_loaded(library):
    ran = subprocess.run([sys.executable, "-c", ALONE.format(library=library)], capture_output=True, text=True)
    assert ran.stdout == '{"g":"a","at":"2026-07-01T00:00:00"}\n', ran.stderr
