"""The core finds parameters at the positions that the headers of the .sql files give them."""

from __future__ import annotations

from rqfast import _core
from rqfast.sql.loader import FILES, SqlFiles, read_files

HEADERS = {
    name: tuple(block.headers.get("parameters", "").replace(",", " ").split())
    for name, block in FILES.blocks("queue/").items()
}


def test_the_core_has_the_headers_of_the_files() -> None:
    assert {name: HEADERS[name] for name in _core.PARAMETERS} == _core.PARAMETERS


def test_the_core_knows_each_of_its_statements_that_takes_the_time() -> None:
    assert {name for name in _core.STATEMENTS if "now" in HEADERS[name]} <= _core.PARAMETERS.keys()


def test_each_statement_for_the_index_of_a_prefix_gets_its_length() -> None:
    # With a mark in the fragment has_prefix, the statements that include it can be told from the others.
    files = read_files()
    files["queue/prefixes.sql"] = files["queue/prefixes.sql"].replace("length({prefix})", "MARK(length({prefix}))")
    texts = {name: text for name, text in SqlFiles(files).templates("queue/").items() if "MARK(" in text}
    assert {"claim_indexed", "look_indexed"} <= texts.keys()
    for name, text in texts.items():
        assert _core.for_prefix(text, '["ab","ac"]').count("MARK(2)") == text.count("MARK("), name
