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

import pandas as pd
import polars as pl
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import rqfast
from tests.cli.command import COMMAND, call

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
