"""Turns frames, cursors and records into messages, for `publish_many(group=)` and `rqfast publish`.

rows.py            the message of each row
paths.py           the field that a name such as `repo.name` means
ids.py             the values that can name a group, a key or a deduplication id
sources.py         recognizes an input, and reads it piece by piece
query_results.py   the records in the results of SQLAlchemy and Django
versions.py        the oldest version of each library
cutting.py         decides how many rows a piece has
pieces.py          a piece of a table as columns of plain values, and their events
indexes.py         the indexes of pandas that may be left out
*_columns.py       gets such columns from one library. It is imported when a table of that library arrives
arrow_layout.py    the parts and the sizes of Arrow's arrays
parquet_file.py    the batches of a Parquet file
duckdb_results.py  the columns of DuckDB that Arrow would change
polars_queries.py  the result of a `LazyFrame`
"""
