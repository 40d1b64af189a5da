"""`rqfast publish` reads Parquet and Feather files."""

import gzip
import json
import random
import struct
import subprocess
import sys
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import duckdb
import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import rqfast
from tests.support.command import COMMAND, call

pytestmark = pytest.mark.usefixtures("folder")

TABLE = pa.table(
    {
        "Customer": [7.0, 8.0, 7.0],
        "order": [2**62 + 1, None, 3],
        "at": [datetime(2026, 3, 1, tzinfo=UTC), None, None],
        "price": [Decimal("1.10"), Decimal("2.00"), None],
        "note": [" a ", "", None],
    }
)
EVENTS = [
    ("7", f'{{"Customer":7.0,"order":{2**62 + 1},"at":"2026-03-01T00:00:00+00:00","price":"1.10","note":" a "}}'),
    ("7", '{"Customer":7.0,"order":3,"at":null,"price":null,"note":null}'),
    ("8", '{"Customer":8.0,"order":null,"at":null,"price":"2.00","note":""}'),
]


def write_arrow(open_writer):
    def write(table, path):
        with open_writer(path, table.schema) as writer:
            writer.write_table(table, 2)

    return write


WRITERS = {
    "parquet": lambda table, path: pq.write_table(table, path, row_group_size=2),
    "feather": write_arrow(pa.ipc.new_file),
    "stream": write_arrow(pa.ipc.new_stream),
    "parquet of polars": lambda table, path: pl.from_arrow(table).write_parquet(path),
    "feather of polars": lambda table, path: pl.from_arrow(table).write_ipc(path, compression="zstd"),
}
ARGUMENTS = ["publish", "-u", "q.db", "--create", "--group-field", "customer"]


def publish(*options):
    return call(*ARGUMENTS, "--file", "input", *options)


def stored(groups="78"):
    with rqfast.connect("q.db") as queue:
        return [(group, one.raw) for group in groups for one in queue.peek(group, 1000)]


@pytest.mark.parametrize("write", WRITERS.values(), ids=WRITERS)
def test_each_format_also_gzipped(write):
    write(TABLE, "input")
    assert publish("--dry-run").ok.out.startswith("Checked 3 messages")
    assert publish().ok and stored() == EVENTS
    Path("input").write_bytes(gzip.compress(Path("input").read_bytes()))
    assert publish("--json").ok.json[0]["published"] == 3


@pytest.mark.parametrize("name", ["parquet", "feather"])
def test_the_index_of_a_frame(name):
    frame = pd.DataFrame({"n": [1, 2]}, index=pd.RangeIndex(7, 9, name="customer"))
    WRITERS[name](pa.Table.from_pandas(frame), "input")
    assert publish().ok and stored() == [("7", '{"customer":7,"n":1}'), ("8", '{"customer":8,"n":2}')]


@pytest.mark.slow
def test_a_pipe():
    pq.write_table(TABLE, "input")
    subprocess.run([*COMMAND, *ARGUMENTS], input=Path("input").read_bytes(), capture_output=True, check=True)
    assert stored() == EVENTS


def test_keys_ids_and_prefixes():
    pq.write_table(TABLE.slice(0, 2), "input")
    options = ["--group-prefix", "c-", "--key-field", "order", "--dedup-field", "customer", "--json"]
    assert [publish(*options).ok.json[0]["duplicates"] for _ in range(2)] == [0, 2]
    with rqfast.connect("q.db") as queue:
        assert [queue.peek(group)[0].key for group in ("c-7", "c-8")] == [str(2**62 + 1), None]


def test_bad_rows_stop_or_are_rejected():
    rows = [{"customer": 7, "n": n, "photo": None} for n in range(20_000)]
    rows[900]["customer"], rows[19_000]["photo"] = None, b"\x01"
    pq.write_table(pa.Table.from_pylist(rows), "input")
    ran = publish("--resume", "state")
    assert ran.status == 1 and ran.err.startswith("rqfast: row 901: ") and "900 messages were published" in ran.err
    [result] = publish("--resume", "state", "--reject", "bad", "--json").ok.json
    assert (result["published"], result["duplicates"], result["rejected"]) == (19_098, 0, 2)
    first, second = map(json.loads, Path("bad").read_text().splitlines())
    assert (first["line"], second["line"]) == (901, 19_001)
    assert "bytes in the field 'photo'" in second["cause"] and json.loads(second["text"])["photo"] == "01"


@pytest.mark.parametrize(
    ("options", "text"),
    [
        (["--key-field", "id"], "the column 'id'; its columns are Customer, order"),
        (["--format", "csv"], "binary file in the format parquet"),
        (["--format", "feather"], "not an Arrow (Feather) file"),
    ],
)
def test_wrong_options(options, text):
    pq.write_table(TABLE, "input")
    ran = publish(*options)
    assert ran.status == 1 and text in ran.err and stored() == []
    assert "needs --group-field" in call("publish", "--dry-run", "--file", "input").err


@pytest.mark.slow
@pytest.mark.parametrize("name", ["parquet", "feather", "stream"])
def test_a_damaged_file_gets_an_error(name):
    WRITERS[name](TABLE, "input")
    whole, dice = Path("input").read_bytes(), random.Random(1)
    Path("input").write_bytes(whole[:-20])
    assert "is damaged, incomplete or not" in publish("--dry-run").err
    for _ in range(60):
        at = dice.randrange(8, len(whole))
        Path("input").write_bytes(whole[:at] + dice.randbytes(1) + whole[at + 1 :])
        ran = publish("--dry-run")
        assert (ran.status, ran.err[:8]) in ((0, ""), (1, "rqfast: ")), at


@pytest.mark.parametrize("open_writer", [pa.ipc.new_file, pa.ipc.new_stream])
def test_a_damaged_offset_does_not_put_other_bytes_into_an_event(open_writer):
    write_arrow(open_writer)(pa.table({"Customer": [7, 8], "note": ["abc", "de"]}), "input")
    whole, offsets = Path("input").read_bytes(), struct.pack("<3i", 0, 3, 5)
    assert whole.count(offsets) == 1
    Path("input").write_bytes(whole.replace(offsets, struct.pack("<3i", 0, 7, 5)))
    ran = publish("--dry-run")
    assert ran.status == 1 and "is damaged, incomplete or not" in ran.err


@pytest.mark.parametrize(("name", "text"), [("parquet", "a Parquet file"), ("feather", "an Arrow (Feather) file")])
def test_without_pyarrow_the_error_names_the_extra(name, text, monkeypatch):
    WRITERS[name](TABLE, "input")
    monkeypatch.setitem(sys.modules, "pyarrow", None)
    ran = publish()
    assert ran.status == 1 and text in ran.err and "rqfast[arrow]" in ran.err


def test_an_older_pyarrow_is_refused(monkeypatch):
    pq.write_table(TABLE, "input")
    monkeypatch.setattr(pa, "__version__", "16.1.0")
    assert "pyarrow must have version 17 or newer, got 16.1.0" in publish().err


def test_the_timestamps_of_spark():
    table = pa.table({"customer": [7], "to": [datetime(9999, 12, 31)]})
    pq.write_table(table, "input", use_deprecated_int96_timestamps=True, store_schema=False)
    assert publish().ok and stored() == [("7", '{"customer":7,"to":"9999-12-31T00:00:00"}')]


# The type, and a function that puts bytes or their text into a value of it.
BYTES = {
    "plain": (pa.binary(), lambda one: one),
    "large": (pa.large_binary(), lambda one: one),
    "fixed": (pa.binary(2), lambda one: one),
    "dictionary": (pa.dictionary(pa.int32(), pa.binary()), lambda one: one),
    "nested": (pa.list_(pa.struct({"x": pa.binary()})), lambda one: [{"x": one}, None]),
    "key": (pa.map_(pa.binary(), pa.int8()), lambda one: {one: 1}),
}


@pytest.mark.parametrize("name", ["parquet", "feather", "stream"])
@pytest.mark.parametrize(("kind", "value"), BYTES.values(), ids=BYTES)
def test_bytes(name, kind, value):
    column = pa.array([None, value("é".encode()), value(b"\xff\xfe")], kind)
    WRITERS[name](pa.table({"customer": [7] * 3, "v": column}), "input")
    error = publish("--dry-run").err
    assert "row 2: " in error and "field 'v" in error and "--bytes text or --bytes base64" in error
    error = publish("--bytes", "text").err
    assert "row 3: " in error and "field 'v" in error and "UTF-8" in error and "--bytes base64" in error
    assert publish("--bytes", "base64").ok
    assert [json.loads(raw)["v"] for _, raw in stored()] == [None, value("é"), None, value("w6k="), value("//4=")]


@pytest.mark.parametrize("write", WRITERS.values(), ids=WRITERS)
def test_bytes_as_ids(write):
    write(pa.table({"customer": [b"7", b"7"], "id": [b"k", b"k"]}), "input")
    assert "--bytes" in publish().err
    for form, group, key in [("text", "7", "k"), ("base64", "Nw==", "aw==")]:
        assert publish("--bytes", form, "--key-field", "id", "--dedup-field", "id").ok
        with rqfast.connect("q.db") as queue:
            assert [one.key for one in queue.peek(group)] == [key]


@pytest.mark.parametrize("name", ["parquet", "feather of polars"])
def test_a_row_over_the_size_limit_can_be_rejected(name):
    WRITERS[name](pa.table({"customer": [7] * 3, "v": ["x", "y" * (17 << 20), "z"]}), "input")
    assert publish("--resume", "state").err.startswith("rqfast: row 2: event must have at most")
    assert publish("--resume", "state", "--reject", "bad").ok
    assert [json.loads(raw)["v"] for _, raw in stored()] == ["x", "z"]
    rejected = json.loads(Path("bad").read_text())
    assert rejected["line"] == 2 and "in the field 'v'" in rejected["cause"]


@pytest.mark.slow
def test_damaged_details_of_a_column_do_not_abort_the_process():
    pq.write_table(TABLE, "input", store_schema=False)
    whole, optional, required = Path("input").read_bytes(), b"\x25\x02\x18\x04note", b"\x25\x00\x18\x04note"
    assert whole.count(optional) == 1
    Path("input").write_bytes(whole.replace(optional, required))
    ran = subprocess.run([*COMMAND, *ARGUMENTS, "--file", "input"], capture_output=True, text=True)
    assert ran.returncode == 1 and "is damaged, incomplete or not" in ran.stderr


def test_the_advice_for_bytes_continues_an_import():
    pq.write_table(pa.table({"customer": [7] * 4, "photo": [None, b"a", b"\xff", b"b"]}), "input")
    resume = ("--resume", "state")
    assert publish(*resume).err.endswith("1 message was published; then run the same command again to continue\n")
    assert "--reject FILE" in publish(*resume, "--bytes", "text").err
    [result] = publish(*resume, "--bytes", "text", "--reject", "bad", "--json").ok.json
    assert (result["published"], result["rejected"]) == (1, 1)


def test_an_interval_is_no_text():
    with duckdb.connect() as db:
        db.sql("SELECT 7 AS customer, INTERVAL 1 DAY AS wait").write_parquet("input")
    assert "the column 'wait' has intervals; save them as text" in publish("--bytes", "text").err
    assert stored() == []


@pytest.mark.skipif(not hasattr(pl, "Int128"), reason="this version of polars has no such column")
def test_a_type_that_pyarrow_lacks_is_no_damage():
    pl.DataFrame({"customer": pl.Series([7], dtype=pl.Int128)}).write_parquet("input")
    assert "64 bits not implemented; nothing was published; save the file again" in publish().err
