"""`rqfast verify`: check the data of the queues, and compare the nodes of a cluster."""

import asyncio
from dataclasses import asdict
from typing import Annotated

import typer

from ..errors import RqfastError
from ..texts.text import count, describe_queue
from ..verify.report import DISAGREE, OK, UNKNOWN, Report, TableState
from ..verify.run import verify as run_checks
from .common.console import Column, json_line, print_table, print_text, row_of
from .common.database import resolve_database
from .common.exit_codes import CommandError
from .common.options import Json, OneQueue, Url, UrlFirst, duration_option
from .common.text import describe_error

RESULT_NAMES = {OK: "agree", DISAGREE: "disagree", UNKNOWN: "unknown"}
NODE_COLUMNS = (
    Column("node", lambda state: state.node),
    Column("address", lambda state: state.address or ""),
    Column("role", lambda state: "" if state.error else "leader" if state.leads else "follower"),
    Column("index", lambda state: "" if state.applied < 0 else str(state.applied)),
    Column("state", lambda state: state.error or "up", narrow="fold"),
)
TABLE_COLUMNS = (*map(Column, ("queue", "table", "rows", "checksum")), Column("nodes", narrow="fold"))
ADVICE = (
    "The nodes hold different data. Usually the majority is right. To repair a wrong node, stop it, move its data "
    "folder away and let it join the cluster again. It then gets all data from the leader."
)


def verify(
    database: UrlFirst = None,
    url: Url = None,
    queue: OneQueue = None,
    repair: Annotated[
        bool, typer.Option("--repair", help="Rebuild indexes, views and group data that are wrong.")
    ] = False,
    wait: Annotated[float, duration_option(min=0, help="Seconds to wait for the leader and for slow nodes.")] = 10.0,
    json: Json = False,
) -> None:
    """Check the data of all queues, and whether all nodes of a cluster hold the same rows.

    --repair never changes messages.
    """
    try:
        where = resolve_database(database or url)
        report = asyncio.run(run_checks(where, queue=queue, repair=repair, wait=wait))
    except (RqfastError, OSError) as error:
        raise CommandError(describe_error(error), UNKNOWN) from error
    if json:
        json_line({"result": RESULT_NAMES[report.status], **asdict(report)})
    else:
        _show(report)
    raise typer.Exit(report.status)


def _show(report: Report) -> None:
    if report.nodes:
        print_table(NODE_COLUMNS, [row_of(NODE_COLUMNS, state) for state in report.nodes])
        print_text("")
    if report.tables:
        print_table(TABLE_COLUMNS, [row for table in report.tables for row in _table(table)])
        print_text("")
    for repaired in report.repaired:
        print_text(f"Repaired: {repaired}.")
    for finding in report.findings:
        queue = "" if finding.check == "integrity" else f"{describe_queue(finding.queue)}: "
        hint = " (--repair fixes it)" if finding.mendable else ""
        print_text(f"Problem: {queue}{finding.text}{hint}")
    different = [table for table in report.tables if table.difference]
    for table in different:
        queue = "" if table.queue is None else f"{describe_queue(table.queue)}: "
        print_text(f"Problem: {queue}the nodes differ in {table.table}: {table.difference}")
    if different:
        print_text(ADVICE)
    for unchecked in report.untold:
        print_text(f"Not checked: {unchecked}")
    for skipped in report.skipped:
        print_text(f"Skipped: {skipped}.")
    for warning in report.warnings:
        print_text(f"Warning: {warning}.")
    print_text(conclusion(report))


def conclusion(report: Report) -> str:
    """Return the last line, which sums up the result."""
    names = ", ".join(describe_queue(queue) for queue in report.queues) or "no queue"
    if report.status == DISAGREE:
        problems = len(report.findings) + len([table for table in report.tables if table.difference])
        return f"Found {count(problems, 'problem')}. Checked: {names}."
    if report.status == UNKNOWN:
        return f"Found no problem, but could not check everything. Checked: {names}."
    nodes = ""
    if report.nodes:
        able = len([state for state in report.nodes if not state.error])
        nodes = f" {count(able, 'node holds', 'nodes hold')} the same data at index {report.index}."
    return f"Found no problem in {report.checks} checks. Checked: {names}.{nodes}"


def _table(table: TableState) -> list[list[str]]:
    """Return one row for a table if all nodes agree, else one row per node."""
    queue = "(all)" if table.queue is None else table.queue or "(default)"
    if not table.rows:
        return [[queue, table.table, "", "", "different" if table.difference else "not read"]]
    nodes = list(table.rows)
    shown = [(node, f"node {node}") for node in nodes] if table.difference else [(nodes[0], "equal")]
    return [[queue, table.table, f"{table.rows[node]:,}", table.sums[node][:12], text] for node, text in shown]
