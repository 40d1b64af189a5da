"""A value of a table is stored as it is, or refused with its row and field."""

import json
import struct
from base64 import b64decode, b64encode
from datetime import date, datetime
from decimal import Decimal
from io import BytesIO

import msgspec
import numpy as np
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pyarrow.parquet.encryption as encryption
import pydantic
import pytest

import rqfast
from tests.tables.stored import refusal, stored

MOMENTS = [datetime.max, datetime.min, datetime(1, 1, 1, 1), datetime(1960, 5, 6, 7, 8, 9, 10), datetime(2026, 3, 1)]


def table(array):
    return pa.table({"g": ["a"] * len(array), "v": array})


def values(source):
    return [json.loads(raw)["v"] for _, raw in stored(source, group="g")]


def spark_file(array, **options):
    file = BytesIO()
    pq.write_table(table(array), file, use_deprecated_int96_timestamps=True, **options)
    return file


@pytest.mark.parametrize("options", [{}, {"store_schema": False, "use_dictionary": False, "row_group_size": 2}])
def test_int96_timestamps(options, tmp_path):
    file, path = spark_file([*MOMENTS, None], **options), tmp_path / "rows.parquet"
    path.write_bytes(file.getvalue())
    for source in (file, path, str(path), pa.py_buffer(file.getvalue())):
        with pq.ParquetFile(source) as opened:
            assert values(opened) == [*map(datetime.isoformat, MOMENTS), None]
            assert len(opened.read()) == 6, "the user's file stays open"
    assert values(pq.ParquetFile(file, coerce_int96_timestamp_unit="ms"))[3] == "1960-05-06T07:08:09"


def test_nested_int96_timestamps():
    moment = pa.timestamp("us")
    kind = pa.struct({"all": pa.list_(moment), "by": pa.map_(moment, moment)})
    file = spark_file(pa.array([None, {"all": MOMENTS, "by": [tuple(MOMENTS[:2])]}], kind))
    texts = [one.isoformat() for one in MOMENTS]
    assert values(pq.ParquetFile(file)) == [None, {"all": texts, "by": {texts[0]: texts[1]}}]


def test_the_limits_of_int96_timestamps():
    whole = spark_file(pa.array([77], pa.timestamp("ns")), compression="none").getvalue()

    def with_value(nanoseconds, day):
        return pq.ParquetFile(
            BytesIO(whole.replace(struct.pack("<qi", 77, 2440588), struct.pack("<qi", nanoseconds, day)))
        )

    assert values(with_value(86400 * 10**9 - 1, 5373484)) == ["9999-12-31T23:59:59.999999999"]
    assert values(with_value(-1, 2440588)) == ["1969-12-31T23:59:59.999999999"]
    for day in (5373485, 1721425, -1):
        assert "DateOutOfRange in the field 'v'" in refusal(with_value(0, day), group="g")


class Keys(encryption.KmsClient):
    def wrap_key(self, key, name):
        return b64encode(key)

    def unwrap_key(self, key, name):
        return b64decode(key)


@pytest.mark.parametrize("plaintext_footer", [False, True])
def test_an_encrypted_file(plaintext_footer):
    factory, service = encryption.CryptoFactory(lambda _: Keys()), encryption.KmsConnectionConfig()
    keys = encryption.EncryptionConfiguration("k", column_keys={"k": ["g", "v"]}, plaintext_footer=plaintext_footer)
    file = spark_file([datetime.max], encryption_properties=factory.file_encryption_properties(service, keys))

    def opened(**options):
        return pq.ParquetFile(file, decryption_properties=factory.file_decryption_properties(service), **options)

    assert 'coerce_int96_timestamp_unit="us"' in refusal(opened(), group="g")
    assert values(opened(coerce_int96_timestamp_unit="us")) == [datetime.max.isoformat()]


def mapping(key, *entries):
    return pa.array([[], list(entries)], pa.map_(key, pa.int8()))


REFUSED = {
    "repeated key": (mapping(pa.string(), ("k", 1), ("k", 2)), "MapWithRepeatedKey"),
    "key of bytes": (mapping(pa.binary(), (b"k", 1)), "key must be str"),
    "list as key": (mapping(pa.list_(pa.int8()), ([1], 1)), "key must be str"),
    "late key": (mapping(pa.date32(), (2**30, 1)), "key must be str"),
    "date64 with time": (pa.array([0, 1000]).view(pa.date64()), "DateWithTimeOfDay"),
    "late date64": (pa.array([0, 2**32 * 86_400_000]).view(pa.date64()), "DateOutOfRange"),
    "24:00": (pa.array([0, 86400 * 10**6]).view(pa.time64("us")), "TimeOutOfRange"),
    "negative time": (pa.array([0, -1]).view(pa.time64("ns")), "TimeOutOfRange"),
    "long duration": (pa.array([None, 2**62], pa.duration("s")), "TimeOutOfRange"),
    "broken text": (pa.array([b"a", b"\xff"]).view(pa.string()), "InvalidUtf8"),
    "periods": (pa.ListArray.from_arrays([0, 0, 1], pa.array(pd.period_range("2026", periods=1).array)), "Period"),
}


@pytest.mark.parametrize(("array", "cause"), REFUSED.values(), ids=REFUSED)
def test_a_value_that_would_change_is_refused(array, cause):
    text = refusal(table(array), stored_before=1, group="g")
    assert "row 1: " in text and f"{cause} in the field 'v" in text


class Tagged(pa.ExtensionType):
    def __init__(self, storage):
        super().__init__(storage, "test.tagged")

    def __arrow_ext_serialize__(self):
        return b""

    @classmethod
    def __arrow_ext_deserialize__(cls, storage, serialized):
        return cls(storage)


def test_a_value_keeps_its_form_inside_other_types():
    times, floats = pa.array([0, 1, 2], pa.time64("ns")), pa.array([0.1, 0.2, 0.3], pa.float32())
    first, second = "00:00:00.000000001", "00:00:00.000000002"
    codes, places = pa.array([1, 0, 1], pa.int8()), pa.array([0, 1, 2], pa.int32())
    assert values(table(Tagged(times.type).wrap_array(times))[1:]) == [first, second]
    assert values(table(pa.UnionArray.from_sparse(codes, [times, floats]))[1:]) == [first, 0.3]
    assert values(table(pa.UnionArray.from_dense(codes, places, [times, floats]))[1:]) == [first, 0.3]
    assert values(table(pa.RunEndEncodedArray.from_arrays([2, 4, 9], times))[3:6]) == [first, second, second]
    assert values(table(pa.ListViewArray.from_arrays([2, 1], [1, 2], times))) == [[second], [first, second]]
    assert values(table(mapping(pa.date32(), (date.max, 1)))[1:]) == [{"9999-12-31": 1}]


def test_float16():
    numbers = np.array([0.1, 65504], "float16")
    assert values(table(numbers)) == values(pd.DataFrame({"g": "a", "v": numbers})) == [0.0999755859375, 65504]


@pytest.mark.parametrize("make", [pa.table, pl.DataFrame, pd.DataFrame])
def test_a_float32_that_has_lost_digits_is_no_id(make):
    frame = make({"id": np.array([2**24 - 1, 123456789], "float32")})
    assert "row 1: in the field 'id'" in refusal(frame, stored_before=1, group="id")
    assert "LostDigits" in refusal(frame, stored_before=1, group=lambda row: row["id"], dedup_id="id")


def test_sparse_timestamps():
    frame = pd.DataFrame({"g": "a", "v": pd.arrays.SparseArray(pd.to_datetime(["2026-03-01", None]))})
    assert values(frame) == ["2026-03-01T00:00:00", None]


def test_a_missing_array_of_polars_moves_no_items():
    pairs, pair = [[1, 2], None, [3, 4], [5, None]], pl.Array(pl.Int64, 2)
    frame = pl.DataFrame({"g": "a", "v": pl.Series(pairs, dtype=pair)})
    assert values(frame) == pairs
    assert values(frame.group_by("g").agg("v")) == [pairs]
    assert values(frame.with_columns(pl.struct("v"))) == [{"v": one} for one in pairs]


def test_a_query_that_fails_stores_no_row(tmp_path):
    def query(bad):
        cells = ["n/a" if n == bad else str(n) for n in range(40_000)]
        pq.write_table(table(cells), path := tmp_path / f"{bad}.parquet", row_group_size=1000)
        return pl.scan_parquet(path).with_columns(pl.col("v").cast(pl.Int64))

    assert "n/a" in refusal(query(35_500), group="g")
    seen = []
    with rqfast.connect(":memory:") as queue:
        queue.publish_many(query(None), group=lambda row: seen.append(row["v"]) or "a")
    assert seen == list(range(40_000))


def test_a_query_with_objects():
    assert values(pl.LazyFrame({"g": ["a"], "v": pl.Series([Decimal("1.0")], dtype=pl.Object)})) == ["1.0"]


def test_masked_values_are_missing():
    assert values([{"g": "a", "v": np.ma.array([1, 2], mask=[False, True])}]) == [[1, None]]


class Model(pydantic.BaseModel):
    g: str
    tags: set[int]
    v: object


class Struct(msgspec.Struct):
    g: str
    v: object


@pytest.mark.parametrize(
    "row", [Model(g="a", tags={1}, v=np.int64(1)), Model(g="a", tags={1}, v=b"\xff"), Struct("a", np.int64(1))]
)
def test_the_field_that_a_model_cannot_write_is_named(row):
    text = refusal([row], group="g")
    if type(row).__name__ == "Struct":
        assert "row 0: event cannot be stored as JSON: " in text and "is unsupported in the field 'v'; " in text
    else:
        assert "row 0: in the field 'v': " in text
