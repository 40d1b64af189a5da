"""Check a copy of a database, although Python's SQLite may lack some of the SQL that its user wrote."""

import re
import sqlite3
from dataclasses import dataclass
from pathlib import Path

from ..sql.loader import FILES

SQL: dict[str, str] = FILES.templates("backup.sql")
UNREADABLE = "malformed database schema"
# Every supported SQLite understands these objects, so any problem with them is damage.
_OURS = re.compile(r"(rqfast|sqlite)_.*|(.*_transport_)?(messages|groups)")
# The other reasons for which SQLite cannot read an object do not come from its SQL.
_DAMAGE = re.compile(r"|orphan index|invalid rootpage|.* already exists")
# The first byte of a page of an ordinary table.
_TABLE_PAGES = (b"\x05", b"\x0d")
# The owner of the placeholder indexes has no rows for their entries.
_FINE = re.compile(r"ok|wrong # of entries in index rqfast_unchecked_\d+")
_MISSING = re.compile(r"no such collation sequence: (?P<collation>.+)|(unknown|no such) function: (?P<function>[^(]+)")


@dataclass(frozen=True)
class Unchecked:
    """An object of the user of which only the pages were checked.

    Attributes:
        kind: "table", "index", "view" or "trigger".
        sql: its definition if Python's SQLite cannot even read that. It then cannot open the database at all.
    """

    kind: str
    name: str
    reason: str
    sql: str | None = None

    def __str__(self) -> str:
        return f"{self.kind} {self.name} ({self.reason})"


def find_damage(db: sqlite3.Connection, path: Path, *, is_newer: bool) -> tuple[str, list[Unchecked]]:
    """Return the first damage or "", and the objects that could not be checked. The database does not change.

    Damaged SQL looks like new SQL. So it is accepted only if `is_newer` says that a newer SQLite wrote the file.
    """
    db.execute("PRAGMA ignore_check_constraints=ON")
    db.execute("PRAGMA writable_schema=RESET")
    db.execute("BEGIN")
    try:
        unchecked: list[Unchecked] = []
        while problem := _problem(db):
            db.execute("PRAGMA writable_schema=ON")
            if problem.startswith(UNREADABLE):
                found = _unreadable(db, problem) if is_newer else []
            else:
                found = _uncheckable(db, is_newer)
            if not found:
                break
            if not _can_write_schema(db):
                return _problem_besides(db, found), found
            if not unchecked:
                db.execute(SQL["placeholder_owner"])
            for one in found:
                for page in remove_object(db, one.name):
                    db.execute(SQL["placeholder_table" if _has_rowids(db, path, page) else "placeholder_index"], [page])
            unchecked += found
            db.execute("PRAGMA writable_schema=RESET")
        return problem, unchecked
    finally:
        db.rollback()


def _problem(db: sqlite3.Connection) -> str:
    """Check the whole database. Return the first problem, or why the check cannot run, or ""."""
    try:
        results = db.execute(SQL["check_all"]).fetchall()
    except sqlite3.DatabaseError as error:
        if _is_missing_feature(error) or str(error).startswith(UNREADABLE):
            return str(error)
        raise
    problem = next((result for (result,) in results if not _FINE.fullmatch(result)), "")
    # One result has a heading, and a line for each damaged page.
    return " ".join(problem.splitlines()[:2])


def _can_write_schema(db: sqlite3.Connection) -> bool:
    """Return False if SQLite has stayed in its defensive mode."""
    try:
        db.execute(SQL["object_remove"], [None])
    except sqlite3.OperationalError as error:
        if not _is_missing_feature(error):
            raise
        return False
    return True


def _problem_besides(db: sqlite3.Connection, unchecked: list[Unchecked]) -> str:
    """Check the other tables one by one, and then the pages of the whole file. This needs no placeholders."""
    names = {one.name for one in unchecked}
    for (table,) in db.execute(SQL["tables"]).fetchall():
        if table not in names and (result := db.execute(SQL["check_table"], [table]).fetchall()[0][0]) != "ok":
            return " ".join(result.splitlines()[:2])
    added: set[str] = set()
    while True:
        try:
            [(result,)] = db.execute(SQL["check_pages"]).fetchall()
        except sqlite3.OperationalError as error:
            missing = _MISSING.search(str(error))
            if missing is None or missing[0] in added:
                raise
            # The check of pages ignores their results, but SQLite needs all collations and functions to start it.
            added.add(missing[0])
            if missing["collation"]:
                db.create_collation(missing["collation"], lambda *_: 0)
            else:
                db.create_function(missing["function"], -1, lambda *_: 0, deterministic=True)
        else:
            return " ".join(result.splitlines()[:2]) if result.startswith("*** in database") else ""


def _is_missing_feature(error: sqlite3.Error) -> bool:
    return getattr(error, "sqlite_errorcode", 0) & 0xFF == sqlite3.SQLITE_ERROR


def _unreadable(db: sqlite3.Connection, problem: str) -> list[Unchecked]:
    """Return the object that an error names, unless it is damaged."""
    for (name,) in db.execute(SQL["object_names"]).fetchall():
        reason = problem.removeprefix(f"{UNREADABLE} ({name}) - ")
        if reason != problem and isinstance(name, str) and not _OURS.fullmatch(name) and not _DAMAGE.fullmatch(reason):
            objects = db.execute(SQL["objects"], [name]).fetchall()
            return [
                Unchecked(kind, name, reason, sql)
                for _, kind, other, _, sql in objects
                if other == name and _is_definition(kind, sql)
            ]
    return []


def _is_definition(kind: object, sql: object) -> bool:
    """Return whether a text is one whole CREATE statement, without the final semicolon, as SQLite stores it."""
    if not isinstance(sql, str) or "\0" in sql or kind not in ("table", "index", "view", "trigger"):
        return False
    if not re.match(rf"CREATE (UNIQUE |VIRTUAL )?{str(kind).upper()} ", sql):
        return False
    has_end = any(sqlite3.complete_statement(sql[: found.end()]) for found in re.finditer(";", sql))
    return not has_end and sqlite3.complete_statement(f"{sql}\n;")


def _uncheckable(db: sqlite3.Connection, is_newer: bool) -> list[Unchecked]:
    """Return the tables whose check needs a function or collation that is missing, or that has changed."""
    found = []
    for (table,) in db.execute(SQL["tables"]).fetchall():
        try:
            [(result,)] = db.execute(SQL["check_table"], [table]).fetchall()
            may_differ = result != "ok" and is_newer and not _OURS.fullmatch(table)
            if may_differ and db.execute(SQL["is_computed"], [table]).fetchall()[0][0]:
                found.append(Unchecked("table", table, f"damaged, or computed by a newer SQLite: {result}"))
        except sqlite3.OperationalError as error:
            if not _is_missing_feature(error):
                raise
            found.append(Unchecked("table", table, str(error)))
    return found


def remove_object(db: sqlite3.Connection, name: str) -> list[int]:
    """Remove an object with its indexes and triggers from a writable schema. Return their first pages."""
    objects = db.execute(SQL["objects"], [name]).fetchall()
    for rowid, *_ in objects:
        db.execute(SQL["object_remove"], [rowid])
    return [page for _, _, _, page, _ in objects if isinstance(page, int) and page > 0]


def _has_rowids(db: sqlite3.Connection, path: Path, page: int) -> bool:
    """Return whether a page belongs to an ordinary table. A table WITHOUT ROWID is stored like an index."""
    [(page_size,)] = db.execute("PRAGMA page_size").fetchall()
    with path.open("rb") as stream:
        stream.seek((page - 1) * page_size)
        return stream.read(1) in _TABLE_PAGES
