"""`rqfast schema`: show, check and upgrade the tables, and finish the migration from harel."""

from __future__ import annotations

import asyncio
from dataclasses import asdict

import typer

from ..maintenance.schema_admin import DatabaseSchema, check_schema, finish_migration, read_schema
from ..sql.migrations import needs_upgrade
from ..sql.names import is_shared
from ..sql.objects import LEGACY_TRIGGERS
from ..texts.text import count, describe_queue
from ..transport.connect import connect
from .common.console import json_line, print_facts, print_result, print_text, redact_url
from .common.database import resolve_database
from .common.exit_codes import FAILED
from .common.options import Json, OneQueue, Queue, Url
from .common.text import suggest_command

schema = typer.Typer(name="schema", help="Show, check or upgrade the tables of a database.", no_args_is_help=True)


@schema.command("show")
def show_schema(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Show the queues of a database, the version of their tables, and whether old workers can use the default queue.

    Old workers are those of harel and the pure-Python transport. Use --queue prefix:harel for harel's tables.
    """
    where = resolve_database(url)
    found = asyncio.run(read_schema(where, queue))
    if json:
        json_line({"database": redact_url(where.url)} | asdict(found))
        return
    queues = ", ".join(f"{name or '(default)'} (version {version})" for name, version in found.queues.items())
    rows = {"database": redact_url(where.url), "queues": queues or "none"}
    if (queue or "") in found.queues and is_shared(queue or None):
        rows["old workers"] = _old_workers(found, where.is_rqlite)
    elif found.plain:
        rows["plain tables"] = "not upgraded yet; to use them, run `rqfast schema upgrade`"
    print_facts(rows)


def _old_workers(found: DatabaseSchema, is_rqlite: bool) -> str:
    """Tell whether old workers can use the queue."""
    if not found.triggers:
        return "not allowed"
    if len(found.triggers) < len(LEGACY_TRIGGERS):
        missing = f"{len(LEGACY_TRIGGERS) - len(found.triggers)} of {len(LEGACY_TRIGGERS)}"
        return f"not safe, {missing} triggers are missing; stop them and run `rqfast schema finish`"
    if not is_rqlite:
        return "allowed to publish, but not to claim"
    return f"allowed, they are running {count(found.old_leases, 'message')}"


@schema.command("check")
def check_tables(url: Url = None, queue: OneQueue = None, json: Json = False) -> None:
    """Check that all tables, indexes, views and triggers of the stored version exist.

    To check the data in them, use `rqfast verify`.
    """
    where = resolve_database(url)
    problems = asyncio.run(check_schema(where, queue))
    for name, faults in problems.items():
        title = describe_queue(name)
        text = f"{title[0].upper()}{title[1:]}: {'; '.join(faults) or 'complete'}."
        print_result(json, {"queue": name, "faults": faults}, text)
    if not problems and not json:
        print_text("This database has no queues.")
    if any(problems.values()):
        if not json:
            command = suggest_command(queue, "verify", "--repair")
            print_text(f"To recreate indexes, views and triggers: {command}. Missing tables must come from a backup.")
        raise typer.Exit(FAILED)


@schema.command("upgrade")
def upgrade_schema(url: Url = None, json: Json = False) -> None:
    """Upgrade the tables of all queues that an older rqfast has created.

    The tables of the pure-Python transport become the default queue. Old workers can continue to use them.

    This also happens when a program opens a queue. It is safe to run the command again.
    """
    where = resolve_database(url)
    found = asyncio.run(read_schema(where))
    queues = [name for name in found.queues if needs_upgrade(found.version(name))] + [""] * found.plain
    for name in queues:
        connect(where.url, queue=name or None).close()
    text = "Nothing to do: there are no tables to upgrade."
    if queues:
        text = f"Upgraded the tables of {', '.join(map(describe_queue, queues))}."
    print_result(json, {"upgraded": bool(queues)}, text)


@schema.command("finish")
def finish_schema(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Finish the migration from harel or the pure-Python transport, after you have stopped the last old worker.

    This removes the triggers that let old workers use the queue safely. It cannot be undone. It is safe to run the
    command again.
    """
    where = resolve_database(url)
    found = asyncio.run(finish_migration(where, queue))
    text = "Nothing to do: old workers cannot use this queue."
    if found.triggers:
        text = "Done. Old workers must not use this queue any more. Neither must old publishers."
        if found.old_leases:
            messages = count(found.old_leases, "message")
            text += f"\nWarning: old workers were still running {messages}. Stop these workers now."
    print_result(json, {"finished": bool(found.triggers), "old_leases": found.old_leases}, text)
