"""`rqfast restore`: replace a whole database with a backup."""

from __future__ import annotations

from contextlib import ExitStack

from ..maintenance.backup import count_tables, read_backup, restore_backup
from ..texts.text import count
from .common.backup_file import File, Stages, backup_path, clean_up_on_sigterm, describe_unchecked
from .common.console import print_error, print_result, redact_url
from .common.database import resolve_database
from .common.options import Json, Url, Yes
from .common.text import confirm_or_exit


def restore(file: File, url: Url = None, yes: Yes = False, json: Json = False) -> None:
    """Replace the whole database with a backup. Asks for confirmation if the database has any tables.

    All queues and your own tables are replaced. The backup of a file can go into a cluster, and the other way round.
    FILE can also be a gzipped backup that rqlite made.
    """
    path, where = backup_path(file), resolve_database(url)
    name = redact_url(where.url)
    with clean_up_on_sigterm(), ExitStack() as stack:
        with Stages() as stages:
            backup = stack.enter_context(read_backup(where, path, stages.report))
        tables = count_tables(where)
        if tables != 0:
            state = "is damaged or is no database" if tables is None else f"has {count(tables, 'table')}"
            confirm_or_exit(lambda: f"{name} {state}. Permanently replace everything in it with {file}?", yes)
        try:
            with Stages() as stages:
                kept = restore_backup(where, backup, stages.report)
        except KeyboardInterrupt:
            print_error("interrupted; the database has either its old content or the whole backup")
            raise
    text = f"Restored {name} from {file}.{describe_unchecked(backup)}"
    if backup.left_out:
        text += (
            f" It cannot open a file with such views, so these are only in the backup: {', '.join(backup.left_out)}."
        )
    if kept:
        text += f" The damaged file is now {kept}. Restart all programs that had it open."
    values = {"database": name, "file": file, "tables": len(backup.tables), "bytes": backup.size}
    notes = {"unchecked": [one.name for one in backup.unchecked], "left_out": backup.left_out}
    print_result(json, values | {"damaged": str(kept) if kept else None} | notes, text)
