"""`Database.query` returns the same values on each backend."""

from contextlib import closing

import pytest

import rqfast


@pytest.mark.not_on("async", reason="both forms build the same query")
@pytest.mark.parametrize("declared", ["BLOB", "BYTEA"])
def test_a_blob_arrives_as_bytes_and_text_as_text(q, declared):
    values = [b"\xff\x00a", b"", "/wBh", "[1]", None, 7]
    table = q.table("messages").strip('"') + "_files"
    with closing(rqfast.connect(q.url, **q.options)) as queue:
        database = rqfast.Database(queue)
        database.execute(f"CREATE TABLE {table}(content {declared})")
        for value in values:
            database.execute(f"INSERT INTO {table} VALUES(?)", value)
        found = database.query(f"SELECT content FROM {table} ORDER BY rowid")
        database.execute(f"DROP TABLE {table}")
    assert found == [[value] for value in values]
