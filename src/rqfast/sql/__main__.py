"""Prints statements as they are sent, with their size and query plan. For people who change the SQL."""

import argparse
import difflib
import re
import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing

from .._core import for_prefix
from ..errors import ConfigError
from .loader import FILES, Block
from .names import check_queue
from .objects import numbered
from .registry import creating
from .statements import Statements
from .task_results import RESULTS_TABLE

# Statements for the index of a prefix are shown for this one.
PREFIX = "order-"


def _rendered(statements: Statements) -> list[tuple[Block, str]]:
    return [
        (FILES.blocks(source)[name], for_prefix(numbered(text, len(PREFIX)), f'["{PREFIX}"]'))
        for source in ("queue/", "operate/", "schema", "opening.sql", "verify.sql", "backup.sql")
        for name, text in statements.render(source).items()
    ]


def _create_queue(db: sqlite3.Connection, statements: Statements, queue: str | None) -> None:
    for statement, *parameters in creating(statements, queue):
        db.execute(str(statement), parameters)
    # Some tables and indexes are created by the first call that needs them. This ANALYZE creates an empty sqlite_stat1.
    for text in (RESULTS_TABLE, "ANALYZE sqlite_master"):
        db.executescript(text)
    for _, text in _rendered(statements):
        if re.match(r"CREATE (TABLE|INDEX|VIEW|TRIGGER(?=.* INSTEAD OF )) IF NOT EXISTS ", text):
            db.execute(text)
    # The check of a backup writes to sqlite_master.
    db.setconfig(sqlite3.SQLITE_DBCONFIG_DEFENSIVE, False)
    db.execute("PRAGMA writable_schema=ON")


def _plan(db: sqlite3.Connection, text: str) -> Iterator[str]:
    count = 0
    for number in re.findall(r"\?(\d*)", re.sub(r"'[^']*'", "", text)):
        count = max(count, int(number)) if number else count + 1
    depths: dict[int, int] = {}
    for node, parent, _, detail in db.execute(f"EXPLAIN QUERY PLAN {text}", [None] * count):
        depths[node] = depths.get(parent, 0) + 1
        yield "  " * depths[node] + detail


def _describe(db: sqlite3.Connection, block: Block, text: str) -> str:
    lines = [f"-- {block.name} in {block.file}, {len(text.encode())} bytes", text]
    if not text.startswith(("CREATE ", "DROP ")):
        try:
            lines += [f"-- plan of SQLite {sqlite3.sqlite_version}, without statistics", *_plan(db, text)]
        except sqlite3.Error as error:
            lines.append(f"-- no plan: {error}")
    return "\n".join(lines)


def main(arguments: Sequence[str] | None = None) -> None:
    """Print the statements that the command line names, or a list of all."""
    parser = argparse.ArgumentParser(prog="python -m rqfast.sql", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="a statement. Without one, list all by size")
    parser.add_argument("--queue", help="the name of the queue, or prefix:harel. Longer names make longer statements")
    options = parser.parse_args(arguments)
    try:
        queue = check_queue(options.queue)
    except ConfigError as error:
        parser.error(str(error))
    statements = Statements(queue)
    rendered = _rendered(statements)
    known = {block.name for block, _ in rendered}
    for name in options.names:
        if name not in known:
            similar = ", ".join(difflib.get_close_matches(name, known))
            parser.error(f"there is no statement {name!r}; try {similar or 'no name, which lists them'}")
    if not options.names:
        for size, name, file in sorted((len(text.encode()), block.name, block.file) for block, text in rendered):
            print(f"{size:5}  {name:24}  {file}")
        return
    with closing(sqlite3.connect(":memory:")) as db:
        _create_queue(db, statements, queue)
        print("\n\n".join(_describe(db, block, text) for block, text in rendered if block.name in options.names))


if __name__ == "__main__":
    main()
