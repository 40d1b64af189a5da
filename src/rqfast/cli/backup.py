"""`rqfast backup`: copy a whole database into a checked file."""

from __future__ import annotations

from typing import Annotated

import typer

from ..maintenance.backup import write_backup
from .common.backup_file import File, Stages, backup_path, clean_up_on_sigterm, describe_unchecked
from .common.console import print_result, redact_url
from .common.database import resolve_database
from .common.options import Json, Url


def backup(
    file: File,
    url: Url = None,
    overwrite: Annotated[
        bool, typer.Option("--overwrite", help="Replace FILE even if it is not an unchanged backup.")
    ] = False,
    json: Json = False,
) -> None:
    """Copy the whole database into a file, with all queues and your own tables. Programs can keep running.

    An existing FILE must be empty or an unchanged backup. It is replaced after the new backup has passed its check.
    """
    path, where = backup_path(file), resolve_database(url)
    with clean_up_on_sigterm(), Stages() as stages:
        done = write_backup(where, path, stages.report, overwrite=overwrite)
    values = {"database": redact_url(where.url), "file": file, "tables": len(done.tables), "bytes": done.size}
    text = f"Saved a {'partly ' if done.unchecked else ''}checked backup of {redact_url(where.url)} as {file}."
    print_result(json, values | {"unchecked": [one.name for one in done.unchecked]}, text + describe_unchecked(done))
