"""`rqfast schema`: show, check and upgrade the tables, and finish the move from harel."""

import asyncio
from typing import Any

import typer

from ..maintenance.schema_admin import AdminConnection, check_schema, with_admin_connection
from ..maintenance.schema_upgrade import allows_harel, finish_move, plan_upgrade, queues_of_harel
from ..migrations.upgrade import MB, Upgrade
from ..sql import harel
from ..sql.catalog import read_versions
from ..sql.names import check_queue
from ..sql.registry import UPGRADING
from ..texts.text import describe_queue
from .common.console import json_line, make_console, print_facts, print_result, print_text, redact_url
from .common.database import resolve_database
from .common.exit_codes import FAILED
from .common.options import Json, OneQueue, Queue, Url, Yes
from .common.text import confirm_or_exit, suggest_command

schema = typer.Typer(name="schema", help="Show, check or upgrade the tables of a database.", no_args_is_help=True)


@schema.command("show")
def show_schema(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Show the queues of a database, the version of their tables, and whether harel's publishers reach a queue.

    Use --queue prefix:harel for the queue that was in harel's tables.
    """
    where, name = resolve_database(url), check_queue(queue or None)

    async def read(database: AdminConnection) -> dict[str, Any]:
        return {
            "database": redact_url(where.url),
            "queues": await read_versions(database),
            "not_taken_over": await queues_of_harel(database),
            "harel_publishers": await allows_harel(database, name),
        }

    found = asyncio.run(with_admin_connection(where, read))
    if json:
        json_line(found)
        return
    queues = ", ".join(
        f"{one or '(default)'} ({'upgrade not finished' if version == UPGRADING else f'version {version}'})"
        for one, version in found["queues"].items()
    )
    rows = {"database": found["database"], "queues": queues or "none"}
    if found["harel_publishers"]:
        rows["harel"] = "its publishers are allowed"
    if found["not_taken_over"]:
        rows["not taken over"] = " ".join(map(_how_to_take_over, found["not_taken_over"]))
    print_facts(rows)


def _how_to_take_over(queue: str) -> str:
    prefix = harel.prefix_of(queue or None) or ""
    return f"To use the queue in {harel.tables_of(prefix)[0]}, run {harel.upgrade_command(prefix)}."


@schema.command("check")
def check_tables(url: Url = None, queue: OneQueue = None, json: Json = False) -> None:
    """Check that all tables, indexes, views and triggers exist.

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
def upgrade_schema(url: Url = None, queue: OneQueue = None, yes: Yes = False, json: Json = False) -> None:
    """Upgrade the tables of all queues that an older rqfast has created, or take over those of harel.

    Afterwards, older processes and harel's workers cannot use these queues. So the command asks first if some still
    run. Use --queue prefix:harel for harel's tables. It is safe to interrupt the command, and to run it again.
    """
    where = resolve_database(url)
    plan = asyncio.run(plan_upgrade(where, queue))
    notes = make_console(stderr=json)
    if plan.running:
        print_text(" ".join(plan.running), notes)
        confirm_or_exit(lambda: "They cannot use the queue afterwards. Upgrade anyway?", yes)
    if where.is_rqlite and plan.needed >= 100 * MB:
        print_text(f"Each node needs up to {plan.needed // MB:,} MB of free disk space.", notes)

    async def upgrade(database: AdminConnection) -> None:
        for name in plan.queues:
            await Upgrade(database, name or None).run(lambda text: print_text(text, notes))

    asyncio.run(with_admin_connection(where, upgrade, timeout=120))  # Some steps read or drop a whole index.
    text = "Nothing to do: there are no tables to upgrade."
    if plan.queues:
        text = f"Upgraded the tables of {', '.join(map(describe_queue, plan.queues))}."
    print_result(json, {"upgraded": bool(plan.queues)}, " ".join([text, *map(_how_to_take_over, plan.left)]))


@schema.command("finish")
def finish_schema(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Finish the move from harel or the pure-Python transport, after you have replaced its last publisher.

    Afterwards, its publishers fail. This cannot be undone. It is safe to run the command again.
    """
    is_done = asyncio.run(finish_move(resolve_database(url), queue))
    text = "Nothing to do: the publishers of harel cannot reach this queue."
    print_result(json, {"finished": is_done}, "Done. The publishers of harel now fail." if is_done else text)
